//! Checks what a rank of an order trace writes to standard output and standard error.
//!
//! The runtime copies both streams to files in memory. The trace gets two hashes of each line and no text, which could
//! hold redacted values. One hash is that of the line itself. The other leaves out the words that differ between
//! launches of a correct job. Lines may come in another order, because nothing orders the threads' `write` calls.

mod keeper;

pub use keeper::Keeper;

use super::member::{LAUNCHER_PREFIXES, has_prefix};
use relive_processes::launch;
use relive_sys::linux::syscall::{file_limit, file_stat};
use relive_trace::Quirks;
use relive_trace::control::rank::{OUTPUT_BYTES_MAX, OutputCopy, Rank};
use relive_trace::layout::FORMAT_VERSION;
use relive_trace::mpi::mix;
use rustix::fs::{MemfdFlags, memfd_create};
use std::collections::{BTreeSet, HashMap};
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;
use tempfile::NamedTempFile;

/// For each stream, its file in the rank's folder and its name in reports.
const STREAMS: [(&str, &str); 2] = [("stdout.lines", "standard output"), ("stderr.lines", "standard error")];
/// A report shows this many characters of a line.
const SHOWN_MAX: usize = 200;
/// How many unmatched lines of a replay are tried as the continuation of the recording's last one.
const CANDIDATES_MAX: usize = 1024;

/// The hash of a line, and the hash without its varying words.
type Hashes = [u32; 2];

/// How much of the output must be equal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Extent {
    /// Both streams, to their ends.
    All,
    /// Standard error may have further lines. A derived recording also sees what libc writes there by a system call.
    Recorded,
    /// The rank has ended itself while its other threads ran, so either run may have got further.
    StartOfBoth,
    /// The same for a rank that was killed. Standard error is left out, since crash reports differ.
    Start,
}

/// The copies of a rank's two streams.
#[derive(Debug)]
pub struct Printed([File; 2]);

impl Printed {
    /// Makes the runtime copy the output. Returns `None` if the limit on file size forbids that.
    ///
    /// # Errors
    /// If the files for the copies cannot be created.
    pub fn start(rank: &Rank) -> io::Result<Option<Self>> {
        if file_limit()[0] < OUTPUT_BYTES_MAX {
            return Ok(None);
        }
        let create = || memfd_create("relive-output", MemfdFlags::CLOEXEC).map(File::from);
        let files = [create()?, create()?];
        for (file, shared) in files.iter().zip(&rank.output_copies) {
            file.set_len(OUTPUT_BYTES_MAX)?;
            super::files::share(file, &shared.path);
        }
        for (descriptor, inode) in (1..).zip(&rank.output_inodes) {
            inode.store(file_stat(descriptor).map_or(0, |stat| stat.identity[1]), Relaxed);
        }
        Ok(Some(Self(files)))
    }

    /// What the rank has written to the stream with this index.
    fn read(&self, rank: &Rank, index: usize) -> io::Result<Vec<u8>> {
        let mut text = vec![0; rank.output_copies[index].bytes() as usize];
        self.0[index].read_exact_at(&mut text, 0)?;
        Ok(text)
    }

    /// Stores the hashes in the rank's `folder`.
    fn store(&self, rank: &Rank, folder: &Path) -> io::Result<()> {
        let varying = Varying::of_this_launch(FORMAT_VERSION);
        for (number, (name, _)) in STREAMS.into_iter().enumerate() {
            let text = self.read(rank, number)?;
            let mut words: Vec<u32> = lines(&text).flat_map(|line| varying.hashes(line)).collect();
            words.push(checksum(&words));
            let mut file = NamedTempFile::new_in(folder)?;
            file.write_all(&words.into_iter().flat_map(u32::to_le_bytes).collect::<Vec<u8>>())?;
            file.persist(folder.join(name))?;
        }
        Ok(())
    }

    /// Describes the first difference from the recording in `folder`, which is in this `format`.
    ///
    /// # Errors
    /// If the copies or the recorded hashes cannot be read.
    pub fn difference(self, rank: &Rank, folder: &Path, format: u32, extent: Extent) -> io::Result<Option<String>> {
        let varying = Varying::of_this_launch(format);
        let count = if extent == Extent::Start { 1 } else { STREAMS.len() };
        for (number, (name, stream)) in STREAMS.into_iter().enumerate().take(count) {
            let stored = match fs::read(folder.join(name)) {
                // The trace is older than format 17, or the launcher killed its recorder.
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                stored => stored?,
            };
            let mut words: Vec<u32> = stored.as_chunks().0.iter().copied().map(u32::from_le_bytes).collect();
            if words.pop() != Some(checksum(&words)) {
                let path = folder.join(name);
                let cause = format!("{} is damaged; restore it, or add --allow-other-data", path.display());
                return Err(io::Error::new(io::ErrorKind::InvalidData, cause));
            }
            let extent = if extent == Extent::Recorded && name == STREAMS[0].0 { Extent::All } else { extent };
            if let Some((index, what)) = compare(words.as_chunks().0, &self.read(rank, number)?, &varying, extent) {
                return Ok(Some(format!("line {} of its {stream} {what}", index + 1)));
            }
        }
        Ok(None)
    }
}

