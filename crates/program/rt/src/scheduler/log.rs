//! Writes a thread's schedule into chunks of the mapped data file. Nothing is buffered, so a kill loses nothing.

use crate::state::invariant;
use crate::state::thread::Thread;
use crate::stream::{chunk, writer};
use core::cell::Cell;
use core::ptr::null_mut;
use core::sync::atomic::{Ordering, compiler_fence};
use relive_trace::layout::{CHUNK_HEADER_BYTES, CHUNK_SIZES, ChunkHeader, NONE, SCHEDULE_LOG};
use relive_trace::schedule::{ENTRY_BYTES_MAX, Entry};

/// The writing end of a schedule.
#[derive(Debug)]
pub(super) struct Log {
    /// The current chunk, or null before the first entry and once the recording has stopped.
    chunk: Cell<*mut ChunkHeader>,
    /// The number of chunks that were requested so far.
    chunks: Cell<u32>,
    /// The size of the last entry.
    last: Cell<u32>,
}

impl Log {
    pub(super) const EMPTY: Self = Self { chunk: Cell::new(null_mut()), chunks: Cell::new(0), last: Cell::new(0) };

    /// Makes the next entry the first of a new data file.
    pub(super) fn restart(&self) {
        self.chunk.set(null_mut());
        self.chunks.set(0);
    }
}

/// Appends an entry, unless the thread's recording has stopped.
pub(super) fn append(thread: &Thread, entry: Entry) {
    if !thread.serial.recording.is_logged.get() {
        return;
    }
    // SAFETY: null, or the thread's own chunk, which stays mapped.
    let current = unsafe { thread.serial.recording.log.chunk.get().as_ref() };
    let is_full = |chunk: &ChunkHeader| chunk.used + ENTRY_BYTES_MAX as u32 > chunk.size - CHUNK_HEADER_BYTES;
    // An entry that breaks an invariant would make the whole trace unreadable.
    if !writer::is_recorded(thread) || invariant::is_any_broken() {
        thread.serial.recording.log.chunk.set(null_mut());
    } else if current.map_or(thread.serial.recording.log.chunks.get() == 0, is_full) {
        next_chunk(thread);
    }
    let log = &thread.serial.recording.log;
    // SAFETY: as above. The chunk has room for the longest entry, and no other thread writes it.
    unsafe {
        let Some(chunk) = log.chunk.get().as_mut() else { return };
        let room = log.chunk.get().cast::<u8>().add((CHUNK_HEADER_BYTES + chunk.used) as usize);
        log.last.set(entry.encode(&mut *room.cast()) as u32);
        compiler_fence(Ordering::SeqCst);
        chunk.used += log.last.get();
    }
}

/// Removes the last entry.
pub(super) fn retract(log: &Log) {
    // SAFETY: null, or the thread's own chunk, which holds that entry.
    if let Some(chunk) = unsafe { log.chunk.get().as_mut() } {
        chunk.used -= log.last.take();
    }
}

#[cold]
fn next_chunk(thread: &Thread) {
    let sequence = thread.serial.recording.log.chunks.get();
    let seed = ChunkHeader {
        magic: 0,
        size: CHUNK_SIZES[(sequence as usize).min(CHUNK_SIZES.len() - 1)],
        thread: thread.index.get(),
        sequence,
        used: 0,
        hash: 0,
        events: 0,
        // If there is no space, the recording is cut at this timestamp.
        clock: thread.clock_base(),
        run_kind: 0,
        flags: SCHEDULE_LOG,
        run_result: 0,
        run_count: 0,
        parent: NONE,
        child_number: 0,
        start_clock: 0,
    };
    let log = &thread.serial.recording.log;
    log.chunk.set(chunk::allocate(&seed).unwrap_or(null_mut()));
    log.chunks.set(sequence + 1);
    log.last.set(0);
}
