//! Writes a thread's schedule into chunks of the mapped data file. Nothing is buffered, so a kill loses nothing.

use crate::state::thread::Thread;
use crate::stream::{chunk, writer};
use core::ptr::null_mut;
use core::sync::atomic::{Ordering, compiler_fence};
use relive_trace::layout::{CHUNK_HEADER_BYTES, CHUNK_SIZES, ChunkHeader, NONE, SCHEDULE_LOG};
use relive_trace::schedule::{ENTRY_BYTES_MAX, Entry};

/// The writing end of a schedule.
#[derive(Debug)]
pub(super) struct Log {
    /// The current chunk, or null before the first entry and once the recording has stopped.
    chunk: *mut ChunkHeader,
    /// The number of chunks that were requested so far.
    chunks: u32,
    /// The size of the last entry.
    last: u32,
}

impl Log {
    pub(super) const EMPTY: Self = Self { chunk: null_mut(), chunks: 0, last: 0 };
}

/// Appends an entry, unless the thread's recording has stopped.
pub(super) fn append(thread: &mut Thread, entry: Entry) {
    if !thread.serial.recording.is_logged {
        return;
    }
    // SAFETY: null, or the thread's own chunk, which stays mapped.
    let current = unsafe { thread.serial.recording.log.chunk.as_ref() };
    let is_full = |chunk: &ChunkHeader| chunk.used + ENTRY_BYTES_MAX as u32 > chunk.size - CHUNK_HEADER_BYTES;
    if !writer::is_recorded(thread) {
        thread.serial.recording.log.chunk = null_mut();
    } else if current.map_or(thread.serial.recording.log.chunks == 0, is_full) {
        next_chunk(thread);
    }
    let log = &mut thread.serial.recording.log;
    // SAFETY: as above. The chunk has room for the longest entry, and no other thread writes it.
    unsafe {
        let Some(chunk) = log.chunk.as_mut() else { return };
        let room = log.chunk.cast::<u8>().add((CHUNK_HEADER_BYTES + chunk.used) as usize);
        log.last = entry.encode(&mut *room.cast()) as u32;
        compiler_fence(Ordering::SeqCst);
        chunk.used += log.last;
    }
}

/// Removes the last entry.
pub(super) fn retract(log: &mut Log) {
    // SAFETY: null, or the thread's own chunk, which holds that entry.
    if let Some(chunk) = unsafe { log.chunk.as_mut() } {
        chunk.used -= core::mem::take(&mut log.last);
    }
}

#[cold]
fn next_chunk(thread: &mut Thread) {
    let sequence = thread.serial.recording.log.chunks;
    let seed = ChunkHeader {
        magic: 0,
        size: CHUNK_SIZES[(sequence as usize).min(CHUNK_SIZES.len() - 1)],
        thread: thread.index,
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
    thread.serial.recording.log =
        Log { chunk: chunk::allocate(&seed).unwrap_or(null_mut()), chunks: sequence + 1, last: 0 };
}
