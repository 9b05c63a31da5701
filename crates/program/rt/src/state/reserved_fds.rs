//! Descriptors of the trace's files that stay open while the environment is recorded.
//!
//! A program that drops privileges, such as a server that calls `setuid` or `chroot`, could not reopen the files. The
//! runtime intercepts the system calls that close descriptors and makes them skip the reserved ones. Without a recorded
//! environment it cannot do that, so it opens the files for each use: programs close descriptors that they don't know.

use super::control;
use crate::state::control::Mode;
use core::sync::atomic::{AtomicI32, Ordering};
use relive_sys::linux::constants::neg_errno::EBADF;
use relive_sys::linux::syscall;
use relive_sys::linux::syscall::number::{
    CLOSE, CLOSE_RANGE, DUP, DUP2, DUP3, FCNTL, FSTAT, IOCTL, LSEEK, NEWFSTATAT, STATX,
};
use relive_trace::control::flag;

/// The trace files that have a reserved descriptor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReservedFd {
    /// The data file.
    Data,
    /// The inputs file.
    Inputs,
}

const NONE: i32 = -1;
/// Reserved descriptors are just below this number, out of the program's way. The descriptor table grows to this size.
const FD_CEILING: u64 = 1024;
const FD_RANGE: u64 = 32;

static RESERVED: [AtomicI32; 2] = [const { AtomicI32::new(NONE) }; 2];

/// Whether this process keeps its trace files open.
pub(crate) fn applies() -> bool {
    control::process_mode() == Mode::Record && control::has_flag(flag::ENVIRONMENT)
}

/// The reserved descriptor of `file`, if it has one.
pub(crate) fn get(file: ReservedFd) -> Option<u32> {
    u32::try_from(RESERVED[file as usize].load(Ordering::Acquire)).ok()
}

/// Moves `fd` to a high number and keeps it open as the descriptor of `file`. Returns the new descriptor.
pub(crate) fn reserve(file: ReservedFd, fd: u32) -> u32 {
    let top = syscall::descriptor_limit().min(FD_CEILING);
    let moved = syscall::duplicate_above(fd, (top - FD_RANGE.min(top / 4)) as u32);
    let kept = match u32::try_from(moved) {
        Ok(moved) => {
            syscall::close(fd);
            moved
        }
        Err(_) => fd,
    };
    RESERVED[file as usize].store(kept as i32, Ordering::Release);
    kept
}

/// Closes the reserved descriptors, because a new process has its own trace files.
pub(crate) fn close_all() {
    for slot in &RESERVED {
        if let Ok(fd) = u32::try_from(slot.swap(NONE, Ordering::AcqRel)) {
            syscall::close(fd);
        }
    }
}

fn reserved() -> [Option<usize>; 2] {
    let mut both = [get(ReservedFd::Data), get(ReservedFd::Inputs)].map(|fd| fd.map(|fd| fd as usize));
    both.sort_unstable();
    both
}

/// Whether `descriptor` is reserved.
#[inline]
pub(crate) fn is_reserved(descriptor: usize) -> bool {
    let descriptor = descriptor as i32;
    descriptor >= 0 && RESERVED.iter().any(|slot| slot.load(Ordering::Relaxed) == descriptor)
}

/// Whether system call `number` may close descriptors.
pub(crate) const fn may_close(number: usize) -> bool {
    matches!(number, CLOSE | CLOSE_RANGE | DUP2 | DUP3)
}

/// Whether the call would show that a reserved descriptor is open, as to a test that looks for leaked ones.
#[inline]
pub(crate) fn is_probed(number: usize, arguments: &[usize; 6]) -> bool {
    matches!(number, FCNTL | DUP | DUP2 | DUP3 | FSTAT | NEWFSTATAT | STATX | IOCTL | LSEEK)
        && is_reserved(arguments[0])
}

/// Emulates a system call that would close or reveal a reserved descriptor, as if that were not open, and returns its
/// result. Returns `None` for any other call.
///
/// # Safety
/// The requirements of the system call itself apply.
pub(crate) unsafe fn emulate(
    number: usize,
    arguments: &[usize; 6],
    call: unsafe fn(usize, &[usize; 6]) -> isize,
) -> Option<isize> {
    let [first, second, flags, ..] = arguments.map(|argument| argument as u32 as usize);
    match number {
        _ if is_probed(number, arguments) => Some(EBADF),
        CLOSE if reserved().contains(&Some(first)) => Some(EBADF),
        DUP2 | DUP3 if reserved().contains(&Some(second)) => Some(EBADF),
        CLOSE_RANGE if reserved().into_iter().flatten().any(|fd| (first..=second).contains(&fd)) => {
            let (mut from, mut result) = (first, 0);
            for end in reserved().into_iter().flatten().filter(|fd| (first..=second).contains(fd)).chain([second + 1]) {
                if from < end && result == 0 {
                    // SAFETY: guaranteed by the caller, since this is a part of the requested range.
                    result = unsafe { call(CLOSE_RANGE, &[from, end - 1, flags, 0, 0, 0]) };
                }
                from = end + 1;
            }
            Some(result)
        }
        _ => None,
    }
}
