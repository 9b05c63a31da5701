//! The store through which traces share their saved files.
//!
//! A trace has hard links to its files, so it does not depend on the store or on another trace. The store has one more
//! link to each, named by its content, and a symbolic link to that for each original ([`Stat::key`]). A recorded process
//! looks there before it copies a file, and leaves a hard link under the key if it had to copy. After the recording
//! the launcher files those by content, and removes the files that no trace has any more.
//!
//! A process takes only a [sealed](relive_sys::linux::copy_file) file from the store. Damage that leaves the seal whole
//! is found after the recording, when the launcher lists the checksums of the trace's [`copies`].
//!
//! Nothing here needs a lock: at worst a file is copied once more.

pub mod copies;

use copies::{Checksums, CopyError};
use relive_processes::private_folder;
use relive_sys::linux::copy_file::SEAL_NANOSECONDS;
#[cfg(doc)]
use relive_sys::linux::syscall::Stat;
use relive_sys::linux::syscall::file_stat;
use relive_trace::reader::checksum;
use relive_trace::saved_files::is_name;
use rustix::fs::{AtFlags, CWD, StatxFlags, statx};
use std::collections::BTreeMap;
use std::fs::{self, File, Metadata, Permissions};
use std::io::{self, BufRead, BufReader, Read};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

const CONTENT_PREFIX: &str = "content-";
/// A write to one trace's file would change the others.
const READ_ONLY: u32 = 0o400;
/// A recording verifies each smaller file that it takes from the store.
const LARGE_BYTES: u64 = 4 << 20;
/// It verifies a larger one if the seal is older than this. Reading it takes as long as a short recording. A replay
/// always verifies it.
const TRUSTED_FOR: Duration = Duration::from_hours(1);
/// Under `--keep-failed`, a file stays this long after its last trace, because the next test will need it.
const SPARED_FOR: Duration = Duration::from_mins(10);

/// The store for the traces on one mount.
#[derive(Clone, Debug)]
pub struct FileStore {
    folder: PathBuf,
    /// The folder lies among the user's files, so it goes when it is empty.
    is_beside_traces: bool,
    spares_recent: bool,
}

impl FileStore {
    /// The store for the existing folder `trace`. It is in `cache`, or else beside the trace, since a hard link cannot
    /// lead to another mount.
    pub fn of(trace: &Path, cache: &Path) -> Self {
        if mount_of(trace) == mount_of(cache) {
            return Self { folder: cache.join("files"), is_beside_traces: false, spares_recent: false };
        }
        let name = format!(".relive-files-{}", rustix::process::geteuid().as_raw());
        // The ranks of a job share it with the other traces, and the job's folder holds only the job.
        let is_rank =
            trace.file_name().and_then(|name| name.to_str()?.strip_prefix("rank-")?.parse::<u32>().ok()).is_some();
        let trace = if is_rank { trace.parent().unwrap_or(trace) } else { trace };
        Self { folder: trace.with_file_name(name), is_beside_traces: true, spares_recent: false }
    }

    /// The same store, which keeps the files that a trace has had lately.
    #[must_use]
    pub fn sparing_recent(self) -> Self {
        Self { spares_recent: true, ..self }
    }

    /// Like [`Self::take_in`], for a trace that will be removed. It reads no file if the store has them all.
    pub fn take_in_new(&self, trace: &Path) {
        // Filing a copy makes it read-only. A file without a link in the store, such as a program's path, is never filed.
        let is_unfiled = |(copy, links): &(Metadata, Vec<PathBuf>)| {
            !copy.permissions().readonly() && copy.nlink() > links.len() as u64
        };
        if saved_in(trace).values().any(is_unfiled) {
            self.take_in(trace);
        }
    }

    fn is_unused(&self, file: &Metadata) -> bool {
        // Adding or removing a link sets the ctime.
        let last_use = UNIX_EPOCH + Duration::from_secs(file.ctime().try_into().unwrap_or(0));
        file.nlink() == 1 && !(self.spares_recent && last_use.elapsed().unwrap_or_default() < SPARED_FOR)
    }

    /// Creates the folder if necessary. Returns it unless it cannot be trusted.
    pub fn create(&self) -> Option<&Path> {
        let _ = private_folder::create(&self.folder);
        self.is_private().then_some(&self.folder)
    }

    /// A replay runs the stored files, so no other user may be able to put one there.
    fn is_private(&self) -> bool {
        private_folder::is_private(&self.folder)
    }

    fn entries(&self) -> Vec<fs::DirEntry> {
        if !self.is_private() {
            return Vec::new();
        }
        fs::read_dir(&self.folder).into_iter().flatten().flatten().collect()
    }

