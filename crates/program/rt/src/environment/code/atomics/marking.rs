//! Marks in a thread's stream which events are atomic, so that a replay can do without them.
//!
//! That costs five bytes for each series of such events, and helps only if some atomic accesses are unknown. So the
//! launcher says whether a recording needs it.

use crate::state::control;
use crate::state::thread::Thread;
use crate::stream::writer;
use core::sync::atomic::Ordering::Relaxed;
use relive_trace::layout::{CHUNK_HEADER_BYTES, ChunkHeader};
use relive_trace::record::Record;

#[inline(always)]
fn is_wanted() -> bool {
    control::control_block().declared.has_gaps.load(Relaxed) != 0
}

/// The count in the last mark, if the thread's next event can be added to that. `header` is its chunk.
#[inline(always)]
fn open_count(thread: &Thread, header: *mut ChunkHeader) -> Option<*mut u16> {
    let (chunk, next_event, count) = thread.ordered_operation.mark.get()?;
    // SAFETY: the chunk is the thread's current one, and the count lies in it.
    let is_open = chunk == header && unsafe { (*header).events == next_event && count.read_unaligned() < u16::MAX };
    is_open.then_some(count)
}

/// Whether the thread's next event needs no new mark.
#[inline(always)]
pub(super) fn is_ready(thread: &Thread) -> bool {
    !is_wanted() || open_count(thread, thread.header.get()).is_some()
}

/// Makes sure that a mark can count the thread's next event.
pub(super) fn prepare(thread: &Thread) {
    if is_ready(thread) {
        return;
    }
    writer::close_failure_run(thread);
    let end_of = |header: *mut ChunkHeader| {
        // SAFETY: the header is null or the thread's current chunk.
        let used = unsafe { header.as_ref() }?.used;
        Some(header.wrapping_byte_add((CHUNK_HEADER_BYTES + used) as usize).cast::<u8>())
    };
    let before = end_of(thread.header.get());
    writer::append(thread, Record::Atomics { count: 0 });
    let header = thread.header.get();
    let end = end_of(header).filter(|&end| Some(end) != before && writer::is_recorded(thread));
    #[expect(clippy::cast_ptr_alignment, reason = "the count is accessed without alignment")]
    let count = end.map(|end| end.wrapping_sub(size_of::<u16>()).cast::<u16>());
    thread.ordered_operation.mark.set(count.map(|count| (header, thread.events(), count)));
}

/// Counts the event that the thread has just taken, after [`is_ready`] or [`prepare`].
#[inline(always)]
pub(super) fn count(thread: &Thread) {
    if let Some((chunk, next_event, count)) = thread.ordered_operation.mark.get() {
        // SAFETY: the count lies in one of the thread's chunks, which stay mapped.
        unsafe { count.write_unaligned(count.read_unaligned().saturating_add(1)) };
        thread.ordered_operation.mark.set(Some((chunk, next_event + 1, count)));
    }
}
