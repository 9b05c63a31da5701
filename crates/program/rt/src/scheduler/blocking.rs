//! Decides whether a system call of the program may block, so that the thread must end its run first.
//!
//! The call's row says when it may block, and this file asks the kernel about its descriptor or path. A wrong "no" can
//! deadlock the program, and a wrong "yes" costs two context switches.

use crate::upcalls;
use relive_sys::linux::constants::open::S_IFMT;
use relive_sys::linux::syscall::number::{NEWFSTATAT, PREADV2, PWRITEV2, READ, WRITE};
use relive_sys::linux::syscall::{self, EPIPE, syscall6};
use relive_syscall_table::Blocking;

const AT_FDCWD: usize = -100isize as usize;
/// A pipe that is writable has room for this many bytes.
const PIPE_BUF: usize = 4096;

/// Whether a call with this number may wait for an unlimited time, whatever its arguments are.
pub(crate) fn may_wait(number: usize) -> bool {
    relive_syscall_table::row(number).blocking.is_some()
}

/// Whether the call may block, judging by its number and arguments.
pub(super) fn may_block(number: usize, arguments: &[usize; 6]) -> bool {
    relive_syscall_table::row(number).may_block(arguments)
}

/// Whether a call that [`may_block`] is known not to. Finding out takes system calls.
pub(super) fn is_prompt(number: usize, arguments: &[usize; 6]) -> bool {
    let fd = arguments[0] as u32;
    // The reader of the session's output is no thread of the program, so waiting for it cannot deadlock.
    let is_short_print = || {
        let is_print = number == WRITE && arguments[2] <= PIPE_BUF && upcalls::echo_target(arguments[0]).is_some();
        is_print && syscall::is_writable(fd, 0) == Ok(true)
    };
    let is_prompt_file = || syscall::file_stat(fd).is_some_and(|file| never_waits(file.mode, file.device));
    match relive_syscall_table::row(number).blocking {
        Some(Blocking::OnPath) => !is_special(AT_FDCWD, arguments[0]),
        Some(Blocking::OnPathAt) => !is_special(arguments[0], arguments[1]),
        Some(Blocking::OnDescriptor) => !syscall::is_blocking(fd) || is_prompt_file() || is_short_print(),
        Some(Blocking::OnDevice) => syscall::file_stat(fd).is_some_and(|file| file.is_regular()),
        _ => false,
    }
}

/// Makes a `read` or `write` on a pipe, if it needs no wait, and returns its result.
///
/// Asking first would not do, because another process may take the data or the room meanwhile. Linux allows the flag for
/// pipes since version 6.4.
pub(super) fn try_on_pipe(number: usize, &[fd, buffer, bytes, ..]: &[usize; 6]) -> Option<isize> {
    const RWF_NOWAIT: usize = 8;
    let vectored = match number {
        READ => PREADV2,
        // A longer one could be cut short.
        WRITE if bytes <= PIPE_BUF => PWRITEV2,
        _ => return None,
    };
    if !syscall::file_stat(fd as u32)?.is_pipe() {
        return None;
    }
    let vector = [buffer, bytes];
    // SAFETY: the program's own call. The offset -1 stands for none.
    let result = unsafe { syscall6(vectored, fd, vector.as_ptr().addr(), 1, usize::MAX, 0, RWF_NOWAIT) };
    // After any other error the original call gives the right one. It would raise a second `SIGPIPE`, though.
    (result >= 0 || result == EPIPE).then_some(result)
}

/// Whether a file with this mode and device number is a regular file, a folder, or a device like `/dev/null`.
fn never_waits(mode: u32, device: u64) -> bool {
    const REGULAR_AND_FOLDER: [u32; 2] = [0o100_000, 0o040_000];
    const CHARACTERS: u32 = 0o020_000;
    /// `null`, `zero`, `full`, `random` and `urandom`.
    const PROMPT_DEVICES: [u64; 5] = [0x103, 0x105, 0x107, 0x108, 0x109];
    REGULAR_AND_FOLDER.contains(&(mode & S_IFMT)) || mode & S_IFMT == CHARACTERS && PROMPT_DEVICES.contains(&device)
}

/// Whether the path names a file whose opening may block, as that of a FIFO or a terminal does.
fn is_special(folder: usize, path: usize) -> bool {
    let mut stat = [0u64; 18];
    // SAFETY: the kernel checks the program's path, and fills at most a `struct stat`.
    let result = unsafe { syscall6(NEWFSTATAT, folder, path, stat.as_mut_ptr().addr(), 0, 0, 0) };
    result == 0 && !never_waits(stat[3] as u32, stat[5])
}
