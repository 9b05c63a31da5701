//! Decides whether a system call of the program may block, so that the thread must end its run first.
//!
//! A wrong "no" can deadlock the program, and a wrong "yes" costs two context switches.

use crate::upcalls;
use relive_sys::linux::syscall::number::{
    ACCEPT, ACCEPT4, CLOCK_NANOSLEEP, CONNECT, CREAT, EPOLL_PWAIT, EPOLL_PWAIT2, EPOLL_WAIT, FCNTL, FDATASYNC, FLOCK,
    FSYNC, FUTEX, FUTEX_WAIT, FUTEX_WAITV, IO_GETEVENTS, IO_PGETEVENTS, IOCTL, MQ_TIMEDRECEIVE, MQ_TIMEDSEND, MSGRCV,
    MSGSND, NANOSLEEP, NEWFSTATAT, OPEN, OPENAT, OPENAT2, PAUSE, POLL, PPOLL, PREADV2, PSELECT6, PWRITEV2, READ, READV,
    RECVFROM, RECVMMSG, RECVMSG, RT_SIGSUSPEND, RT_SIGTIMEDWAIT, SELECT, SEMOP, SEMTIMEDOP, SENDFILE, SENDMMSG,
    SENDMSG, SENDTO, SPLICE, SYNC, SYNCFS, TEE, VMSPLICE, WAIT4, WAITID, WRITE, WRITEV,
};
use relive_sys::linux::syscall::{self, syscall6};

const AT_FDCWD: usize = -100isize as usize;
const WNOHANG: usize = 1;
/// `F_SETLKW` and `F_OFD_SETLKW`.
const LOCKING_COMMANDS: [u32; 2] = [7, 38];
/// A pipe that is writable has room for this many bytes.
const PIPE_BUF: usize = 4096;

/// Whether a call with this number may wait for an unlimited time, whatever its arguments are.
pub(crate) fn may_wait(number: usize) -> bool {
    matches!(number, FUTEX | POLL | EPOLL_WAIT | EPOLL_PWAIT | WAIT4 | WAITID | FCNTL) || may_block(number, &[0; 6])
}

/// Whether the call may block, judging by its number and arguments.
pub(super) fn may_block(number: usize, arguments: &[usize; 6]) -> bool {
    match number {
        POLL => arguments[2] as i32 != 0,
        EPOLL_WAIT | EPOLL_PWAIT => arguments[3] as i32 != 0,
        WAIT4 => arguments[2] & WNOHANG == 0,
        WAITID => arguments[3] & WNOHANG == 0,
        FCNTL => LOCKING_COMMANDS.contains(&(arguments[1] as u32)),
        NANOSLEEP | CLOCK_NANOSLEEP | PAUSE | RT_SIGSUSPEND | RT_SIGTIMEDWAIT | FUTEX_WAIT | FUTEX_WAITV | PPOLL
        | SELECT | PSELECT6 | EPOLL_PWAIT2 | IO_GETEVENTS | IO_PGETEVENTS | FLOCK | IOCTL | SEMOP | SEMTIMEDOP
        | MSGSND | MSGRCV | MQ_TIMEDSEND | MQ_TIMEDRECEIVE | SENDFILE | SPLICE | TEE | VMSPLICE | FSYNC | FDATASYNC
        | SYNC | SYNCFS | OPEN | CREAT | OPENAT | OPENAT2 => true,
        _ => transfers(number),
    }
}

/// Whether the call blocks only if the descriptor in its first argument does.
fn transfers(number: usize) -> bool {
    let reads = matches!(number, READ | READV | PREADV2 | RECVFROM | RECVMSG | RECVMMSG | ACCEPT | ACCEPT4);
    reads || matches!(number, WRITE | WRITEV | PWRITEV2 | SENDTO | SENDMSG | SENDMMSG | CONNECT)
}

/// Whether a call that [`may_block`] is known not to. Finding out takes system calls.
pub(super) fn is_prompt(number: usize, arguments: &[usize; 6]) -> bool {
    let fd = arguments[0] as u32;
    // The reader of the session's output is no thread of the program, so waiting for it cannot deadlock.
    let is_short_print = || {
        let is_print = number == WRITE && arguments[2] <= PIPE_BUF && upcalls::echo_target(arguments[0]).is_some();
        is_print && syscall::is_writable(fd, 0) == Ok(true)
    };
    match number {
        OPEN | CREAT => !is_special(AT_FDCWD, arguments[0]),
        OPENAT | OPENAT2 => !is_special(arguments[0], arguments[1]),
        _ if transfers(number) || number == IOCTL => {
            let is_regular = || syscall::file_stat(fd).is_some_and(|file| file.is_regular());
            number != IOCTL && !syscall::is_blocking(fd) || is_regular() || is_short_print()
        }
        _ => false,
    }
}

/// Whether the path names something other than a regular file or a folder. Opening a FIFO or a terminal may block.
fn is_special(folder: usize, path: usize) -> bool {
    const TYPE: u64 = 0o170_000;
    const REGULAR_AND_FOLDER: [u64; 2] = [0o100_000, 0o040_000];
    let mut stat = [0u64; 18];
    // SAFETY: the kernel checks the program's path, and fills at most a `struct stat`.
    let result = unsafe { syscall6(NEWFSTATAT, folder, path, stat.as_mut_ptr().addr(), 0, 0, 0) };
    result == 0 && !REGULAR_AND_FOLDER.contains(&(stat[3] & TYPE))
}
