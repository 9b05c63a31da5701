//! The byte code of a thread's stream. It stores only what a replay can't recompute.
//!
//! A stream is a sequence of records in the order of the thread's events. Each record starts with the number of *steps*
//! since the previous record: events that incremented the clock by one and have no record. A thread that never
//! interacts with another one writes only check hashes.
//!
//! ```text
//! 0x00..=0xBF  clock jump: steps = byte & 15, extra = (byte >> 4) + 1
//! 0xC0         clock jump: varint steps, varint extra
//! 0xC1         hash: varint steps, u32
//! 0xC2         value of the next event: varint steps, zigzag value
//! 0xC3         failure run: varint steps, kind, zigzag result, varint count
//! 0xC4         once routine run: varint steps, varint key, varint attempt
//! 0xC5         signal delivered: varint steps, signal number, varint calls
//! 0xC6         cancelled: varint steps, varint calls
//! 0xC7         wait (derived order only): varint steps, varint thread, varint events
//! 0xC8         stream: varint steps
//! 0xC9         tally: varint steps, family, varint count; atomics: varint steps, 0xFF, u16
//! 0xCA         syscall: varint steps, varint number, zigzag result, varint bytes, the bytes
//! 0xCB         syscall: varint steps, varint number, zigzag result, varint bytes, varint offset in the inputs file
//! 0xCC         dependency: varint steps, varint gap
//! 0xCD         dependencies complete: varint steps
//! 0xCE         print: varint steps, which
//! 0xCF         older: varint steps, varint gap; dependencies partial: varint steps, 0
//! 0xD0..=0xDF  stream: steps = byte & 15
//! 0xE0..=0xFF  dependency: steps = byte & 7, gap = 0, 4, 16 or 256 by (byte >> 3) & 3
//! ```
//!
//! A clock jump record includes one event: after `steps` unit increments, the clock jumps by `1 + extra`. Every other
//! record lies between two events. Varints are LEB128.

mod decode;

use core::ops::RangeInclusive;
pub use decode::{Decoder, Malformed};
use relive_order::Kind;
use relive_order::kind::Family;
use relive_tape::varint::{self, zigzag};

/// After [`Record::DepsPartial`], dependencies with at least this gap may be omitted.
pub const OMITTED_GAP_MIN: u64 = 16;

/// Maximum size of a record, excluding a system call's data. A writer reserves this much before it encodes.
pub const RECORD_BYTES_MAX: usize = 48;

/// Maximum size of a system call's data in the stream. Larger data goes to the inputs file: writing a page there costs
/// a tenth as much as the first touch of a mapped page.
pub const CALL_BYTES_MAX: u32 = 512;

/// Flag in the `events` of [`Record::Wait`]: the number counts timed waits, not events.
pub const TIMED_WAITS: u64 = 1 << 63;
/// Another such flag, which only a replay's own files have: the number is a timestamp, and means all earlier events.
pub const EVENTS_BEFORE: u64 = 1 << 62;

/// Flag in the `calls` of [`Record::Signal`]: the handler interrupted user code between two intercepted calls.
pub const IN_USER_CODE: u32 = 1 << 31;

/// Pseudo system call after a write to the session's output, if the previous write was another thread's. The result is
/// the number of earlier writes.
pub const OUTPUT_SEQUENCE: u16 = 0xFFF6;

/// Pseudo system call: the previous call changed memory that none of its arguments names. The result is the address,
/// and the bytes are the new contents. An event on the address space follows.
pub const CHANGED: u16 = 0xFFF7;

/// Pseudo system call: an inherited or received descriptor is the session's output. The result is four times the
/// descriptor, plus 1 for standard output or 2 for standard error.
pub const OUTPUT: u16 = 0xFFF8;

/// Pseudo system call for an MPI function in a self-contained trace. The result is its return value, and the bytes
/// describe the memory that it wrote.
pub const MPI: u16 = 0xFFF9;

/// Pseudo system call: the MPI library called a function of the program. The result is the function's address, and the
/// bytes are its arguments.
pub const CALLBACK: u16 = 0xFFFA;

