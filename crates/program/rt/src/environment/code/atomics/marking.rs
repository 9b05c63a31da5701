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

/// Whether the thread's next event can be added to its last mark.
#[inline(always)]
fn is_open(thread: &Thread) -> bool {
    let mark = &thread.ordered_operation.mark;
    let header = thread.header.get();
    if mark.count.get().is_null() || mark.chunk.get() != header {
        return false;
    }
    // SAFETY: the chunk is the thread's current one, and the count lies in it.
    unsafe { (*header).events == mark.next_event.get() && mark.count.get().read_unaligned() < u16::MAX }
}

/// Whether the thread's next event needs no new mark.
#[inline(always)]
pub(super) fn is_ready(thread: &Thread) -> bool {
    !is_wanted() || is_open(thread)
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
    let mark = &thread.ordered_operation.mark;
    mark.chunk.set(header);
    mark.next_event.set(thread.events());
    mark.count.set(count.unwrap_or_default());
}

/// Counts the event that the thread has just taken, after [`is_ready`] or [`prepare`].
#[inline(always)]
pub(super) fn count(thread: &Thread) {
    let mark = &thread.ordered_operation.mark;
    let count = mark.count.get();
    if !count.is_null() {
        // SAFETY: the count lies in one of the thread's chunks, which stay mapped.
        unsafe { count.write_unaligned(count.read_unaligned().saturating_add(1)) };
        mark.next_event.update(|event| event + 1);
    }
}