    /// The checksum that each stored file should have, by its inode.
    fn contents(&self) -> BTreeMap<u64, u64> {
        let content = |entry: &fs::DirEntry| {
            let name = entry.file_name();
            let sum = name.to_str()?.strip_prefix(CONTENT_PREFIX)?.rsplit('-').nth(1)?;
            Some((entry.metadata().ok()?.ino(), u64::from_str_radix(sum, 16).ok()?))
        };
        self.entries().iter().filter_map(content).collect()
    }

    /// The checksum of `original`, if the store has a copy of its present version. That spares reading it.
    pub fn checksum_of(&self, original: &File) -> Option<u64> {
        let stat = file_stat(original.as_raw_fd().cast_unsigned())?;
        let name = fs::read_link(self.folder.join(format!("{:016x}", stat.key()))).ok()?;
        let (sum, bytes) = name.to_str()?.strip_prefix(CONTENT_PREFIX)?.split_once('-')?;
        let is_trusted = bytes.parse() == Ok(stat.size) && self.is_private();
        if is_trusted { u64::from_str_radix(sum, 16).ok() } else { None }
    }

    /// Lists the checksums of the copies in the new recording `trace`, files those that it has made by their content,
    /// and removes unused files. Returns the copies that were damaged in the store, and could not be made again.
    pub fn take_in(&self, trace: &Path) -> Vec<CopyError> {
        let saved = saved_in(trace);
        let contents = self.contents();
        let is_key = |entry: &fs::DirEntry| {
            entry.file_type().is_ok_and(|kind| kind.is_file())
                && !entry.file_name().as_encoded_bytes().starts_with(CONTENT_PREFIX.as_bytes())
        };
        let keys = self.entries().into_iter().filter(is_key);
        let keys: BTreeMap<u64, PathBuf> =
            keys.filter_map(|key| Some((key.metadata().ok()?.ino(), key.path()))).collect();
        let (mut checksums, mut damaged) = (Checksums::new(), Vec::new());
        for (inode, (metadata, links)) in &saved {
            let sum = if let Some(&sum) = contents.get(inode) {
                if !is_sound(&links[0], metadata, sum) {
                    break_seal(&links[0]);
                    let lost = links.iter().filter(|link| copy_again(link, sum).is_err());
                    damaged.extend(lost.map(|link| CopyError::damaged(link)));
                }
                sum
            } else {
                let Ok(sum) = File::open(&links[0]).and_then(checksum) else { continue };
                keys.get(inode).inspect(|key| _ = self.file_by_content(key, sum, metadata.len(), links));
                sum
            };
            checksums.extend(links.iter().map(|link| (link.clone(), sum)));
        }
        if !checksums.is_empty() {
            // On a full disk the store's names still have most of the checksums.
            let _ = copies::write(trace, &checksums);
        }
        self.remove_unused();
        damaged
    }

    /// Replaces the hard link `key` by a symbolic one. If the content is known, the trace's `links` get the older copy.
    fn file_by_content(&self, key: &Path, sum: u64, bytes: u64, links: &[PathBuf]) -> io::Result<()> {
        let name = format!("{CONTENT_PREFIX}{sum:016x}-{bytes}");
        let content = self.folder.join(&name);
        fs::set_permissions(key, Permissions::from_mode(READ_ONLY))?;
        if fs::hard_link(key, &content).is_err() {
            if are_equal(key, &content)? {
                let _ = seal(&content);
                for link in links {
                    replace(link, |fresh| fs::hard_link(&content, fresh))?;
                }
            } else if checksum(File::open(&content)?)? == sum {
                return Ok(());
            } else {
                // A trace without a list of its own needs the name to find the damage.
                let inode = fs::metadata(&content)?.ino();
                fs::rename(&content, self.folder.join(format!("{CONTENT_PREFIX}damaged{inode}-{sum:016x}-{bytes}")))?;
                fs::hard_link(key, &content)?;
            }
        }
        replace(key, |fresh| symlink(&name, fresh))
    }

    /// Removes the files that no trace has, and those that were damaged.
    pub fn remove_unused(&self) {
        let (files, keys): (Vec<_>, Vec<_>) =
            self.entries().into_iter().partition(|entry| entry.file_type().is_ok_and(|kind| kind.is_file()));
        let mut has_removed = files.is_empty();
        for file in files {
            let name = file.file_name();
            let bytes = name.to_str().and_then(|name| name.rsplit_once('-')?.1.parse::<u64>().ok());
            if file
                .metadata()
                .is_ok_and(|found| self.is_unused(&found) || bytes.is_some_and(|bytes| bytes != found.len()))
            {
                has_removed |= fs::remove_file(file.path()).is_ok();
            }
        }
        if !has_removed {
            return;
        }
        for key in keys.iter().map(fs::DirEntry::path).filter(|key| !key.exists()) {
            let _ = fs::remove_file(key);
        }
        if self.is_beside_traces {
            let _ = fs::remove_dir(&self.folder);
        }
    }
}

