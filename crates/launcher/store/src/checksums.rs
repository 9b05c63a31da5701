//! Computes the checksums of a recording's files on up to one thread per CPU, because the program has ended and the
//! user is waiting.

use relive_trace::compressed::Contents;
use relive_trace::reader::checksum;
use std::io;
use std::path::PathBuf;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::thread;

/// The least data per thread. Starting a thread takes as long as checksumming half a megabyte.
const BYTES_PER_THREAD_MIN: u64 = 1 << 20;

/// Returns the checksum of each file, in order. `files` holds paths and lengths.
///
/// # Errors
/// If a file cannot be read.
pub fn of(files: &[(PathBuf, u64)]) -> io::Result<Vec<u64>> {
    let next = AtomicUsize::new(0);
    let work = || -> io::Result<Vec<(usize, u64)>> {
        let taken = std::iter::from_fn(|| Some(next.fetch_add(1, Relaxed)).filter(|&number| number < files.len()));
        taken.map(|number| Ok((number, checksum(Contents::open(&files[number].0)?)?))).collect()
    };
    let total_bytes: u64 = files.iter().map(|(_, bytes)| bytes).sum();
    let useful = files.len().min((total_bytes / BYTES_PER_THREAD_MIN) as usize);
    // Counting the processors reads three files of the cgroup.
    let helpers = if useful > 1 { useful.min(thread::available_parallelism().map_or(1, usize::from)) - 1 } else { 0 };
    let mut sums = thread::scope(|scope| -> io::Result<Vec<(usize, u64)>> {
        let others: Vec<_> = (0..helpers).map(|_| scope.spawn(work)).collect();
        let mut sums = work()?;
        for other in others {
            sums.extend(other.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?);
        }
        Ok(sums)
    })?;
    sums.sort_unstable();
    Ok(sums.into_iter().map(|(_, sum)| sum).collect())
}

#[cfg(test)]
mod tests {
    use super::of;
    use relive_trace::reader::checksum;

    #[test]
    fn each_file_has_its_own_sum() {
        let folder = tempfile::tempdir().unwrap();
        let files: Vec<_> = (0..9u8)
            .map(|number| {
                let content = vec![number; 400_000 * usize::from(number)];
                let path = folder.path().join(number.to_string());
                std::fs::write(&path, &content).unwrap();
                (path, content)
            })
            .collect();
        let expected: Vec<_> = files.iter().map(|(_, content)| checksum(&content[..]).unwrap()).collect();
        let mut given: Vec<_> = files.into_iter().map(|(path, content)| (path, content.len() as u64)).collect();
        assert_eq!(of(&given).unwrap(), expected);
        assert!(of(&[]).unwrap().is_empty());
        given[5].0.push("missing");
        assert!(of(&given).is_err());
    }
}