/// Pseudo system call before an MPI function: the bytes describe the large payloads that it sends.
pub const OFFER: u16 = 0xFFE5;

/// Pseudo system call before an MPI function: the bytes are the handle of a datatype, and the result is its size.
pub const DATATYPE: u16 = 0xFFE6;

/// Pseudo system call: the handler of the next [`Record::Signal`] ran before a system call returned. The result
/// identifies that call.
pub const RETURNS: u16 = 0xFFE0;

/// Pseudo system call: the thread got `SIGBUS` from a mapped page past the end of its file. The result is the page's
/// address.
pub const BUS_ERROR: u16 = 0xFFE1;
/// At the syscall level: a signal is delivered. The result is its number, and the data its details and the registers.
pub const DELIVERY: u16 = 0xFFE2;
/// At the syscall level: the result is a set of signals that a new image has inherited as blocked, or then as ignored.
pub const INHERITED: u16 = 0xFFE3;
/// The first record of a thread that is restored from a snapshot. Its steps are the events before that, and the result is
/// their check hash.
pub const RESTORED: u16 = 0xFFE4;
/// At the syscall level: a process that has run untranslated counts its ticks from here on. The result is the thread's number
/// of anchors. The data, if there is any, is a [snapshot](crate::snapshot) of the state that it had reached since the last one.
pub const TRANSLATION: u16 = 0xFFE7;

/// Pseudo system call: the previous `mremap` extended a shared mapping over more of its file. The bytes are as for a new
/// mapping of that part, and the result is its offset in the file. An event on the file follows.
pub const GROWN: u16 = 0xFFD2;

/// The name of a pseudo system call in a [`Record::Call`]; `None` for a real system call.
pub fn name_of(number: u16) -> Option<&'static str> {
    match number {
        OUTPUT_SEQUENCE => Some("shown"),
        CHANGED => Some("changed"),
        GROWN => Some("grown"),
        OUTPUT => Some("output"),
        MPI => Some("mpi"),
        CALLBACK => Some("mpi callback"),
        OFFER => Some("mpi offer"),
        DATATYPE => Some("mpi datatype"),
        RETURNS => Some("signal at return"),
        DELIVERY => Some("signal delivery"),
        INHERITED => Some("inherited signals"),
        RESTORED => Some("snapshot"),
        TRANSLATION => Some("translation"),
        BUS_ERROR => Some("bus error"),
        _ => instruction::name(number),
    }
}

/// The pseudo system calls that record nondeterministic instructions in a [`Record::Call`].
pub mod instruction {
    /// `rdtsc`. The result is the time-stamp counter.
    pub const RDTSC: u16 = 0xFFF0;
    /// `rdtscp`. The four data bytes identify the processor.
    pub const RDTSCP: u16 = 0xFFF1;
    /// `rdpid`
    pub const RDPID: u16 = 0xFFF2;
    /// `rdrand`. The four data bytes say whether it returned a number.
    pub const RDRAND: u16 = 0xFFF3;
    /// `rdseed`, recorded like `rdrand`.
    pub const RDSEED: u16 = 0xFFF4;
    /// Not an instruction: from here on this thread traps `rdtsc`, because another thread has generated code that may
    /// use it.
    pub const TSC_TRAP: u16 = 0xFFF5;
    /// `xgetbv` with ecx = 1. The result is the set of state components in use.
    pub const XGETBV: u16 = 0xFFD0;
    /// `lsl`. The result is the segment's limit, and the four data bytes say whether the selector was valid.
    pub const LSL: u16 = 0xFFD1;

    /// The name of the instruction with this pseudo system call number.
    pub fn name(number: u16) -> Option<&'static str> {
        const NAMES: [&str; 6] = ["rdtsc", "rdtscp", "rdpid", "rdrand", "rdseed", "no rdtsc"];
        match number {
            XGETBV => Some("xgetbv"),
            LSL => Some("lsl"),
            _ => NAMES.get(usize::from(number.checked_sub(RDTSC)?)).copied(),
        }
    }
}

