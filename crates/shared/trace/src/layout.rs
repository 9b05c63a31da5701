//! The layout of a process's data file: a header page, then chunks. Each chunk belongs to one thread, which writes it
//! in place through a `MAP_SHARED` mapping.
//!
//! The mapping's contents survive the process. No flush is needed, and an event that took effect is never only in
//! private memory.
//!
//! ```text
//! window 0 (1 MiB)                                  window 1 …
//! ┌────────────┬───────┬───────┬─────────┬───────┐ ┌───────┬──────
//! │ FileHeader │ chunk │ chunk │ chunk   │ zeros │ │ chunk │ …
//! │ 4096 bytes │       │       │         │       │ │       │
//! └────────────┴───────┴───────┴─────────┴───────┘ └───────┴──────
//! ```
//!
//! A chunk never crosses a window. Its header is written before the next chunk can be allocated, so a reader walks a
//! window by [`ChunkHeader::size`] until it finds a zero magic, then continues at the next window. Everything is little
//! endian.

pub mod fatal;

use core::mem::offset_of;

/// First eight bytes of a data file.
pub const FILE_MAGIC: [u8; 8] = *b"RELIVE\x1a\x01";
/// The version of all formats that this crate stores. Any change to one of them increments it.
pub const FORMAT_VERSION: u32 = 21;
/// The versions that can be read: the released ones, and the current one. Version 16 added MPI logs, the library level
/// and schedules. [`crate::Quirks`] describes the other changes.
pub const READABLE: [u32; 7] = [14, 16, 17, 18, 19, 20, FORMAT_VERSION];
/// Unit of mapping and of growth, in bytes. A chunk never crosses a multiple of it.
pub const WINDOW_BYTES: u64 = 1 << 20;
/// Bytes before the first chunk.
pub const FILE_HEADER_BYTES: u64 = 4096;
/// `ChunkHeader::magic`, `"CHNK"`.
pub const CHUNK_MAGIC: u32 = u32::from_le_bytes(*b"CHNK");
/// Sizes in bytes of a thread's first, second, … chunk, including the header. The last size repeats. They start small
/// so that a hundred thousand short threads don't cost gigabytes.
pub const CHUNK_SIZES: [u32; 4] = [256, 1024, 4096, 16384];
/// The thread index that means "no thread", e.g. for the first thread's parent.
pub const NONE: u32 = u32::MAX;

/// How the recording of a process ended, in [`FileHeader::end`].
pub mod end {
    /// The process was killed, or still ran when the recording closed.
    pub const LIVE: u32 = 0;
    /// The process ran its exit handlers or called `_exit`.
    pub const EXITED: u32 = 1;
    /// The process replaced its image by exec.
    pub const EXECUTED: u32 = 2;
    /// Recording stopped before the process did; [`FileHeader::stop_reason`] says why.
    pub const STOPPED: u32 = 3;
}

/// Why recording stopped early, in [`FileHeader::stop_reason`].
pub mod stop {
    /// Recording did not stop early.
    pub const NONE: u32 = 0;
    /// The disk is full. In format 14 this code also covered the three resource limits below.
    pub const NO_SPACE: u32 = 1;
    /// The launcher is gone.
    pub const NO_LAUNCHER: u32 = 2;
    /// The recording was closed while this process went on.
    pub const CLOSED: u32 = 3;
    /// The process did something that can't be recorded; the message is on the program's stderr.
    pub const REFUSED: u32 = 4;
    /// The recording reached its time or size limit.
    pub const LIMIT: u32 = 5;
    /// A file of the trace reached `RLIMIT_FSIZE`.
    pub const FILE_SIZE: u32 = 6;
    /// No descriptor was free for a file of the trace.
    pub const DESCRIPTORS: u32 = 7;
    /// There was no memory or address space for the trace.
    pub const NO_MEMORY: u32 = 8;
    /// An invariant of the runtime was broken.
    pub const INTERNAL_ERROR: u32 = 9;
    /// The launcher was stopped or did not answer, under `--keep-last`.
    pub const STALLED: u32 = 10;
    /// The highest reason.
    pub const LAST: u32 = STALLED;

    /// The reason for a failure to open, grow or map a file of the trace. The errno may have either sign.
    pub const fn of_errno(errno: isize) -> u32 {
        match errno.unsigned_abs() {
            12 => NO_MEMORY,
            23 | 24 => DESCRIPTORS,
            27 => FILE_SIZE,
            _ => NO_SPACE,
        }
    }

