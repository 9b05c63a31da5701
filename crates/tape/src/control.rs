//! The control block: memory that the launcher shares with all processes of a recording or replay.
//!
//! It is not stored, and launcher and runtime come from one binary, so its layout may change freely. Offsets are in
//! bytes. Words have 64 bits, and texts end at the first zero byte.
//!
//! In a replay, one slot for each tape follows the fixed fields, sorted by id, and then one note for each slot. A slot
//! has one writer at a time, so replayed threads do not contend for the control block.

/// The variable that leads a process to the control block: the part's id in hexadecimal, a colon, and a path.
pub const VARIABLE: &core::ffi::CStr = c"RELIVE_LIBRARY";
/// Set for a program that gdb starts. The runtime then resets the slots, so that `run` works more than once.
pub const RESTART_VARIABLE: &core::ffi::CStr = c"RELIVE_LIBRARY_RESTART";

/// 1 in a replay, 0 in a recording.
pub const IS_REPLAY: usize = 0;
/// The launcher's process id.
pub const LAUNCHER: usize = 8;
/// The number of slots.
pub const SLOT_COUNT: usize = 16;
/// Not zero once the recording has ended. Processes that still run then record nothing more.
pub const IS_CLOSED: usize = 24;
/// The id of a process that is to wait for a debugger when it starts. The launcher clears it to let the process go on.
pub const PAUSED: usize = 32;
/// Not zero if a replay accepts RPC messages that differ from the recording.
pub const ALLOWS_OTHER_DATA: usize = 40;
/// How many programs have started in a recording.
pub const PROGRAMS: usize = 64;
/// The first [`Failure`], or 0.
pub const FAILURE: usize = 72;
/// The id of the tape of the thread or process that reported the failure, or 0.
pub const FAILED_TAPE: usize = 80;
/// Not zero once a process has claimed [`WARNING`].
pub const HAS_WARNING: usize = 88;
/// The text of the failure.
pub const MESSAGE: core::ops::Range<usize> = 128..2048;
/// The path of the trace folder.
pub const FOLDER: core::ops::Range<usize> = 2048..6144;
/// The path of the event log that a replay writes; empty if it writes none.
pub const EVENT_LOG: core::ops::Range<usize> = 6144..10240;
/// The first warning of a replay.
pub const WARNING: core::ops::Range<usize> = 10240..11264;

const SLOTS: usize = 12288;
/// The bytes of a note: the text that says what a waiting thread or processor waits for.
pub const NOTE_BYTES: usize = 512;

/// What has gone wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// A process is still writing the message.
    Pending = 1,
    /// The replay has diverged.
    Diverged = 2,
    /// The program cannot be recorded or replayed, and must be ended.
    Refused = 3,
    /// The recording has stopped, and the program goes on.
    Stopped = 4,
}

/// The fields of a slot. The launcher fills those before [`slot::DONE`] from the tape.
pub mod slot {
    /// The size of a slot: two cache lines.
    pub const BYTES: usize = 128;
    /// The tape's id.
    pub const ID: usize = 0;
    /// Its kind.
    pub const KIND: usize = 8;
    /// Its part.
    pub const PART: usize = 16;
    /// Its process.
    pub const PROCESS: usize = 24;
    /// The number of its program.
    pub const PROGRAM: usize = 32;
    /// Its events.
    pub const EVENTS: usize = 40;
    /// The ending of its thread or process. For a processor, that of its process.
    pub const RECORDED_ENDING: usize = 48;
    /// The five words of a process's identity.
    pub const IDENTITY: usize = 56;
    /// The events that have been replayed.
    pub const DONE: usize = 96;
    /// The id of the process that replays the tape; 0 until one does.
    pub const PID: usize = 104;
    /// How many threads are waiting for what the note describes.
    pub const WAITERS: usize = 112;
    /// How the thread or process has ended in the replay.
    pub const ENDING: usize = 120;
}

/// The offset of the slot with this index.
pub const fn slot_at(index: usize) -> usize {
    SLOTS + index * slot::BYTES
}

/// The offset of the note for the slot with this index, among `count` slots.
pub const fn note_at(index: usize, count: usize) -> usize {
    slot_at(count) + index * NOTE_BYTES
}

/// The size of a control block with `count` slots.
pub const fn bytes(count: usize) -> usize {
    note_at(count, count)
}

/// The text in a field: the valid UTF-8 before the first zero byte.
pub fn text(field: &[u8]) -> &str {
    let bytes = field.split(|&byte| byte == 0).next().unwrap_or_default();
    bytes.utf8_chunks().next().map_or("", |chunk| chunk.valid())
}