fn checksum(words: &[u32]) -> u32 {
    words.iter().fold(1, |hash, &word| mix(hash, word.into()))
}

/// How much the rank has written.
fn bytes(rank: &Rank) -> u64 {
    rank.output_copies.iter().map(OutputCopy::bytes).sum()
}

fn lines(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    text.split_inclusive(|&byte| byte == b'\n')
}

/// Returns the index of the first line that differs, and how it does.
fn compare(recorded: &[Hashes], text: &[u8], varying: &Varying, extent: Extent) -> Option<(usize, String)> {
    let replayed: Vec<&[u8]> = lines(text).collect();
    let hashes: Vec<Hashes> = replayed.iter().map(|line| varying.hashes(line)).collect();
    let mut missing: Vec<usize> = (0..recorded.len()).collect();
    let mut further: Vec<usize> = (0..replayed.len()).collect();
    for kind in 0..2 {
        let of_recording = missing.iter().map(|&index| recorded[index][kind]).collect();
        let of_replay = further.iter().map(|&index| hashes[index][kind]).collect();
        remove_matched(&mut missing, |index| recorded[index][kind], of_replay);
        remove_matched(&mut further, |index| hashes[index][kind], of_recording);
    }
    let is_at_limit = text.len() as u64 == OUTPUT_BYTES_MAX;
    if matches!(extent, Extent::Start | Extent::StartOfBoth) || is_at_limit {
        // The last line of either run may be incomplete. That of the recording is then the start of a replayed line.
        let mut candidates = further.iter().take(CANDIDATES_MAX);
        let mut is_start = |hashes| candidates.any(|&index| varying.has_start(replayed[index], hashes));
        missing.pop_if(|index| *index + 1 == recorded.len() && (is_at_limit || is_start(recorded[*index])));
        further.retain(|&index| replayed[index].ends_with(b"\n"));
        if missing.is_empty() || further.is_empty() {
            return None;
        }
    }
    if extent == Extent::Recorded && missing.is_empty() {
        return None;
    }
    let Some(&index) = further.first() else { return Some((*missing.first()?, "is missing".to_owned())) };
    let shown: String = String::from_utf8_lossy(replayed[index]).trim_end().chars().take(SHOWN_MAX).collect();
    Some((index, format!("differs from the recording: {shown:?}")))
}

/// Removes one line with the same hash for each of `others`.
fn remove_matched(lines: &mut Vec<usize>, hash_of: impl Fn(usize) -> u32, others: Vec<u32>) {
    let mut counts: HashMap<u32, i64> = HashMap::new();
    for hash in others {
        *counts.entry(hash).or_default() += 1;
    }
    lines.retain(|&index| {
        let count = counts.entry(hash_of(index)).or_default();
        *count -= 1;
        *count < 0
    });
}

/// The words that belong to one launch: the host's name, and values of the launcher's variables such as a job's id.
struct Varying {
    words: BTreeSet<Vec<u8>>,
    /// See [`Quirks::ignores_output_blanks`].
    ignores_all_blanks: bool,
}

impl Varying {
    fn of_this_launch(format: u32) -> Self {
        /// Shorter values, such as ranks, would hide differences in the program's own numbers.
        const VALUE_BYTES_MIN: usize = 5;
        let host = rustix::system::uname().nodename().to_bytes().to_vec();
        let short_host = host.split(|&byte| byte == b'.').next().unwrap_or_default().to_vec();
        let mut words = BTreeSet::from([host, short_host]);
        for (name, value) in launch::own_environment() {
            if has_prefix(&name, &LAUNCHER_PREFIXES) && value.len() >= VALUE_BYTES_MIN {
                words.insert(value.into_encoded_bytes());
            }
        }
        Self { words, ignores_all_blanks: Quirks::of(format).ignores_output_blanks }
    }

