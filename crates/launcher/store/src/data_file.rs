//! The launcher's operations on data files: reserving space, marking where a recording ended, and truncating to the
//! used size.
//!
//! The recorded program cannot do this itself: growing a file may raise `SIGXFSZ`, and truncating a mapped file would
//! raise `SIGBUS`.

use relive_processes::file_limit;
use relive_sys::linux::copy_file;
use relive_trace::bytes::{read_file_header, write_file_header};
use relive_trace::compressed;
use relive_trace::layout::{self, FILE_HEADER_BYTES, FileHeader, WINDOW_BYTES, end, stop};
use rustix::fs::{FallocateFlags, SeekFrom, seek};
use rustix::io::Errno;
use std::fs::{File, OpenOptions, Permissions};
use std::io::{self, ErrorKind};
use std::mem::offset_of;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

/// The set of data files that a session writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Series {
    /// `p{process:05}.trace`: the recording.
    Recorded,
    /// `learn-p{process:05}.trace`: the order that the first replay derives.
    Derived,
}

impl Series {
    /// Returns the path of the data file of the process image with index `process`.
    pub fn path(self, folder: &Path, process: u32) -> PathBuf {
        match self {
            Series::Recorded => folder.join(format!("p{process:05}.trace")),
            Series::Derived => folder.join(format!("learn-p{process:05}.trace")),
        }
    }
}

/// Creates the data file of the first process image and reserves its first window.
///
/// # Errors
/// Any I/O error. If the space cannot be reserved, the file is removed.
pub fn create_first(path: &Path) -> io::Result<()> {
    let file = OpenOptions::new().read(true).write(true).create_new(true).mode(0o600).open(path)?;
    set_owner_permissions(&file)?;
    reserve(&file, 0, WINDOW_BYTES).inspect_err(|_| {
        let _ = std::fs::remove_file(path);
    })
}

/// Allocates disk blocks for the first `wanted` bytes of a data file, of which `reserved` are allocated already.
/// Creates the file if `reserved` is 0.
///
/// # Errors
/// Any I/O error. The first `reserved` bytes are left unchanged.
pub fn grow(path: &Path, reserved: u64, wanted: u64) -> io::Result<()> {
    let first = reserved == 0;
    let _limit = file_limit::ours();
    let file = OpenOptions::new().read(true).write(true).create(first).truncate(false).mode(0o600).open(path)?;
    if first {
        set_owner_permissions(&file)?;
    }
    reserve(&file, reserved, wanted)?;
    if !first {
        // The recorded thread will touch every page of the window. A page that has been written before costs it a tenth
        // as much, and the launcher does this work on another core. `reserve` has confirmed that the space exists.
        write_zeros(&file, reserved, wanted)?;
    }
    Ok(())
}

/// Checks that `bytes` more in `folder` would leave `reserve` bytes free.
///
/// # Errors
/// `ENOSPC` if not.
pub fn check_room(folder: &Path, bytes: u64, reserve: u64) -> io::Result<()> {
    let has_room = |folder: File| copy_file::has_room(folder.as_raw_fd().cast_unsigned(), bytes, reserve);
    if reserve == 0 || File::open(folder).map_or(true, has_room) { Ok(()) } else { Err(Errno::NOSPC.into()) }
}

/// Restores the owner's permissions whatever the umask is, because the recorded process opens the file by name.
fn set_owner_permissions(file: &File) -> io::Result<()> {
    file.set_permissions(Permissions::from_mode(0o600))
}

fn reserve(file: &File, from: u64, to: u64) -> io::Result<()> {
    loop {
        return match rustix::fs::fallocate(file, FallocateFlags::empty(), from, to.saturating_sub(from)) {
            Err(Errno::INTR) => continue,
            Err(Errno::OPNOTSUPP | Errno::NOSYS) => write_zeros(file, from, to),
            other => Ok(other?),
        };
    }
}

