//! Appends records to a thread's stream, which is stored in its chunks of the data file.
//!
//! A recording writes its events this way, and a replay writes the derived order.

use super::inputs_file;
use crate::state::invariant::{self, Invariant};
use crate::state::thread::{Provisional, Thread};
use crate::state::{arena, control, slow_path};
use crate::stream::{chunk, gap, limit};
use crate::{Mode, mode};
use core::ptr::null_mut;
use core::sync::atomic::{Ordering, compiler_fence};
use relive_order::Kind;
use relive_order::kind::Family;
use relive_sys::abi::tls;
use relive_trace::layout::{CHUNK_HEADER_BYTES, CHUNK_SIZES, ChunkHeader, stop};
use relive_trace::record::{CALL_BYTES_MAX, RECORD_BYTES_MAX, RESTORED, Record, Storage, encode, encode_call};

/// Any record with its payload fits into a thread's second chunk, and so into all later ones.
const _: () = assert!(RECORD_BYTES_MAX as u32 + CALL_BYTES_MAX + CHUNK_HEADER_BYTES <= CHUNK_SIZES[1]);

/// Gives a thread its first chunk, or a scratch chunk if the recording has stopped. Returns `false` if it gets neither.
pub(crate) fn open_stream(thread: &Thread, start_clock: u64) -> bool {
    let seed = first_header(thread, start_clock);
    // A fork child has inherited its parent's dependencies, which belong to another stream.
    thread.lock_deps.clear();
    thread.header.set(chunk::allocate(&seed).unwrap_or_else(|| scratch(&seed)));
    !thread.header.get().is_null()
}

/// Ends the thread's stream in the present data file, and returns its last header. The thread must be between two runs.
pub(crate) fn end_segment(thread: &Thread) -> ChunkHeader {
    retract(thread);
    // That state has its first chunk in this file.
    thread.spare.set(null_mut());
    // SAFETY: a thread that is recorded has a chunk.
    unsafe { *thread.header.get() }
}

/// Continues such a stream in the new data file. The thread has to reopen its fast path before it runs.
pub(crate) fn begin_segment(thread: &Thread, last: &ChunkHeader) {
    let first = first_header(thread, last.clock - last.events);
    let header = chunk::allocate(&first).unwrap_or_else(|| scratch(&first));
    thread.header.set(header);
    thread.stored.set(0);
    // SAFETY: the chunk is new, and its thread does not run.
    if let Some(header) = unsafe { header.as_mut() } {
        *header = ChunkHeader { events: last.events, clock: last.clock, hash: last.hash, ..*header };
    }
    append(thread, Record::Call { number: RESTORED, result: last.hash.into(), bytes: 0, storage: Storage::Stream });
}

/// In a replay, gives a process's first thread a *placeholder*: a header outside the file, with a magic of 0 and no room.
/// Most processes have one thread that never waits, and so need no file for their derived order.
pub(crate) fn open_stream_later(thread: &Thread, start_clock: u64) {
    let Some(block) = arena::allocate(CHUNK_HEADER_BYTES as usize) else {
        open_stream(thread, start_clock);
        return;
    };
    let header = block.cast::<ChunkHeader>();
    // SAFETY: the arena returned memory of that size, aligned to 64.
    unsafe { header.write(ChunkHeader { size: CHUNK_HEADER_BYTES, ..first_header(thread, start_clock) }) };
    thread.lock_deps.clear();
    thread.header.set(header);
}

/// In a replay, replaces the thread's placeholder by its first chunk, if it has one.
pub(crate) fn replace_placeholder(thread: &Thread) {
    // SAFETY: the pointer is null or the thread's own current header.
    let Some(&header) = (unsafe { thread.header.get().as_ref() }) else { return };
    if is_placeholder(&header) {
        thread.header.set(chunk::allocate(&ChunkHeader { size: CHUNK_SIZES[0], ..header }).unwrap_or(null_mut()));
    }
}

fn is_placeholder(header: &ChunkHeader) -> bool {
    header.size == CHUNK_HEADER_BYTES
}

