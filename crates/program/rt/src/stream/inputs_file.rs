//! A process's inputs file, which holds system call outputs of more than a few hundred bytes.
//!
//! Large outputs are written with `pwrite` and not into chunks, because the first touch of a page of a mapped file
//! costs ten times as much as writing the same bytes with a system call.

use crate::state::path::Path;
use crate::state::reserved_fds::{self, ReservedFd};
use crate::state::{control, launcher_fds};
use crate::stream::limit;
use core::sync::atomic::{AtomicU64, Ordering};
use relive_sys::linux::constants::neg_errno;
use relive_sys::linux::{copy_file, spare_fds, syscall};
use relive_sys::sync::lock::{Guard, Lock};
use relive_trace::control::disk;
use relive_trace::fd_passing::FdRequest;
use relive_trace::layout::{WINDOW_BYTES, stop};

/// The file offset of the next append.
static END: AtomicU64 = AtomicU64::new(0);

/// The number of bytes whose appends are complete.
static WRITTEN: AtomicU64 = AtomicU64::new(0);
/// Marks the file size limit as not read yet. A real limit of 0 leaves no room for any file.
const UNKNOWN: u64 = 0;
static FILE_LIMIT: AtomicU64 = AtomicU64::new(UNKNOWN);

/// Starts a new inputs file. Each process image has its own.
pub(crate) fn start_file() {
    END.store(0, Ordering::Relaxed);
    WRITTEN.store(0, Ordering::Relaxed);
    if reserved_fds::applies()
        && let Ok(fd) = open()
    {
        reserved_fds::reserve(ReservedFd::Inputs, fd);
    }
}

fn open() -> Result<u32, u32> {
    let (path, wanted) = (Path::inputs(), FdRequest::Inputs(control::file()));
    let mut fd = launcher_fds::open(path.as_bytes(), syscall::O_WRONLY, wanted);
    if fd < 0 {
        fd = launcher_fds::open(path.as_bytes(), syscall::O_WRITE_NEW, wanted);
        // Override the program's umask, because the file is reopened for each use.
        syscall::set_owners_mode(fd as u32);
    }
    u32::try_from(fd).map_err(|_| stop::of_errno(fd))
}

/// Appends the memory `ranges`, `total` bytes in all, and returns their file offset.
///
/// # Errors
/// The reason why the recording has to stop: one of the constants in [`stop`].
///
/// # Safety
/// The ranges must be readable.
#[inline(never)] // Inlined, its buffers would enlarge the stack frame of every system call.
pub(crate) unsafe fn append(total: u64, ranges: crate::stream::writer::Ranges<'_>) -> Result<u64, u32> {
    if !limit::may_grow(total) {
        return Err(stop::LIMIT);
    }
    let offset = END.fetch_add(total, Ordering::Relaxed);
    // Writing beyond the program's limit on file size would send it SIGXFSZ.
    let raised = if offset + total > file_limit() { Some(RaisedFileLimit::enter(offset + total)?) } else { None };
    let write = |fd: u32| {
        let (mut at, mut complete) = (offset, has_room(fd, offset, total));
        ranges(&mut |address, length| {
            // Never write past the allotted space, even if a length has changed meanwhile: it belongs to another call.
            let length = length.min((offset + total - at) as usize);
            // SAFETY: guaranteed by the caller.
            complete = complete && unsafe { write_all(fd, address, length, at) };
            at += length as u64;
        });
        complete
    };
    let open_and_write = || open().map(|fd| (write(fd), syscall::close(fd)).0);
    let complete = match reserved_fds::get(ReservedFd::Inputs) {
        Some(fd) => write(fd),
        None => spare_fds::run(open_and_write).ok_or(stop::DESCRIPTORS)??,
    };
    drop(raised);
    if !complete {
        return Err(stop::NO_SPACE);
    }
    let written = WRITTEN.fetch_add(total, Ordering::SeqCst) + total;
    // No other append is in progress then, so the launcher may compress all that lies before.
    if written == END.load(Ordering::SeqCst) {
        control::process_slot()
            .complete_inputs
            .store(u64::from(control::file()) << 32 | (written / WINDOW_BYTES), Ordering::Release);
    }
    Ok(offset)
}

/// Whether `bytes` at `offset` leave the disk's reserve. Only a write that reaches a new window asks the file system.
fn has_room(fd: u32, offset: u64, bytes: u64) -> bool {
    let control = control::control_block();
    let reserve = disk::reserve_bytes(control.flags, control.bytes_used.load(Ordering::Relaxed));
    offset / WINDOW_BYTES == (offset + bytes) / WINDOW_BYTES || copy_file::has_room(fd, bytes, reserve)
}