/// Fills `from..to` with zeros. Also the fallback for file systems without `fallocate`. No data is overwritten, because
/// the program may not yet touch anything after `from`.
fn write_zeros(file: &File, from: u64, to: u64) -> io::Result<()> {
    let zeros = vec![0u8; 64 << 10];
    let mut at = from;
    while at < to {
        let part = zeros.len().min((to - at) as usize);
        file.write_all_at(&zeros[..part], at)?;
        at += part as u64;
    }
    Ok(())
}

/// Truncates the file after its last chunk and returns the new length. No process may have the file mapped.
///
/// # Errors
/// Any I/O error.
pub fn truncate_to_used(path: &Path) -> io::Result<u64> {
    let file = OpenOptions::new().read(true).write(true).open(path)?;
    let used = used_bytes(&file)?;
    file.set_len(used)?;
    Ok(used)
}

/// Frees the disk space of `range`, which then reads as zeros. A file system without holes keeps both.
pub(crate) fn punch_hole(file: &File, range: std::ops::Range<u64>) {
    let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
    let _ = rustix::fs::fallocate(file, flags, range.start, range.end.saturating_sub(range.start));
}

/// Frees the space that an ended process has reserved and not used. Its fork children may still have the file mapped.
///
/// # Errors
/// Any I/O error.
pub fn release_unused(path: &Path) -> io::Result<()> {
    let file = OpenOptions::new().read(true).write(true).open(path)?;
    punch_hole(&file, used_bytes(&file)?.next_multiple_of(FILE_HEADER_BYTES)..file.metadata()?.len());
    Ok(())
}

/// Returns the largest timestamp in the data file of a process that has ended.
///
/// # Errors
/// Any I/O error from opening the file.
pub fn latest_clock(path: &Path) -> io::Result<u64> {
    let file = File::open(path)?;
    Ok(layout::latest_clock(|at, head| file.read_exact_at(head, at).is_ok()))
}

/// Whether a chunk of a schedule lies in the first window of the file.
pub(crate) fn has_schedule(path: &Path) -> bool {
    let Ok(file) = File::open(path) else { return true };
    let mut head = [0; layout::CHUNK_HEADER_BYTES as usize];
    let mut at = FILE_HEADER_BYTES;
    while file.read_exact_at(&mut head, at).is_ok()
        && let Some(size) = layout::chunk_size(&head)
    {
        if head[offset_of!(layout::ChunkHeader, flags)] & layout::SCHEDULE_LOG != 0 {
            return true;
        }
        at += size;
    }
    false
}

/// Whether the file exists but no process has written its header.
pub fn is_blank(path: &Path) -> bool {
    let mut head = [0; size_of::<FileHeader>()];
    File::open(path).and_then(|file| file.read_exact_at(&mut head, 0)).is_ok() && head.iter().all(|&byte| byte == 0)
}

/// Marks in the file header that a limit ended the recording at `clock`. An earlier stop is left in place.
///
/// # Errors
/// Any I/O error.
pub fn mark_limit(path: &Path, clock: u64) -> io::Result<()> {
    let file = OpenOptions::new().read(true).write(true).open(path)?;
    let mut head = [0; size_of::<FileHeader>()];
    file.read_exact_at(&mut head, 0)?;
    // A process that died before its first event left no header.
    let Some(header) = read_file_header(&head) else { return Ok(()) };
    if header.end != end::STOPPED {
        file.write_all_at(&end::STOPPED.to_le_bytes(), offset_of!(FileHeader, end) as u64)?;
        file.write_all_at(&stop::LIMIT.to_le_bytes(), offset_of!(FileHeader, stop_reason) as u64)?;
    } else if header.stop_clock <= clock {
        return Ok(());
    }
    file.write_all_at(&clock.to_le_bytes(), offset_of!(FileHeader, stop_clock) as u64)
}

