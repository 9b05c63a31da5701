//! Tracks descriptors that a process inherits through `execve` or receives in an `SCM_RIGHTS` message.
//!
//! Only the kernel knows whether such a descriptor is the session's output. So the recording checks each one, and
//! stores a record for those that are.

use super::{fd_table, session_output};
use crate::gate::replay::syscalls as replayed;
use crate::state::thread::Thread;
use crate::stream::writer;
use relive_sys::linux::syscall::number::{PIDFD_GETFD, RECVMMSG, RECVMSG};
use relive_trace::record::OUTPUT;

/// The size of `struct mmsghdr` in words, and the word index of `msg_control` and its length in it and in
/// `struct msghdr`.
const MESSAGE_WORDS: usize = 8;
const CONTROL: usize = 4;
/// The size of `struct cmsghdr`, and its level and type (`SOL_SOCKET`, `SCM_RIGHTS`) as one word.
const HEAD_BYTES: usize = 16;
const RIGHTS: usize = 1 << 32 | 1;

/// Records `descriptor` if it is the session's output.
pub(super) fn record_descriptor(thread: &Thread, descriptor: u32) {
    let shown = session_output(descriptor);
    if shown != 0 {
        fd_table::set(descriptor as usize, shown);
        // SAFETY: the record has no data.
        unsafe { writer::append_syscall(thread, OUTPUT.into(), descriptor as isize * 4 + isize::from(shown), &|_| {}) };
    }
}

/// Replays the records that [`record_descriptor`] wrote at this point.
pub(super) fn replay_descriptors() {
    while replayed::is_next(OUTPUT.into()) {
        let encoded = replayed::take(OUTPUT.into()).result as usize;
        fd_table::set(encoded / 4, (encoded % 4).min(2) as u8);
    }
}

/// Records the output descriptors that a `recvmsg`, `recvmmsg` or `pidfd_getfd` received.
///
/// # Safety
/// The system call must just have been made with these arguments.
pub(crate) unsafe fn record_received(thread: &Thread, number: usize, arguments: &[usize; 6], result: isize) {
    let messages = match (number, result) {
        (PIDFD_GETFD, 0..) => return record_descriptor(thread, result as u32),
        (RECVMSG, 0..) => 1,
        (RECVMMSG, 0..) => result as usize,
        _ => return,
    };
    for message in 0..messages {
        // SAFETY: the kernel has filled this many headers, each with the length of the control messages that it wrote.
        unsafe {
            let header = (arguments[1] as *const usize).add(message * MESSAGE_WORDS);
            let [mut at, bytes] = header.add(CONTROL).cast::<[usize; 2]>().read_unaligned();
            let end = at + bytes;
            while at + HEAD_BYTES <= end {
                let [length, kind] = (at as *const [usize; 2]).read_unaligned();
                let length = length.clamp(HEAD_BYTES, end - at);
                for address in (at + HEAD_BYTES..at + length).step_by(size_of::<u32>()).filter(|_| kind == RIGHTS) {
                    record_descriptor(thread, (address as *const u32).read_unaligned());
                }
                at += length.next_multiple_of(size_of::<usize>());
            }
        }
    }
}

/// Replays the output descriptors that a `recvmsg`, `recvmmsg` or `pidfd_getfd` received.
pub(crate) fn replay_received(number: usize) {
    if matches!(number, RECVMSG | RECVMMSG | PIDFD_GETFD) {
        replay_descriptors();
    }
}
