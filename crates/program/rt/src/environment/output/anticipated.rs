//! Records a short write to the session's output before it is made, because `SIGKILL` cannot be deferred.
//!
//! The reader of a pipe, socket or terminal may kill the writer in response to its output, before the write has
//! returned. If such a descriptor has room, the kernel completes a short write even when the signal arrives during it.
//! So the runtime stores the expected result first, and the real record replaces it.
//!
//! The price is a window of a few instructions before the call, in which a kill leaves one write too many in the trace.
//! Regular files are left out: the kernel abandons a write to one as soon as `SIGKILL` is pending.

use super::order;
use crate::state::checked_memory;
use crate::state::thread::Thread;
use crate::stream::writer;
use core::sync::atomic::{AtomicU8, Ordering};
use relive_sys::linux::syscall;
use relive_sys::linux::syscall::number::{WRITE, WRITEV};
use relive_trace::record::{OUTPUT_SEQUENCE, Record, Storage};

/// A pipe with room takes so many bytes without blocking.
const PIPE_BUF: usize = 4096;
/// The most buffers of a `writev` that are added up.
const BUFFERS_MAX: usize = 4;

/// Stores the write that the thread is about to make to the session's output number `output`.
pub(super) fn record(thread: &Thread, number: usize, arguments: &[usize; 6], output: u32) {
    let fd = arguments[0] as u32;
    if is_regular_file(fd, output) {
        return;
    }
    let Some(bytes) = length(number, arguments).filter(|bytes| (1..=PIPE_BUF).contains(bytes)) else { return };
    if syscall::is_writable(fd, 0) != Ok(true) {
        return;
    }
    let call = |number, result| Record::Call { number, result, bytes: 0, storage: Storage::Stream };
    let position = order::next_number(thread).map(|position| call(OUTPUT_SEQUENCE, position.cast_signed()));
    writer::append_provisionally(thread, [call(number as u16, bytes as i64)].into_iter().chain(position));
}

fn is_regular_file(fd: u32, output: u32) -> bool {
    const UNKNOWN: u8 = 0;
    const REGULAR: u8 = 1;
    const OTHER: u8 = 2;
    static KINDS: [AtomicU8; 2] = [const { AtomicU8::new(UNKNOWN) }; 2];
    let kind = &KINDS[output as usize - 1];
    if kind.load(Ordering::Relaxed) == UNKNOWN {
        let is_regular = syscall::file_stat(fd).is_none_or(|stat| stat.is_regular());
        kind.store(if is_regular { REGULAR } else { OTHER }, Ordering::Relaxed);
    }
    kind.load(Ordering::Relaxed) == REGULAR
}

/// How many bytes a `write` or a `writev` asks to write.
fn length(number: usize, &[_, buffers, count, ..]: &[usize; 6]) -> Option<usize> {
    /// `struct iovec`: an address, then a length.
    const ENTRY_BYTES: usize = 16;
    if number != WRITEV {
        return (number == WRITE).then_some(count);
    }
    let mut entries = [0; BUFFERS_MAX * ENTRY_BYTES];
    let entries = entries.get_mut(..count.checked_mul(ENTRY_BYTES)?)?;
    checked_memory::read(buffers, entries).then_some(())?;
    let mut lengths = entries.as_chunks::<8>().0.iter().skip(1).step_by(2);
    lengths.try_fold(0usize, |sum, &length| sum.checked_add(usize::from_le_bytes(length)))
}
