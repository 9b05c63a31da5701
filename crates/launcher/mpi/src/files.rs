//! The files that the ranks of a job have used ([`relive_trace::mpi::files`]), and how they differ now.

use super::JobTrace;
use relive_processes::private_folder;
use relive_processes::procfs;
use relive_trace::control::rank::COPY_PATH_BYTES;
use relive_trace::job;
use relive_trace::mpi::files::{NAME, Use, flag};
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU8;
use std::sync::atomic::Ordering::Relaxed;
use std::time::SystemTime;

/// Each rank of a replay reads the lists of this many ranks, and its own.
const RANKS_MAX: u32 = 64;

/// Lets the runtime open `file` by the path in `shared`.
pub fn share(file: &File, shared: &[AtomicU8; COPY_PATH_BYTES]) {
    store_path(&procfs::descriptor_path(std::process::id(), file.as_raw_fd()), shared);
}

pub(crate) fn store_path(path: &str, shared: &[AtomicU8; COPY_PATH_BYTES]) {
    shared.iter().zip(path.bytes()).for_each(|(to, byte)| to.store(byte, Relaxed));
}

/// Makes the rank list its files in its `folder`, as long as the result stays open.
///
/// # Errors
/// If the list cannot be created.
pub fn start_list(folder: &Path, shared: &[AtomicU8; COPY_PATH_BYTES]) -> io::Result<File> {
    private_folder::create_file(&folder.join(NAME)).inspect(|file| share(file, shared))
}

/// The size and the modification time of the file at `path`. A folder has neither, because any new entry changes them.
fn version_of(path: &Path) -> Option<[u64; 2]> {
    let found = fs::metadata(path).ok()?;
    let modified_ns = found.mtime().wrapping_mul(1_000_000_000).wrapping_add(found.mtime_nsec()).cast_unsigned();
    Some(if found.is_file() { [found.len(), modified_ns] } else { [0; 2] })
}

/// How a file differs from what the recording found.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Change {
    /// It is gone.
    Removed,
    /// It has another size or modification time.
    Modified,
    /// It did not exist.
    Created,
}

/// A file whose change the job can notice.
#[derive(Clone, Debug)]
pub struct Changed {
    /// Its absolute path.
    pub path: PathBuf,
    /// What differs.
    pub change: Change,
    /// The job itself writes it.
    pub is_output: bool,
}

/// The state of a file before the job first used it.
#[derive(Clone, Copy, Debug)]
struct Found {
    /// Its size and modification time, if it existed.
    version: Option<[u64; 2]>,
    /// The bits of [`flag`] of all uses up to the first that writes.
    flags: u32,
}

/// The files of a job.
#[derive(Debug, Default)]
pub struct UsedFiles(BTreeMap<PathBuf, Found>);

impl UsedFiles {
    /// Reads the lists of all ranks; or for the rank `own`, those that a rank reads. A trace may lack them.
    #[must_use]
    pub fn of(trace: &JobTrace, own: Option<u32>) -> Self {
        let ranks = (0..trace.size()).filter(|&rank| rank < RANKS_MAX || own.is_none_or(|own| own == rank));
        let lists: Vec<Vec<u8>> =
            ranks.filter_map(|rank| fs::read(job::rank_folder(trace.folder(), rank).join(NAME)).ok()).collect();
        let mut uses = Vec::new();
        for mut rest in lists.iter().map(Vec::as_slice) {
            uses.extend(std::iter::from_fn(|| Use::take(&mut rest)));
        }
        uses.retain(|it| it.flags & flag::AT_END == 0);
        uses.sort_by_key(|it| it.time_ns);
        let mut files = Self::default();
        for Use { bytes, modified_ns, flags, path, .. } in uses {
            let version = (flags & flag::EXISTS != 0).then_some([bytes, modified_ns]);
            let path = Path::new(OsStr::from_bytes(path)).components().collect();
            let found = files.0.entry(path).or_insert(Found { version, flags });
            if found.flags & flag::WRITES == 0 {
                found.flags |= flags;
            }
        }
        files
    }

    /// The files that differ now in a way that the job can notice.
    #[must_use]
    pub fn changed(&self) -> Vec<Changed> {
        let compare = |(path, found): (&PathBuf, &Found)| {
            let now = version_of(path);
            let change = match (found.version, now) {
                _ if found.flags & flag::LOOKS == 0 => return None,
                (None, Some(_)) => Change::Created,
                (Some(_), None) => Change::Removed,
                // A link into /proc, such as /etc/mtab, has no size and always a new time.
                (Some([0, _]), Some([0, _])) => return None,
                (then, now) if then != now && found.flags & flag::READS != 0 => Change::Modified,
                _ => return None,
            };
            Some(Changed { path: path.clone(), change, is_output: found.flags & flag::WRITES != 0 })
        };
        let mut changed: Vec<Changed> = self.0.iter().filter_map(compare).collect();
        changed.sort_by_key(|it| it.change);
        changed
    }

    /// Whether the trace has the lists. An old or a redacted one does not.
    pub fn are_listed(trace: &JobTrace) -> bool {
        job::rank_folder(trace.folder(), 0).join(NAME).exists()
    }

    /// The files that the job has written, renamed or removed, and that exist now.
    pub fn replaceable(&self) -> impl Iterator<Item = &Path> {
        let written =
            self.0.iter().filter(|(_, found)| found.flags & flag::WRITES != 0).map(|(path, _)| path.as_path());
        written.filter(|path| fs::symlink_metadata(path).is_ok_and(|it| !it.is_dir()))
    }

    /// Runs `replay`, and then removes the outputs that it has created, over which the next replay would trip. Files that
    /// were there before stay.
    pub fn without_new_outputs<T>(&self, replay: impl FnOnce() -> T) -> T {
        let is_created = |found: &Found| found.version.is_none() && found.flags & flag::WRITES != 0;
        let is_absent =
            |path: &Path| fs::symlink_metadata(path).is_err_and(|error| error.kind() == io::ErrorKind::NotFound);
        let absent: Vec<&PathBuf> =
            self.0.iter().filter(|(path, found)| is_created(found) && is_absent(path)).map(|(path, _)| path).collect();
        let inodes: Vec<u64> =
            self.0.keys().filter_map(|path| fs::symlink_metadata(path).ok()).map(|it| it.ino()).collect();
        // A new file's time may lag behind the clock by this much.
        let started = SystemTime::now() - std::time::Duration::from_millis(20);
        let result = replay();
        // The job may have renamed an older file to such a name.
        let is_new = |it: fs::Metadata| {
            !inodes.contains(&it.ino()) && it.created().or(it.modified()).is_ok_and(|time| time >= started)
        };
        for path in absent.into_iter().rev().filter(|path| fs::symlink_metadata(path).is_ok_and(is_new)) {
            let _ = fs::remove_file(path).or_else(|_| fs::remove_dir(path));
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use super::{Found, UsedFiles, flag};

    #[test]
    fn a_file_of_the_kernel_has_not_changed() {
        let changed = |bytes| {
            let found = Found { version: Some([bytes, 1]), flags: flag::LOOKS | flag::READS };
            UsedFiles([("/proc/mounts".into(), found)].into()).changed().len()
        };
        assert_eq!([changed(0), changed(1)], [0, 1]);
    }
}