    /// The message for a reason that is a resource limit; `None` for other reasons.
    pub const fn resource_limit(reason: u32) -> Option<&'static str> {
        match reason {
            FILE_SIZE => Some("the trace reached the limit on file size (ulimit -f)"),
            DESCRIPTORS => Some("the limit on open files (ulimit -n) left no descriptor for the trace"),
            NO_MEMORY => Some("no memory was left for the trace (ulimit -v)"),
            _ => None,
        }
    }
}

/// The first page of a data file.
#[derive(Clone, Copy, Debug)]
#[repr(C)]
pub struct FileHeader {
    /// [`FILE_MAGIC`].
    pub magic: [u8; 8],
    /// [`FORMAT_VERSION`].
    pub version: u32,
    /// Index of the process image in the recording; the file is `p{process:05}.trace`.
    pub process: u32,
    /// Process id in the recording.
    pub pid: u32,
    /// Index of the thread that this image starts with.
    pub main_thread: u32,
    /// One of [`end`].
    pub end: u32,
    /// One of [`stop`].
    pub stop_reason: u32,
    /// Exit code, if `end` is `EXITED`.
    pub exit_code: u32,
    /// Thread that ran `exit` or `exec`, or [`NONE`].
    pub exit_thread: u32,
    /// If `end` is `STOPPED`: events with a later timestamp, in any process, are not part of the recording. Such a cut
    /// is consistent: no retained event depends on a dropped one.
    pub stop_clock: u64,
}

/// `ChunkHeader::flags`: the thread returned from its start routine, called
/// `pthread_exit` or was cancelled. Destructors may still run events.
pub const THREAD_FINISHED: u8 = 1;
/// `ChunkHeader::flags`: dependencies on old events may be omitted; see [`crate::record::Record::DepsPartial`].
pub const DEPS_PARTIAL: u8 = 2;
/// `ChunkHeader::flags`: a lock has depended on an old event since the last check hash.
pub const OLD_DEP_SEEN: u8 = 4;
/// `ChunkHeader::flags`: the chunk belongs to the thread's MPI log ([`crate::mpi`]), not to its stream. Of its header
/// only `size`, `thread`, `sequence` and `used` count.
pub const MPI_LOG: u8 = 8;
/// `ChunkHeader::flags`: like [`MPI_LOG`], for the thread's schedule ([`crate::schedule`]).
pub const SCHEDULE_LOG: u8 = 16;
/// All bits of `ChunkHeader::flags`.
pub const CHUNK_FLAGS: u8 = THREAD_FINISHED | DEPS_PARTIAL | OLD_DEP_SEEN | MPI_LOG | SCHEDULE_LOG;

/// The header of a chunk, one cache line. The thread keeps its live state here instead of in private memory, so the
/// state survives a kill.
///
/// The header of a thread's last chunk shows how far the thread got. Each event after the last stored record
/// incremented the clock by one; their number is `events` minus that record's position.
#[derive(Clone, Copy, Debug)]
#[repr(C)]
pub struct ChunkHeader {
    /// [`CHUNK_MAGIC`]; zero where no chunk was allocated.
    pub magic: u32,
    /// Bytes of this chunk, header included; a multiple of 64.
    pub size: u32,
    /// Index of the owning thread in the recording (over all processes).
    pub thread: u32,
    /// The chunk's number within its thread, from 0.
    pub sequence: u32,
    /// Payload bytes written.
    pub used: u32,
    /// Check hash after the last event (`order::CheckHash`).
    pub hash: u32,
    /// Events of the thread so far, over all its chunks.
    pub events: u64,
    /// Timestamp of the thread's last event.
    pub clock: u64,
    /// Event kind of the open failure run, if `run_count` is not 0.
    pub run_kind: u8,
    /// Bits of [`CHUNK_FLAGS`].
    pub flags: u8,
    /// Result of each failure of the open run.
    pub run_result: i16,
    /// Length of the open failure run, which is not in the payload yet.
    pub run_count: u32,
    /// Index of the creating thread, or [`NONE`] for the first thread of the recording.
    pub parent: u32,
    /// The thread's number among the children of `parent`, from 0.
    pub child_number: u32,
    /// Clock the thread started with: the timestamp of its creation.
    pub start_clock: u64,
}

/// Bytes of a chunk header.
pub const CHUNK_HEADER_BYTES: u32 = 64;