/// Marks in the file header that a broken invariant ended the recording at `clock`, or at an earlier stop.
///
/// # Errors
/// Any I/O error.
pub fn mark_internal_error(path: &Path, clock: u64) -> io::Result<()> {
    let file = OpenOptions::new().read(true).write(true).open(path)?;
    let mut head = [0; size_of::<FileHeader>()];
    file.read_exact_at(&mut head, 0)?;
    let Some(header) = read_file_header(&head) else { return Ok(()) };
    if header.magic != layout::FILE_MAGIC {
        return Ok(());
    }
    let stop_clock = if header.end == end::STOPPED { header.stop_clock.min(clock) } else { clock };
    let marked = FileHeader { end: end::STOPPED, stop_reason: stop::INTERNAL_ERROR, stop_clock, ..header };
    file.write_all_at(&write_file_header(&marked), 0)
}

/// Marks the file as cut off at `clock`, if its process was still running then (`was_living`) or has recorded a later
/// event.
///
/// # Errors
/// Any I/O error.
pub fn mark_closed(path: &Path, clock: u64, was_living: bool) -> io::Result<()> {
    let file = OpenOptions::new().read(true).write(true).open(path)?;
    let mut head = [0; size_of::<FileHeader>()];
    file.read_exact_at(&mut head, 0)?;
    let Some(header) = read_file_header(&head).filter(|header| header.magic == layout::FILE_MAGIC) else {
        return Ok(());
    };
    // The runtime reports a cut-off as `stop::LIMIT`. Any other stop reason dates from before the cut-off.
    let is_cut_off = match header.end {
        end::STOPPED => header.stop_reason == stop::LIMIT,
        _ => was_living || latest_clock(path)? > clock,
    };
    if is_cut_off {
        let marked = FileHeader { end: end::STOPPED, stop_reason: stop::CLOSED, stop_clock: clock, ..header };
        file.write_all_at(&write_file_header(&marked), 0)?;
    }
    Ok(())
}

/// Replaces a file that a process is still writing with a copy, so that the contents at `path` stop changing.
///
/// # Errors
/// Any I/O error. The original file stays in place.
pub fn detach(path: &Path) -> io::Result<()> {
    detach_whole(path, |_| true)
}

/// Like [`detach`], but repeats the copy, up to eight times in all, until `is_whole` accepts it.
///
/// # Errors
/// If the file cannot be copied or replaced.
pub fn detach_whole(path: &Path, is_whole: impl Fn(&Path) -> bool) -> io::Result<()> {
    /// If no copy is accepted, the last one is used silently.
    const ATTEMPTS: u32 = 8;
    let copy = path.with_extension("copy");
    // `is_whole` needs the compressed parts too, if there are any.
    let parts = compressed::path_of(&copy);
    let _ = std::fs::hard_link(compressed::path_of(path), &parts);
    let mut copied = copy_sparsely(path, &copy);
    for _ in 1..ATTEMPTS {
        if copied.is_err() || is_whole(&copy) {
            break;
        }
        copied = copy_sparsely(path, &copy);
    }
    let _ = std::fs::remove_file(parts);
    copied.and_then(|()| std::fs::rename(&copy, path)).inspect_err(|_| {
        let _ = std::fs::remove_file(&copy);
    })
}

/// Copies a file without filling the holes that its compressed parts have left.
fn copy_sparsely(path: &Path, copy: &Path) -> io::Result<()> {
    let mut from = File::open(path)?;
    let mut to = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(copy)?;
    set_owner_permissions(&to)?;
    let mut end = 0;
    loop {
        let start = match seek(&from, SeekFrom::Data(end)) {
            Err(Errno::NXIO) => return to.set_len(from.metadata()?.len()),
            found => found?,
        };
        end = seek(&from, SeekFrom::Hole(start))?;
        seek(&from, SeekFrom::Start(start))?;
        seek(&to, SeekFrom::Start(start))?;
        io::copy(&mut io::Read::take(&mut from, end - start), &mut to)?;
    }
}