/// One record, without its position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Record {
    /// The next event's clock jumps by `1 + extra`. The record includes that event.
    ClockJump {
        /// At least 1.
        extra: u64,
    },
    /// The check hash after all events so far.
    Hash(u32),
    /// A result of the next event that the order of events does not determine.
    Value(i64),
    /// `count` failed attempts of `kind`, each returning `result`, before the next event.
    Run {
        /// The operation that failed.
        kind: Kind,
        /// What it returned.
        result: i16,
        /// How often, at least 1.
        count: u32,
    },
    /// The thread ran the initialiser `key` as attempt number `attempt`.
    Won {
        /// Identifies the once object: the number of the once call since the last event, or a guard's offset in its
        /// module.
        key: u64,
        /// Number of earlier attempts on this object that have ended.
        attempt: u32,
    },
    /// A signal handler ran before the next event, after `calls` interruptible calls.
    Signal {
        /// Signal number.
        number: u8,
        /// Interruptible calls since the last event, possibly with [`IN_USER_CODE`].
        calls: u32,
    },
    /// The thread was cancelled in its `calls`-th cancellation point since the last event.
    Cancelled {
        /// Cancellation points entered since the last event before the cancelled call. The highest byte holds the
        /// number of events that the call itself had made by then.
        calls: u32,
    },
    /// The next event waits until `thread` has completed `events` events.
    Wait {
        /// Index of the thread waited for.
        thread: u32,
        /// How many events that thread must have completed; with [`TIMED_WAITS`], how many timed waits.
        events: u64,
    },
    /// The previous event began an operation on a stdio stream. The replay of a rebuilt program uses this to
    /// distinguish recorded prints from added ones.
    Stream,
    /// Marks the preceding system call as one on standard output or error. Without such a call, the previous event
    /// began a stdio operation on one of them. Used instead of [`Record::Stream`], and only if the environment is
    /// recorded.
    Print(Print),
    /// Statistics: how many events since the last tally were on objects of this family. The remaining events are on
    /// mutexes, whose fast path counts nothing.
    Tally {
        /// Not [`Family::Mutex`].
        family: Family,
        /// Events, at least 1.
        count: u32,
    },
    /// The next `count` events are ordered instructions or futex calls. The recorder updates the count in place.
    Atomics {
        /// How many. The recording may end before the last of them.
        count: u16,
    },
    /// The next event, a lock or an atomic instruction, depends on another thread's event that is too old to make the
    /// clock jump.
    Dependency {
        /// The thread's clock minus the other event's timestamp, which old formats may round down; see [`possible_gaps`].
        gap: u64,
    },
    /// From here on every new cross-thread dependency of a lock or atomic is stored. An event without a dependency
    /// record needs no wait, because this thread's earlier dependencies imply its order. This is also the state at
    /// thread start.
    DepsComplete,
    /// From here on a lock or atomic without a record may depend on any event [`OMITTED_GAP_MIN`] or more below the
    /// thread's clock.
    DepsPartial,
    /// The next event is a lock whose clock jumps further than its dependency on another thread's event requires.
    Older {
        /// By how much; at least 1.
        gap: u64,
    },
    /// The thread made a system call between the previous event and the next.
    Call {
        /// The system call number, or that of a pseudo system call.
        number: u16,
        /// The return value; a negative errno on failure.
        result: i64,
        /// Size of the data: the memory that the call wrote, in the order of its outputs, or a mapped file's contents.
        bytes: u32,
        /// Where the data is stored.
        storage: Storage,
    },
}

/// What a [`Record::Print`] marks. Two operations with the same mark have the same events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Print {
    /// A write to standard output, or an `fstat` of it.
    Output,
    /// A write to standard error, or an `fstat` of it.
    Error,
    /// `fflush(stdout)`
    FlushOutput,
    /// `fflush(stderr)`
    FlushError,
}

impl Print {
    /// All variants, in the order of their codes.
    pub const ALL: [Self; 4] = [Self::Output, Self::Error, Self::FlushOutput, Self::FlushError];

    /// The name that `relive dump` prints.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Output => "output",
            Self::Error => "error",
            Self::FlushOutput => "flush-output",
            Self::FlushError => "flush-error",
        }
    }
}