    /// Whether `wanted` are the hashes of an incomplete line with which `line` begins.
    fn has_start(&self, line: &[u8], wanted: Hashes) -> bool {
        /// Each start is searched anew for varying words, so only this many bytes are.
        const SEARCHED_MAX: usize = 256;
        let mut hash = 1;
        line.iter().enumerate().any(|(index, &byte)| {
            hash = mix(hash, byte.into());
            hash == wanted[0] || index < SEARCHED_MAX && self.hashes(&line[..=index])[1] == wanted[1]
        })
    }

    fn hashes(&self, line: &[u8]) -> Hashes {
        /// The length of `0x` and the twelve digits that `%p` prints for the heap, a stack or a library.
        const ADDRESS_BYTES: usize = 14;
        let is_of_word = |byte: &u8| byte.is_ascii_alphanumeric() || b"._-".contains(byte);
        let is_kept = |word: &&[u8]| {
            let word = word.strip_suffix(b".").unwrap_or(word);
            let is_address = word.len() == ADDRESS_BYTES && word.starts_with(b"0x");
            !is_address && !self.words.contains(word)
        };
        let words = line.chunk_by(|one, next| is_of_word(one) && is_of_word(next));
        let add = |hash, byte: &u8| mix(hash, (*byte).into());
        let exact = line.iter().fold(1, add);
        // Blanks may pad a host's name to a column.
        let kept = words.clone().filter(is_kept).filter(|&word| word != b" ");
        if self.ignores_all_blanks {
            return [exact, kept.flatten().fold(1, add)];
        }
        if words.clone().all(|word| is_kept(&word)) {
            return [exact, exact];
        }
        [exact, kept.flat_map(|word| word.iter().chain(b" ")).fold(1, add)]
    }
}

#[cfg(test)]
mod tests {
    use super::Extent::{self, All, Recorded, Start};
    use super::{Varying, compare, lines};

    /// The index of the first line that differs between a recording on `alpha` and a replay on `beta`.
    fn differs(recorded: &str, replayed: &str, extent: Extent) -> Option<usize> {
        let [alpha, beta] =
            ["alpha", "beta"].map(|host| Varying { words: [host.into()].into(), ignores_all_blanks: false });
        let hashes: Vec<_> = lines(recorded.as_bytes()).map(|line| alpha.hashes(line)).collect();
        compare(&hashes, replayed.as_bytes(), &beta, extent).map(|(index, _)| index)
    }

    #[test]
    fn hosts_addresses_and_the_order_of_lines_may_differ() {
        assert_eq!(differs("on alpha.\nalpha = 2\n", "on beta.\nalpha = 2\n", All), None);
        assert_eq!(differs("a\nat 0x7ffc00001000\n", "at 0x55550000a2a0\na\n", All), None);
    }

    #[test]
    fn a_changed_a_missing_and_a_further_line_are_found() {
        assert_eq!(differs("a\nalpha: 1.5\n", "a\nbeta: 1.6\n", All), Some(1));
        assert_eq!(differs("0x12345678\n", "0x12345679\n", Recorded), Some(0));
        assert_eq!(differs("a\na\n", "a\n", All), Some(1));
        assert_eq!(differs("a\n", "a\na\n", All), Some(1));
        assert_eq!(differs("a\n", "a\na\n", Recorded), None);
    }

    #[test]
    fn a_killed_rank_may_get_further_but_not_elsewhere() {
        assert_eq!(differs("a\nb", "a\nbc\nd\ne\n", Start), None);
        assert_eq!(differs("a\nb\nc\n", "a\nx\nc\n", Start), Some(1));
        assert_eq!(differs("a\nalpha: b", "a\nbeta: b c\n", Start), None);
        assert_eq!(differs("a\nbc\n", "a\nb", Start), None);
        assert_eq!(differs("a\nb\n", "a\nx\n", Start), Some(1));
        assert_eq!(differs("a\nb", "a\nx\n", Start), Some(1));
    }

    #[test]
    fn blanks_separate_fields_and_may_pad_a_host() {
        assert_eq!(differs("1 11\n", "11 1\n", All), Some(0));
        assert_eq!(differs("| 5  |\n", "|  5 |\n", All), Some(0));
        assert_eq!(differs("1 alpha 11\n", "11 beta 1\n", All), Some(0));
        assert_eq!(differs("[alpha] 1 11\n", "[ beta] 1 11\n", All), None);
    }

    #[test]
    fn an_older_trace_keeps_its_hashes() {
        let varying = Varying { words: [b"alpha".into()].into(), ignores_all_blanks: true };
        assert_eq!(varying.hashes(b"on alpha: 1 11\n")[1], varying.hashes(b"on:111\n")[0]);
    }
}