fn first_header(thread: &Thread, start_clock: u64) -> ChunkHeader {
    ChunkHeader {
        magic: 0,
        size: CHUNK_SIZES[0],
        thread: thread.index.get(),
        sequence: 0,
        used: 0,
        hash: 0,
        events: 0,
        clock: start_clock,
        run_kind: 0,
        flags: 0,
        run_result: 0,
        run_count: 0,
        parent: thread.parent.get(),
        child_number: thread.child_number.get(),
        start_clock,
    }
}

/// Allocates a scratch chunk outside the trace, marked by a magic of 0. A thread that can no longer record still needs
/// one to take timestamps, so that events which depend on it fall after the cutoff. Returns null in a replay, where
/// only the derived order is lost.
fn scratch(seed: &ChunkHeader) -> *mut ChunkHeader {
    if mode() == Mode::Replay {
        return null_mut();
    }
    let Some(block) = arena::allocate(CHUNK_SIZES[0] as usize) else { return null_mut() };
    let header = block.cast::<ChunkHeader>();
    // SAFETY: the arena returned memory of that size, aligned to 64.
    unsafe { header.write(ChunkHeader { magic: 0, size: CHUNK_SIZES[0], used: 0, ..*seed }) };
    header
}

/// Appends `record` at the thread's current event number.
///
/// If the recording has to stop, the thread's stream ends here and the thread continues in a scratch chunk.
pub(crate) fn append(thread: &Thread, record: Record) {
    append_with(thread, record, |_| {});
}

/// The memory that a system call filled: a function that visits each range, as address and length, in output order.
pub(crate) type Ranges<'a> = &'a dyn Fn(&mut dyn FnMut(usize, usize));

/// Appends the record of a system call, with the memory that the call wrote.
///
/// # Safety
/// The ranges must be readable.
pub unsafe fn append_syscall(thread: &Thread, number: usize, result: isize, ranges: Ranges<'_>) {
    if has_ended(thread) {
        return;
    }
    if limit::is_reached() {
        return end_stream(thread, stop::LIMIT);
    }
    let mut total = 0u64;
    ranges(&mut |_, length| total += length as u64);
    let bytes = u32::try_from(total).expect("recorded syscall outputs and mappings are less than 4 GiB");
    let (number, result) = (number as u16, result as i64);
    if bytes <= CALL_BYTES_MAX {
        let place = Storage::Stream;
        return append_with(thread, Record::Call { number, result, bytes, storage: place }, |mut to| {
            let mut left = bytes as usize;
            ranges(&mut |address, length| {
                // A length may come from memory that another thread of the program changes meanwhile.
                let length = length.min(left);
                // SAFETY: the caller guarantees the source. `append_with` made room for the payload, of which `left`
                // bytes are free.
                unsafe {
                    core::ptr::copy_nonoverlapping(address as *const u8, to, length);
                    to = to.add(length);
                }
                left -= length;
            });
        });
    }
    // SAFETY: guaranteed by the caller.
    match unsafe { inputs_file::append(total, ranges) } {
        Ok(offset) => append(thread, Record::Call { number, result, bytes, storage: Storage::Inputs(offset) }),
        Err(reason) => end_stream(thread, reason),
    }
}

/// A faster [`append_syscall`] for a call that wrote at most one memory range.
///
/// # Safety
/// The range must be readable.
#[inline]
pub(crate) unsafe fn append_single(thread: &Thread, number: usize, result: isize, [address, length]: [usize; 2]) {
    let h = thread.header.get();
    // SAFETY: this is the thread's own current chunk, if not null. No other thread writes it, and the record fits.
    unsafe {
        let plain = !h.is_null() && (*h).magic != 0 && (*h).run_count == 0 && length <= CALL_BYTES_MAX as usize;
        if !plain
            || thread.provisional.get().is_some()
            || (*h).used + (RECORD_BYTES_MAX + length) as u32 > (*h).size - CHUNK_HEADER_BYTES
            || limit::is_reached()
        {
            return append_syscall(thread, number, result, &|visit| {
                if length > 0 {
                    visit(address, length);
                }
            });
        }
        let payload = h.cast::<u8>().add((CHUNK_HEADER_BYTES + (*h).used) as usize);
        let steps = (*h).events - thread.stored.get();
        let into = &mut *payload.cast::<[u8; RECORD_BYTES_MAX]>();
        let encoded = encode_call(into, steps, number as u16, result as i64, length as u32);
        if length > 0 {
            core::ptr::copy_nonoverlapping(address as *const u8, payload.add(encoded), length);
        }
        thread.stored.set((*h).events);
        (*h).used += (encoded + length) as u32;
    }
}