/// Where the data of a recorded system call is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Storage {
    /// Right after the record, at most [`CALL_BYTES_MAX`] bytes; see [`Decoder::payload`].
    Stream,
    /// In the inputs file of the process, at this offset.
    Inputs(u64),
}

const TAG_CLOCK_JUMP: u8 = 0xC0;
const TAG_HASH: u8 = 0xC1;
const TAG_VALUE: u8 = 0xC2;
const TAG_RUN: u8 = 0xC3;
const TAG_WON: u8 = 0xC4;
const TAG_SIGNAL: u8 = 0xC5;
const TAG_CANCELLED: u8 = 0xC6;
const TAG_WAIT: u8 = 0xC7;
const TAG_STREAM: u8 = 0xC8;
const TAG_TALLY: u8 = 0xC9;
const TAG_CALL: u8 = 0xCA;
const TAG_CALL_INPUTS: u8 = 0xCB;
const TAG_DEPENDENCY: u8 = 0xCC;
const TAG_DEPS_COMPLETE: u8 = 0xCD;
const TAG_PRINT: u8 = 0xCE;
const TAG_OLDER: u8 = 0xCF;
const TAG_STREAM_COMPACT: u8 = 0xD0;
const TAG_DEPENDENCY_COMPACT: u8 = 0xE0;
/// What [`Record::Atomics`] has in place of the family of a tally.
const NO_FAMILY: u8 = 0xFF;
const STEPS_COMPACT_MAX: u64 = 15;
const EXTRA_COMPACT_MAX: u64 = 12;
const DEPENDENCY_STEPS_COMPACT_MAX: u64 = 7;
/// The gaps that a one-byte dependency record can hold. Each is a lower bound.
const GAPS_COMPACT: [u64; 4] = [0, 4, OMITTED_GAP_MIN, 256];

/// The encoded bytes of one record.
#[derive(Clone, Copy, Debug)]
pub struct Encoded {
    bytes: [u8; RECORD_BYTES_MAX],
    len: usize,
}

impl Encoded {
    /// The bytes to append to the stream.
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes[..self.len]
    }

    const fn new() -> Self {
        Self { bytes: [0; RECORD_BYTES_MAX], len: 0 }
    }

    fn byte(&mut self, b: u8) {
        self.bytes[self.len] = b;
        self.len += 1;
    }

    fn varint(&mut self, number: u64) {
        self.len = varint::write_at(&mut self.bytes, self.len, number);
    }
}

/// The one-byte encoding of a clock jump, if `steps` and `extra` are small enough. They nearly always are.
#[inline]
pub const fn compact_clock_jump(steps: u64, extra: u64) -> Option<u8> {
    if steps <= STEPS_COMPACT_MAX && 1 <= extra && extra <= EXTRA_COMPACT_MAX {
        Some(steps as u8 | (extra as u8 - 1) << 4)
    } else {
        None
    }
}

/// The real gaps that a [`Record::Dependency`] may stand for. Before format 19 a small one was rounded down to fit in one
/// byte, although a replay then waits for all threads.
pub fn possible_gaps(stored: u64) -> RangeInclusive<u64> {
    let class = GAPS_COMPACT.windows(2).take(2).find(|class| class[0] == stored);
    stored..=class.map_or(stored, |class| class[1] - 1)
}

/// Encodes a [`Record::Dependency`], if `steps` and `gap` are small, as they nearly always are.
/// Returns a buffer and the number of bytes used.
#[inline]
pub const fn short_dependency(steps: u64, gap: u64) -> Option<([u8; 3], u32)> {
    match compact_dependency(steps, gap) {
        Some(byte) => Some(([byte, 0, 0], 1)),
        None if steps | gap < 0x80 => Some(([TAG_DEPENDENCY, steps as u8, gap as u8], 3)),
        None => None,
    }
}

/// The one-byte encoding of a [`Record::Dependency`], if it has one.
#[inline]
const fn compact_dependency(steps: u64, gap: u64) -> Option<u8> {
    let class =
        (gap >= GAPS_COMPACT[1]) as usize + (gap >= GAPS_COMPACT[2]) as usize + (gap >= GAPS_COMPACT[3]) as usize;
    if steps <= DEPENDENCY_STEPS_COMPACT_MAX && gap == GAPS_COMPACT[class] {
        Some(TAG_DEPENDENCY_COMPACT | (class as u8) << 3 | steps as u8)
    } else {
        None
    }
}