/// Whether the stored file `copy` has the checksum `sum`, as far as a recording can afford to check.
fn is_sound(copy: &Path, metadata: &Metadata, sum: u64) -> bool {
    let is_large = metadata.len() > LARGE_BYTES;
    // The seal's nanoseconds can put it a moment ahead of the clock.
    let age = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs().abs_diff(metadata.mtime().cast_unsigned());
    if is_large && metadata.mtime_nsec().cast_unsigned() == SEAL_NANOSECONDS && age < TRUSTED_FOR.as_secs() {
        return true;
    }
    let is_sound = File::open(copy).and_then(checksum).ok() == Some(sum);
    if is_sound && is_large {
        let _ = seal(copy);
    }
    is_sound
}

fn seal(copy: &Path) -> io::Result<()> {
    set_nanoseconds(copy, SEAL_NANOSECONDS)
}

/// Keeps later recordings from sharing a damaged copy.
fn break_seal(copy: &Path) {
    // The trace may be read-only or another user's. It then shares no file with this user's store.
    let _ = set_nanoseconds(copy, SEAL_NANOSECONDS * 2);
}

fn set_nanoseconds(copy: &Path, nanoseconds: u64) -> io::Result<()> {
    let seconds = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
    File::open(copy)?.set_modified(UNIX_EPOCH + Duration::from_secs(seconds) + Duration::from_nanos(nanoseconds))
}

/// Replaces a trace's damaged `copy` by a new one, if its original still has the checksum `sum`.
fn copy_again(copy: &Path, sum: u64) -> io::Result<()> {
    let original = copies::original_of(copy).ok_or(io::ErrorKind::NotFound)?;
    let mut fresh = tempfile::NamedTempFile::new_in(copy.parent().unwrap_or(copy))?;
    io::copy(&mut File::open(original)?, &mut fresh)?;
    if checksum(File::open(fresh.path())?)? != sum {
        return Err(io::ErrorKind::InvalidData.into());
    }
    fresh.persist(copy)?;
    Ok(())
}

/// The size of the saved files of `trace` that no other trace has.
pub fn unshared_bytes(trace: &Path) -> u64 {
    let unshared = saved_in(trace).into_values().filter(|(found, links)| found.nlink() <= links.len() as u64 + 1);
    unshared.map(|(found, _)| found.len()).sum()
}

/// The saved files of a trace by inode, each with its paths there.
fn saved_in(trace: &Path) -> BTreeMap<u64, (Metadata, Vec<PathBuf>)> {
    let mut saved = BTreeMap::new();
    for entry in fs::read_dir(trace).into_iter().flatten().flatten() {
        if entry.file_name().to_str().is_some_and(is_name)
            && let Ok(found) = entry.metadata()
        {
            saved.entry(found.ino()).or_insert((found, Vec::new())).1.push(entry.path());
        }
    }
    saved
}

/// Identifies a mount, and in it a subvolume.
fn mount_of(path: &Path) -> Option<(u64, u32, u32)> {
    let found = statx(CWD, path, AtFlags::empty(), StatxFlags::MNT_ID).ok()?;
    Some((found.stx_mnt_id, found.stx_dev_major, found.stx_dev_minor))
}

/// Atomically replaces `path` by what `create` makes under another name.
fn replace(path: &Path, create: impl FnOnce(&Path) -> io::Result<()>) -> io::Result<()> {
    let fresh = path.with_added_extension(std::process::id().to_string());
    create(&fresh)?;
    let renamed = fs::rename(&fresh, path);
    // `rename` leaves both names if they are links to one file.
    let _ = fs::remove_file(&fresh);
    renamed
}

/// The checksum is not cryptographic, so files with the same one are compared too.
pub(crate) fn are_equal(one: &Path, other: &Path) -> io::Result<bool> {
    const BLOCK_BYTES: usize = 1 << 16;
    let mut one = BufReader::with_capacity(BLOCK_BYTES, File::open(one)?);
    let mut other = File::open(other)?;
    if one.get_ref().metadata()?.len() != other.metadata()?.len() {
        return Ok(false);
    }
    let mut buffer = vec![0; BLOCK_BYTES];
    loop {
        let block = one.fill_buf()?;
        let bytes = block.len();
        other.read_exact(&mut buffer[..bytes])?;
        if bytes == 0 || *block != buffer[..bytes] {
            return Ok(bytes == 0);
        }
        one.consume(bytes);
    }
}