/// Whether the thread's operations still reach the trace.
pub fn is_recorded(thread: &Thread) -> bool {
    !has_ended(thread)
}

/// Whether they do now, or may again after a gap.
pub(crate) fn may_record(thread: &Thread) -> bool {
    is_recorded(thread) || gap::is_open()
}

/// Whether the thread's stream has ended.
fn has_ended(thread: &Thread) -> bool {
    // SAFETY: this is the thread's own current chunk, which is not null.
    thread.header.get().is_null() || unsafe { (*thread.header.get()).magic == 0 }
}

/// Ends the thread's stream because a system call can't be stored. A replay would mistake the next call for this one.
///
/// At a time or size limit the cutoff is not lowered. The thread's clock moves past it instead.
#[cold]
fn end_stream(thread: &Thread, reason: u32) {
    let cut = if reason == stop::LIMIT { control::control_block().cut.load(Ordering::Acquire) } else { thread.clock() };
    chunk::stop_recording(reason, cut);
    go_on_unrecorded(thread);
    if reason == stop::LIMIT {
        thread.join_clock(cut);
    }
}

/// Switches the thread to a scratch chunk, so that nothing more of it reaches the trace.
pub(crate) fn go_on_unrecorded(thread: &Thread) {
    if has_ended(thread) {
        return;
    }
    // SAFETY: this is the thread's own current chunk, since its stream has not ended.
    let last = unsafe { *thread.header.get() };
    let was_recording = tls::get::<{ tls::HEADER }>() != 0;
    thread.header.set(scratch(&last));
    if was_recording {
        slow_path::use_current_chunk(thread);
    }
}

/// Appends up to two records that count only if the thread appends no other: its next record replaces them.
pub(crate) fn append_provisionally(thread: &Thread, records: impl Iterator<Item = Record>) {
    retract(thread);
    close_failure_run(thread);
    if has_ended(thread) || limit::is_reached() || !make_room(thread, 2 * RECORD_BYTES_MAX as u32) {
        return;
    }
    let (header, stored) = (thread.header.get(), thread.stored.get());
    // SAFETY: this is the thread's own current chunk, which has room for both records.
    let used = || unsafe { (*header).used };
    let before = used();
    records.take(2).for_each(|record| append(thread, record));
    thread.provisional.set(Some(Provisional { header, used: [before, used()], stored }));
}

/// Removes the provisional records, if they are still the last ones.
fn retract(thread: &Thread) {
    let Some(Provisional { header, used: [before, after], stored }) = thread.provisional.take() else { return };
    // SAFETY: the header is dereferenced only if it is the thread's own current chunk.
    unsafe {
        if header == thread.header.get() && (*header).used == after {
            (*header).used = before;
            thread.stored.set(stored);
        }
    }
}

/// Appends `record`. For a system call, `fill` writes the payload that follows the record.
fn append_with(thread: &Thread, record: Record, fill: impl FnOnce(*mut u8)) {
    retract(thread);
    close_failure_run_before(thread, record);
    let payload_bytes = match record {
        Record::Call { bytes, storage: Storage::Stream, .. } => bytes,
        _ => 0,
    };
    if thread.header.get().is_null() || !make_room(thread, RECORD_BYTES_MAX as u32 + payload_bytes) {
        return;
    }
    // SAFETY: this is the thread's own current chunk. No other thread writes it, and the longest record fits.
    unsafe {
        let h = thread.header.get();
        let (events, used) = ((*h).events, (*h).used);
        if !invariant::check(thread.stored.get() <= events, Invariant::NoRecordInsideEvent) {
            return;
        }
        let encoded = encode(events - thread.stored.get(), record);
        let bytes = encoded.as_bytes();
        let payload = h.cast::<u8>().add((CHUNK_HEADER_BYTES + used) as usize);
        core::ptr::copy_nonoverlapping(bytes.as_ptr(), payload, bytes.len());
        fill(payload.add(bytes.len()));
        // Only a signal handler could have changed the header, so the compiler must read it again.
        compiler_fence(Ordering::SeqCst);
        if !invariant::check(((*h).events, (*h).used) == (events, used), Invariant::NoEventInsideRecord) {
            return;
        }
        (*h).used = used + bytes.len() as u32 + payload_bytes;
        thread.stored.set(events + u64::from(matches!(record, Record::ClockJump { .. })));
    }
}

