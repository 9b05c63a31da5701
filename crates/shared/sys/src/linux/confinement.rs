//! Puts the calling process under a confinement that another process has prepared, and lets it ask that process for the
//! few files that it can then no longer open. The launcher decides what the confinement allows.
//!
//! The starter calls [`enter`] before it opens a file of the trace. Nothing here allocates, so a child of `fork` may too.

use crate::linux::constants::neg_errno::{EFAULT, EINVAL};
use crate::linux::fd_passing;
use crate::linux::syscall::number::{CLOSE_RANGE, DUP3, FCNTL, PRCTL, SECCOMP};
use crate::linux::syscall::{self, syscall6};
use core::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};
use linux_raw_sys::{general, prctl};

/// The start of the starter's first argument if it is to confine itself. The descriptor of the [`Header`] follows.
pub const ARGUMENT: &str = "confine=";
/// The most descriptors that a confined process keeps, besides its standard streams.
pub const KEPT_MAX: usize = 12;
/// The most instructions of the seccomp filter.
pub const INSTRUCTIONS_MAX: usize = 2048;

const CLOSE_RANGE_CLOEXEC: usize = 4;
const SET_MODE_FILTER: usize = 1;
/// Without this flag of `seccomp`, kernels before 5.16 switch off speculative store bypass, which slows the program down.
const SPEC_ALLOW: usize = 4;

/// The start of the file that describes a confinement. The instructions of the seccomp filter follow.
#[derive(Clone, Copy, Debug, Default)]
#[repr(C)]
pub struct Header {
    /// The descriptor of the Landlock ruleset.
    pub ruleset: u32,
    /// The mask of those of the first 32 capabilities that the process keeps, if it has them.
    pub capabilities: u32,
    /// Each inherited descriptor that is kept, and the number that it gets. Those numbers ascend. Unused pairs are zeros.
    pub kept: [[u32; 2]; KEPT_MAX],
}

impl Header {
    /// Its words in the file.
    pub fn words(&self) -> impl Iterator<Item = u32> {
        [self.ruleset, self.capabilities].into_iter().chain(self.kept.into_iter().flatten())
    }
}

#[repr(C)]
struct Description {
    header: Header,
    filter: [u64; INSTRUCTIONS_MAX],
}

/// When [`enter`] closes the descriptors that are not kept.
#[derive(Clone, Copy, Debug)]
pub enum Closing {
    /// At once.
    Now,
    /// In the `execve` that follows, whose failure the caller may have to report through one of them.
    OnExec,
}

/// Makes a system call.
///
/// # Safety
/// The requirements of the call itself apply.
unsafe fn call(number: usize, [first, second, third]: [usize; 3]) -> Result<usize, isize> {
    // SAFETY: guaranteed by the caller.
    let result = unsafe { syscall6(number, first, second, third, 0, 0, 0) };
    usize::try_from(result).map_err(|_| result)
}

/// Whether `seccomp` and `close_range` work. [`enter`] needs both, and a container may refuse them.
pub fn has_other_calls() -> bool {
    let last = u32::MAX as usize;
    // SAFETY: the kernel rejects the null pointer, and no descriptor has that number.
    unsafe {
        call(SECCOMP, [SET_MODE_FILTER, SPEC_ALLOW, 0]) == Err(EFAULT) && call(CLOSE_RANGE, [last, last, 0]).is_ok()
    }
}

/// Confines the calling process, which must have one thread, as the file `description` says.
///
/// # Errors
/// The negated `errno` of the step that has failed. The process may be partly confined then, and must not run the program.
///
/// # Safety
/// The caller must not use a descriptor afterwards that the description does not keep.
pub unsafe fn enter(description: u32, closing: Closing) -> Result<(), isize> {
    let mut read = Description { header: Header::default(), filter: [0; _] };
    let into = [description as usize, (&raw mut read).expose_provenance(), size_of::<Description>()];
    // SAFETY: the buffer has the stated size, and consists of integers.
    let bytes = unsafe { call(syscall::number::PREAD64, into) }?;
    let instructions = bytes.checked_sub(size_of::<Header>()).ok_or(EINVAL)? / size_of::<u64>();
    let Description { header, filter } = &read;
    narrow_standard_streams()?;
    drop_capabilities(header.capabilities)?;
    let program = [instructions, filter.as_ptr().expose_provenance()];
    // SAFETY: `program` is a `sock_fprog` of instructions that have been read. The other calls take no pointers, and the
    // caller gives up its descriptors.
    unsafe {
        // The filter refuses `fchmod`, with which the runtime otherwise undoes a strict umask.
        call(general::__NR_umask as usize, [0o077, 0, 0])?;
        call(PRCTL, [prctl::PR_SET_NO_NEW_PRIVS as usize, 1, 0])?;
        call(general::__NR_landlock_restrict_self as usize, [header.ruleset as usize, without_audit()?, 0])?;
        keep_only(&header.kept, closing)?;
        call(SECCOMP, [SET_MODE_FILTER, SPEC_ALLOW, program.as_ptr().expose_provenance()]).map(drop)
    }
}

/// The flag that keeps denials out of the audit log, if Landlock has one. The runtime often asks with signal 0 whether the
/// launcher lives, and the denial is its answer.
fn without_audit() -> Result<usize, isize> {
    const QUERY_VERSION: usize = 1;
    const FIRST_VERSION_WITH_AUDIT: usize = 7;
    const LOG_SAME_EXEC_OFF: usize = 1;
    // SAFETY: this form of the call takes no pointer.
    let version = unsafe { call(general::__NR_landlock_create_ruleset as usize, [0, 0, QUERY_VERSION]) }?;
    Ok(if version >= FIRST_VERSION_WITH_AUDIT { LOG_SAME_EXEC_OFF } else { 0 })
}