/// Returns the offset at which the last chunk ends. Windows fill in order, so only the last non-empty window is walked.
fn used_bytes(file: &File) -> io::Result<u64> {
    let length = file.metadata()?.len();
    for window in (0..length.div_ceil(WINDOW_BYTES)).rev() {
        let mut at = (window * WINDOW_BYTES).max(FILE_HEADER_BYTES);
        let start = at;
        while let Some(size) = chunk_size(file, at)? {
            at += size;
        }
        if at > start || window == 0 {
            return Ok(at.min(length));
        }
    }
    Ok(length)
}

fn chunk_size(file: &File, at: u64) -> io::Result<Option<u64>> {
    let mut head = [0u8; 8];
    match file.read_exact_at(&mut head, at) {
        Err(error) if error.kind() == ErrorKind::UnexpectedEof => return Ok(None),
        other => other?,
    }
    Ok(layout::chunk_size(&head))
}

#[cfg(test)]
mod tests {
    use super::{Series, create_first, grow, truncate_to_used};
    use relive_processes::file_limit::{ProgramLimit, raise};
    use relive_trace::layout::{CHUNK_MAGIC, FILE_HEADER_BYTES, WINDOW_BYTES};
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    use std::fs::{self, File, OpenOptions};
    use std::os::unix::fs::{FileExt, MetadataExt};
    use std::path::Path;
    use std::thread;
    use std::time::Duration;

    fn put_chunk(path: &Path, at: u64, size: u32) {
        let file = OpenOptions::new().write(true).open(path).unwrap();
        file.write_all_at(&CHUNK_MAGIC.to_le_bytes(), at).unwrap();
        file.write_all_at(&size.to_le_bytes(), at + 4).unwrap();
    }

    #[test]
    fn reserved_space_is_on_disk_and_cut_to_the_last_chunk() {
        let folder = tempfile::tempdir().unwrap();
        let path = Series::Recorded.path(folder.path(), 7);
        assert!(path.ends_with("p00007.trace"));
        create_first(&path).unwrap();
        let blocks = |path: &Path| fs::metadata(path).unwrap().blocks() * 512;
        assert!(blocks(&path) >= WINDOW_BYTES);
        grow(&path, WINDOW_BYTES, 3 * WINDOW_BYTES).unwrap();
        assert!(blocks(&path) >= 3 * WINDOW_BYTES);
        put_chunk(&path, FILE_HEADER_BYTES, 256);
        put_chunk(&path, FILE_HEADER_BYTES + 256, 1024);
        assert_eq!(truncate_to_used(&path).unwrap(), FILE_HEADER_BYTES + 1280);
        assert_eq!(fs::metadata(&path).unwrap().len(), FILE_HEADER_BYTES + 1280);
    }

    #[test]
    fn the_last_window_with_a_chunk_decides() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("f");
        create_first(&path).unwrap();
        grow(&path, WINDOW_BYTES, 3 * WINDOW_BYTES).unwrap();
        put_chunk(&path, FILE_HEADER_BYTES, 256);
        put_chunk(&path, WINDOW_BYTES, 16384);
        assert_eq!(truncate_to_used(&path).unwrap(), WINDOW_BYTES + 16384);
    }

    #[test]
    fn an_empty_file_keeps_its_header_page() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("f");
        create_first(&path).unwrap();
        assert_eq!(truncate_to_used(&path).unwrap(), FILE_HEADER_BYTES);
    }

    #[test]
    fn growing_a_file_waits_until_the_program_has_started() {
        /// High enough for whatever else this process tests meanwhile.
        const LIMIT: u64 = 1 << 30;
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("p00000.trace");
        File::create(&path).unwrap();
        setrlimit(Resource::Fsize, Rlimit { current: Some(LIMIT), ..getrlimit(Resource::Fsize) }).unwrap();
        raise();
        let starts = ProgramLimit::enter();
        assert_eq!(getrlimit(Resource::Fsize).current, Some(LIMIT));
        let grows = thread::spawn(move || grow(&path, LIMIT, LIMIT + 4096));
        thread::sleep(Duration::from_millis(50));
        drop(starts);
        grows.join().unwrap().unwrap();
    }
}