/// Closes an open failure run before a system call record, which must follow those failures in the stream.
fn close_failure_run_before(thread: &Thread, record: Record) {
    if matches!(record, Record::Call { .. }) {
        close_failure_run(thread);
    }
}

fn make_room(thread: &Thread, bytes: u32) -> bool {
    // SAFETY: this is the thread's own current chunk.
    let h = unsafe { &*thread.header.get() };
    if h.used + bytes <= h.size - CHUNK_HEADER_BYTES {
        return true;
    }
    let full = *h;
    if is_placeholder(&full) {
        replace_placeholder(thread);
        return !thread.header.get().is_null() && make_room(thread, bytes);
    }
    if full.magic == 0 {
        // SAFETY: this is the thread's own scratch chunk, whose records are never read.
        unsafe { (*thread.header.get()).used = 0 };
        return bytes <= full.size - CHUNK_HEADER_BYTES;
    }
    let sequence = full.sequence + 1;
    let size = CHUNK_SIZES[(sequence as usize).min(CHUNK_SIZES.len() - 1)];
    let seed = ChunkHeader { magic: 0, size, sequence, used: 0, ..full };
    let was_recording = tls::get::<{ tls::HEADER }>() != 0;
    thread.header.set(chunk::allocate(&seed).unwrap_or_else(|| scratch(&seed)));
    if was_recording {
        slow_path::use_current_chunk(thread);
    }
    // A scratch chunk is too small for some records.
    // SAFETY: the pointer is null or the thread's own new chunk.
    unsafe { thread.header.get().as_ref() }.is_some_and(|new| bytes <= new.size - CHUNK_HEADER_BYTES)
}

/// Stores the number of events in each object family, for `stats`. The mutex count is implied by the total.
pub(crate) fn append_tally(thread: &Thread) {
    for family in Family::ALL {
        let count = thread.tally[family as usize].take();
        if count > 0 && family != Family::Mutex {
            close_failure_run(thread);
            append(thread, Record::Tally { family, count });
        }
    }
}

/// Counts one failed attempt. Consecutive equal failures are stored as one failure run.
pub(crate) fn failure(thread: &Thread, kind: Kind, result: i32) {
    // SAFETY: this is the thread's own current chunk, checked for null first.
    unsafe {
        let h = thread.header.get();
        if h.is_null() {
            return;
        }
        let same = (*h).run_count != 0 && (*h).run_kind == kind as u8 && (*h).run_result == result as i16;
        if same && (*h).run_count < u32::MAX {
            (*h).run_count += 1;
            return;
        }
    }
    close_failure_run(thread);
    // SAFETY: this is the thread's own current chunk, reloaded because `close_failure_run` may have replaced it.
    unsafe {
        let h = thread.header.get();
        if !h.is_null() {
            (*h).run_kind = kind as u8;
            (*h).run_result = result as i16;
            (*h).run_count = 1;
            slow_path::raise(slow_path::FAILURE_RUN);
        }
    }
}

/// Moves an open failure run from the chunk header into the stream.
pub(crate) fn close_failure_run(thread: &Thread) {
    // SAFETY: this is the thread's own current chunk, checked for null first.
    unsafe {
        let h = thread.header.get();
        if h.is_null() || (*h).run_count == 0 {
            return;
        }
        let kind = Kind::from_code((*h).run_kind).expect("a failure run has a valid kind");
        let (result, count) = ((*h).run_result, (*h).run_count);
        // Append the record before clearing the count. A kill in between leaves both, and the reader drops a header run
        // that equals the last record at the same event number.
        append(thread, Record::Run { kind, result, count });
        if !thread.header.get().is_null() {
            (*thread.header.get()).run_count = 0;
        }
        if thread.header.get() != h {
            (*h).run_count = 0;
        }
    }
    slow_path::clear(slow_path::FAILURE_RUN);
}