/// The soft `RLIMIT_FSIZE`. It can be cached because the system calls that change it are intercepted.
fn file_limit() -> u64 {
    match FILE_LIMIT.load(Ordering::Relaxed) {
        UNKNOWN => {
            let [limit, _] = syscall::file_limit();
            FILE_LIMIT.store(limit, Ordering::Relaxed);
            limit
        }
        limit => limit,
    }
}

static RAISING: Lock<()> = Lock::new(());

/// A guard that raises `RLIMIT_FSIZE` while the runtime writes beyond the program's limit. Meanwhile a write beyond the
/// limit by another thread of the program also succeeds.
struct RaisedFileLimit {
    before: [u64; 2],
    _guard: Guard<'static, ()>,
}

impl RaisedFileLimit {
    fn enter(end: u64) -> Result<Self, u32> {
        let guard = RAISING.lock();
        let before = syscall::file_limit();
        if end > before[1] {
            return Err(stop::FILE_SIZE);
        }
        syscall::set_file_limit([before[1]; 2]);
        Ok(Self { before, _guard: guard })
    }
}

impl Drop for RaisedFileLimit {
    fn drop(&mut self) {
        syscall::set_file_limit(self.before);
    }
}

/// Resets the lock in a fork child.
///
/// # Safety
/// Call only in a fork child while it has one thread.
pub(crate) unsafe fn reset_after_fork() {
    // SAFETY: guaranteed by the caller.
    unsafe { RAISING.reset_after_fork() };
}

/// Invalidates the cached `RLIMIT_FSIZE`, which the program may have changed.
pub(crate) fn forget_file_limit() {
    FILE_LIMIT.store(UNKNOWN, Ordering::Relaxed);
}

/// Writes `length` bytes at file offset `offset`. Returns whether all were written.
///
/// # Safety
/// The bytes must be readable.
unsafe fn write_all(fd: u32, address: usize, length: usize, offset: u64) -> bool {
    let mut done = 0;
    while done < length {
        // SAFETY: guaranteed by the caller.
        match unsafe { syscall::write_at(fd, address + done, length - done, offset + done as u64) } {
            neg_errno::EINTR => {}
            written if written > 0 => done += written as usize,
            _ => return false,
        }
    }
    true
}

/// The recorded inputs file of this process, opened for a replay.
#[derive(Debug)]
pub(crate) enum InputsReader {
    File(u32),
    /// The launcher has decompressed the file.
    Expanded(&'static [u8]),
}

impl InputsReader {
    /// Opens the file. Returns `None` if it is missing.
    #[inline(never)] // Inlined, its buffers would enlarge the stack frame of every system call.
    pub(crate) fn open() -> Option<Self> {
        let plan = control::plan();
        let expanded = plan.inputs(plan.process(control::process()));
        if !expanded.is_empty() {
            return Some(Self::Expanded(expanded));
        }
        let path = Path::inputs();
        let fd = syscall::open(path.as_bytes(), syscall::O_RDONLY);
        u32::try_from(fd).ok().map(Self::File)
    }

    fn read_at(&self, into: &mut [u8], offset: u64) -> isize {
        match *self {
            Self::File(fd) => syscall::read_at(fd, into, offset),
            Self::Expanded(contents) => {
                let rest = contents.get(offset as usize..).unwrap_or_default();
                let part = &rest[..rest.len().min(into.len()).min(control::plan::BLOCK_BYTES)];
                into[..part.len()].copy_from_slice(part);
                control::plan::passed(part.as_ptr_range());
                part.len() as isize
            }
        }
    }

    /// Reads `length` bytes at file offset `offset` into the program's memory. Returns whether all were read.
    ///
    /// # Safety
    /// The range must be program memory that may be overwritten.
    pub(crate) unsafe fn fill(&self, address: usize, length: usize, offset: u64) -> bool {
        let mut done = 0;
        while done < length {
            // SAFETY: guaranteed by the caller.
            let rest = unsafe { core::slice::from_raw_parts_mut((address + done) as *mut u8, length - done) };
            match self.read_at(rest, offset + done as u64) {
                neg_errno::EINTR => {}
                read if read > 0 => done += read as usize,
                _ => return false,
            }
        }
        true
    }
}

impl Drop for InputsReader {
    fn drop(&mut self) {
        if let Self::File(fd) = *self {
            syscall::close(fd);
        }
    }
}