/// The one-byte encoding of a record, if it has one.
fn compact(steps: u64, record: Record) -> Option<u8> {
    match record {
        Record::ClockJump { extra } => compact_clock_jump(steps, extra),
        Record::Dependency { gap } => compact_dependency(steps, gap),
        Record::Stream if steps <= STEPS_COMPACT_MAX => Some(TAG_STREAM_COMPACT | steps as u8),
        _ => None,
    }
}

/// Encodes `record`, which comes `steps` events after the previous record. For a system call with [`Storage::Stream`],
/// the caller appends the data.
pub fn encode(steps: u64, record: Record) -> Encoded {
    let mut e = Encoded::new();
    if let Some(byte) = compact(steps, record) {
        e.byte(byte);
        return e;
    }
    let tag = match record {
        Record::ClockJump { .. } => TAG_CLOCK_JUMP,
        Record::Hash(_) => TAG_HASH,
        Record::Value(_) => TAG_VALUE,
        Record::Run { .. } => TAG_RUN,
        Record::Won { .. } => TAG_WON,
        Record::Signal { .. } => TAG_SIGNAL,
        Record::Cancelled { .. } => TAG_CANCELLED,
        Record::Wait { .. } => TAG_WAIT,
        Record::Stream => TAG_STREAM,
        Record::Tally { .. } | Record::Atomics { .. } => TAG_TALLY,
        Record::Dependency { .. } => TAG_DEPENDENCY,
        Record::DepsComplete => TAG_DEPS_COMPLETE,
        Record::Older { .. } | Record::DepsPartial => TAG_OLDER,
        Record::Print(_) => TAG_PRINT,
        Record::Call { storage: Storage::Stream, .. } => TAG_CALL,
        Record::Call { .. } => TAG_CALL_INPUTS,
    };
    e.byte(tag);
    e.varint(steps);
    match record {
        Record::ClockJump { extra } => e.varint(extra),
        Record::Hash(hash) => hash.to_le_bytes().into_iter().for_each(|b| e.byte(b)),
        Record::Value(value) => e.varint(zigzag(value)),
        Record::Run { kind, result, count } => {
            e.byte(kind as u8);
            e.varint(zigzag(result as i64));
            e.varint(count as u64);
        }
        Record::Won { key, attempt } => {
            e.varint(key);
            e.varint(attempt as u64);
        }
        Record::Signal { number, calls } => {
            e.byte(number);
            e.varint(calls as u64);
        }
        Record::Cancelled { calls } => e.varint(calls as u64),
        Record::Wait { thread, events } => {
            e.varint(thread as u64);
            e.varint(events);
        }
        Record::Stream | Record::DepsComplete => {}
        Record::Print(print) => e.byte(print as u8),
        Record::Dependency { gap } | Record::Older { gap } => e.varint(gap),
        Record::DepsPartial => e.byte(0),
        Record::Tally { family, count } => {
            e.byte(family as u8);
            e.varint(count as u64);
        }
        Record::Atomics { count } => [NO_FAMILY].into_iter().chain(count.to_le_bytes()).for_each(|b| e.byte(b)),
        Record::Call { number, result, bytes, storage } => {
            e.varint(number as u64);
            e.varint(zigzag(result));
            e.varint(bytes as u64);
            if let Storage::Inputs(offset) = storage {
                e.varint(offset);
            }
        }
    }
    e
}

/// Like [`encode`] for a system call whose data is in the stream, but writes directly to `into`. Returns the length.
#[inline]
pub fn encode_call(into: &mut [u8; RECORD_BYTES_MAX], steps: u64, number: u16, result: i64, bytes: u32) -> usize {
    into[0] = TAG_CALL;
    let mut length = 1;
    for value in [steps, u64::from(number), zigzag(result), u64::from(bytes)] {
        length = varint::write_at(into, length, value);
    }
    length
}