/// Returns the largest timestamp in any chunk header of a data file, even if the process was killed. `read` fills the
/// buffer from a file offset, and returns `false` if the file is too short.
pub fn latest_clock(mut read: impl FnMut(u64, &mut [u8; CHUNK_HEADER_BYTES as usize]) -> bool) -> u64 {
    let mut head = [0; CHUNK_HEADER_BYTES as usize];
    let (mut at, mut latest) = (FILE_HEADER_BYTES, 0);
    while read(at, &mut head) {
        match chunk_size(&head).filter(|size| at % WINDOW_BYTES + size <= WINDOW_BYTES) {
            Some(size) => {
                let clock = offset_of!(ChunkHeader, clock);
                latest = latest.max(u64::from(word(&head, clock)) | u64::from(word(&head, clock + 4)) << 32);
                at += size;
            }
            None => at = (at / WINDOW_BYTES + 1) * WINDOW_BYTES,
        }
    }
    latest
}

/// Returns the size of the chunk whose first eight or more bytes are `head`; `None` if no chunk starts there.
///
/// # Panics
/// If `head` is shorter than eight bytes.
pub fn chunk_size(head: &[u8]) -> Option<u64> {
    let size = word(head, offset_of!(ChunkHeader, size));
    let valid = word(head, offset_of!(ChunkHeader, magic)) == CHUNK_MAGIC && size >= CHUNK_HEADER_BYTES;
    valid.then_some(u64::from(size))
}

fn word(head: &[u8], offset: usize) -> u32 {
    u32::from_le_bytes([head[offset], head[offset + 1], head[offset + 2], head[offset + 3]])
}

const _: () = assert!(size_of::<ChunkHeader>() == CHUNK_HEADER_BYTES as usize);
const _: () = assert!(size_of::<FileHeader>() == 48);
const _: () = assert!(core::mem::offset_of!(ChunkHeader, events) == 24);
const _: () = assert!(core::mem::offset_of!(ChunkHeader, clock) == 32);
const _: () = assert!(core::mem::offset_of!(ChunkHeader, start_clock) == 56);

#[cfg(test)]
mod tests {
    use super::{CHUNK_MAGIC, ChunkHeader, FILE_HEADER_BYTES, WINDOW_BYTES, latest_clock};
    use core::mem::offset_of;

    fn put(file: &mut [u8], at: u64, size: u32, clock: u64) {
        let mut set = |offset: usize, bytes: &[u8]| {
            let from = at as usize + offset;
            file[from..from + bytes.len()].copy_from_slice(bytes);
        };
        set(offset_of!(ChunkHeader, magic), &CHUNK_MAGIC.to_le_bytes());
        set(offset_of!(ChunkHeader, size), &size.to_le_bytes());
        set(offset_of!(ChunkHeader, clock), &clock.to_le_bytes());
    }

    fn latest(file: &[u8]) -> u64 {
        latest_clock(|at, head| {
            let found = file.get(at as usize..at as usize + head.len());
            found.inspect(|bytes| head.copy_from_slice(bytes)).is_some()
        })
    }

    #[test]
    fn the_latest_clock_may_be_in_any_chunk_of_any_window() {
        let mut file = vec![0; 3 * WINDOW_BYTES as usize];
        assert_eq!(latest(&file), 0);
        put(&mut file, FILE_HEADER_BYTES, 256, 7);
        put(&mut file, FILE_HEADER_BYTES + 256, 1024, 5 << 40);
        assert_eq!(latest(&file), 5 << 40);
        put(&mut file, WINDOW_BYTES, 16384, 6 << 40);
        assert_eq!(latest(&file), 6 << 40);
        assert_eq!(latest(&file[..WINDOW_BYTES as usize]), 5 << 40);
        assert_eq!(latest(&file[..100]), 0);
    }

    #[test]
    fn invalid_chunks_are_skipped() {
        let mut file = vec![0; 2 * WINDOW_BYTES as usize];
        put(&mut file, FILE_HEADER_BYTES, 0, 9);
        assert_eq!(latest(&file), 0, "no chunk is empty");
        put(&mut file, FILE_HEADER_BYTES, WINDOW_BYTES as u32, 9);
        assert_eq!(latest(&file), 0, "none crosses a window");
        put(&mut file, WINDOW_BYTES, 256, 3);
        assert_eq!(latest(&file), 3);
    }
}