/// Keeps the process from reading what the user types: a terminal is usually open for reading as all three streams.
fn narrow_standard_streams() -> Result<(), isize> {
    let replace = |stream: usize, opened: isize| {
        let opened = usize::try_from(opened).map_err(|_| opened)?;
        // SAFETY: the calls take no pointers, and the stream stays open.
        unsafe {
            if opened == stream {
                return call(FCNTL, [stream, general::F_SETFD as usize, 0]).map(drop);
            }
            call(DUP3, [opened, stream, 0])?;
        }
        syscall::close(opened as u32);
        Ok(())
    };
    // A pipe without a writer reads like `/dev/null`, which a container may lack.
    let mut ends = [0u32; 2];
    // SAFETY: the kernel writes two descriptors.
    unsafe { call(syscall::number::PIPE, [ends.as_mut_ptr().expose_provenance(), 0, 0]) }?;
    syscall::close(ends[1]);
    replace(0, ends[0] as isize)?;
    for (stream, path) in [(1, b"/proc/self/fd/1\0"), (2, b"/proc/self/fd/2\0")] {
        if syscall::file_mode(stream).is_some_and(|mode| mode & general::S_IFMT == general::S_IFCHR) {
            // After `su` the terminal is another user's, and stays as it is.
            if let opened @ 0.. = syscall::open(path, syscall::O_WRONLY | general::O_NOCTTY) {
                replace(stream as usize, opened)?;
            }
        }
    }
    Ok(())
}

fn drop_capabilities(kept: u32) -> Result<(), isize> {
    let mut header = [general::_LINUX_CAPABILITY_VERSION_3, 0];
    // The effective, permitted and inheritable sets: first their low halves, then the high ones.
    let mut sets = [0u32; 6];
    let header = header.as_mut_ptr().expose_provenance();
    // SAFETY: both arrays have the layout of this version.
    unsafe { call(general::__NR_capget as usize, [header, sets.as_mut_ptr().expose_provenance(), 0]) }?;
    let narrowed = [sets[0] & kept, sets[1] & kept, 0, 0, 0, 0];
    if narrowed != sets {
        // SAFETY: as above.
        unsafe { call(general::__NR_capset as usize, [header, narrowed.as_ptr().expose_provenance(), 0]) }?;
    }
    Ok(())
}

/// # Safety
/// As for [`enter`].
unsafe fn keep_only(kept: &[[u32; 2]], closing: Closing) -> Result<(), isize> {
    let flags = match closing {
        Closing::Now => 0,
        Closing::OnExec => CLOSE_RANGE_CLOEXEC,
    };
    let kept = || kept.iter().map(|pair| pair.map(|number| number as usize)).filter(|pair| *pair != [0, 0]);
    let mut first = 3;
    // SAFETY: the calls take no pointers, and the caller gives up its descriptors.
    unsafe {
        for [from, to] in kept().filter(|[from, to]| from != to) {
            call(DUP3, [from, to, 0])?;
        }
        for end in kept().map(|[_, to]| to).chain([u32::MAX as usize]) {
            if first < end {
                call(CLOSE_RANGE, [first, end - 1, flags])?;
            }
            first = end + 1;
        }
    }
    Ok(())
}

/// The number after [`ARGUMENT`], if `word` is such an argument.
pub fn description_in(word: &[u8]) -> Option<u32> {
    str::from_utf8(word.strip_prefix(ARGUMENT.as_bytes())?).ok()?.parse().ok()
}

/// A file that a confined process cannot open itself. Landlock has no rule for "only the caller's own files in `/proc`".
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Request {
    /// Its own memory, for writing.
    Memory,
    /// The name of its thread with this id, for writing.
    ThreadName(u32),
    /// A new connection to the server of the race detector's queries.
    Queries,
}

impl Request {
    /// Encodes the request.
    pub fn to_bytes(self) -> [u8; 8] {
        let (kind, number) = match self {
            Self::Memory => (1u64, 0),
            Self::ThreadName(tid) => (2, tid),
            Self::Queries => (3, 0),
        };
        (kind << 32 | u64::from(number)).to_le_bytes()
    }

    /// Decodes a request.
    pub fn from_bytes(bytes: [u8; 8]) -> Option<Self> {
        let number = u64::from_le_bytes(bytes) as u32;
        [Self::Memory, Self::ThreadName(number), Self::Queries].into_iter().find(|it| it.to_bytes() == bytes)
    }
}

/// The inherited socket for requests, or 0 if this process is not confined.
static SOCKET: AtomicU32 = AtomicU32::new(0);

/// Names the inherited socket on which the launcher takes requests; 0 if this process is not confined.
pub fn set_socket(socket: u32) {
    SOCKET.store(socket, Relaxed);
}

/// Whether this process is confined, and so has inherited the launcher's descriptors that it needs.
pub fn is_confined() -> bool {
    SOCKET.load(Relaxed) != 0
}

/// Asks the launcher for a descriptor.
pub fn request(wanted: Request) -> Option<u32> {
    fd_passing::request_fd_through(SOCKET.load(Relaxed), &wanted.to_bytes())
}

/// The descriptor of this confined process's own memory. It stays open, because a request takes much longer than a write.
pub fn own_memory() -> Option<u32> {
    /// The descriptor, and above it the process that has asked for it. A child must ask again.
    static KEPT: AtomicU64 = AtomicU64::new(0);
    let (pid, kept) = (u64::from(syscall::getpid()), KEPT.load(Relaxed));
    if kept >> 32 == pid {
        return Some(kept as u32);
    }
    request(Request::Memory).inspect(|&fd| KEPT.store(pid << 32 | u64::from(fd), Relaxed))
}
