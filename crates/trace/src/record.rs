//! The byte code of a thread's stream: what cannot be computed again.
//!
//! A stream is a sequence of records in the order of the thread's events. Each
//! starts with the number of *steps* since the record before it: events whose
//! increment was one and of which nothing else is stored. A thread that never
//! meets another one writes nothing but check hashes.
//!
//! ```text
//! 0x00..=0xBF  pair: steps = byte & 15, extra = (byte >> 4) + 1
//! 0xC0         pair: varint steps, varint extra
//! 0xC1         hash: varint steps, u32
//! 0xC2         value of the next event: varint steps, zigzag value
//! 0xC3         run of failures: varint steps, kind, zigzag result, varint count
//! 0xC4         attempt at a once routine won: varint steps, varint key, varint attempt
//! 0xC5         signal delivered: varint steps, signal number, varint calls
//! 0xC6         cancelled: varint steps, varint calls
//! 0xC7         wait (derived order only): varint steps, varint thread, varint events
//! 0xC8         stream: varint steps
//! 0xC9         tally: varint steps, family, varint count
//! 0xCA         call: varint steps, varint number, zigzag result, varint bytes, the bytes
//! 0xCB         call: varint steps, varint number, zigzag result, varint bytes, varint offset in the inputs file
//! 0xCC         behind: varint steps, varint gap
//! 0xCD         own: varint steps
//! 0xCE         print: varint steps, which
//! 0xCF         older: varint steps, varint gap; untold: varint steps, 0
//! 0xD0..=0xDF  stream: steps = byte & 15
//! 0xE0..=0xFF  behind: steps = byte & 7, gap = 0, 4, 16 or 256 by (byte >> 3) & 3
//! ```
//!
//! A pair is one event: `steps` unit events, then one whose clock jumped by
//! `1 + extra`. Every other record stands between events. Varints are LEB128.

mod decode;

use core::ops::RangeInclusive;
pub(crate) use decode::read_varint;
pub use decode::{Decoder, Malformed};
use relive_order::Kind;
use relive_order::kind::Family;

/// By how much a lock's clock is behind the thread's if that need not be told, where such locks are frequent.
pub const GAP_UNTOLD: u64 = 16;

/// Longest record in bytes, without a call's bytes; a writer makes sure of so much room before it encodes.
pub const RECORD_BYTES_MAX: usize = 48;

/// Most bytes of a call that stand in the stream itself. More go to the inputs file: a page that is written there costs
/// a tenth of one that is first touched in a mapped file.
pub const CALL_BYTES_MAX: u32 = 512;

/// Bit of [`Record::Wait`]'s `events`: it counts calls in which time passed.
pub const LAPSES: u64 = 1 << 63;

/// Bit of [`Record::Signal`]'s `calls`: the handler ran while its thread computed, between that operation and the next.
pub const COMPUTING: u32 = 1 << 31;

/// Number by which [`Record::Call`] says, behind a write to the session's output, how many others there were before:
/// stands there if the write before was another thread's.
pub const SHOWN: u16 = 0xFFF6;

/// Number by which [`Record::Call`] says that the call before changed memory which none of its arguments names: the result is
/// the address, the bytes are what stands there now. An event of the address space follows.
pub const CHANGED: u16 = 0xFFF7;

/// Number by which [`Record::Call`] says that a descriptor which was inherited or received is the session's output: the result
/// is four times the descriptor, plus 1 for standard output or 2 for standard error.
pub const OUTPUT: u16 = 0xFFF8;

/// Number by which [`Record::Call`] stands for a call of an MPI function in a self-contained trace: the result is its
/// return value, and the bytes say which memory it wrote.
pub const MPI: u16 = 0xFFF9;

/// Number by which [`Record::Call`] says that the MPI library called a function of the program, whose address is the
/// result. The bytes are its arguments.
pub const CALLBACK: u16 = 0xFFFA;

/// Number by which [`Record::Call`] says that the handler of the next [`Record::Signal`] ran before a system call returned. The
/// result identifies the call.
pub const RETURNS: u16 = 0xFFE0;

/// Number by which [`Record::Call`] says that the thread got `SIGBUS` from a mapped page past the end of its file. The result is
/// the page's address.
pub const BUS_ERROR: u16 = 0xFFE1;

/// What a number of [`Record::Call`] stands for that is no system call.
pub fn name_of(number: u16) -> Option<&'static str> {
    match number {
        SHOWN => Some("shown"),
        CHANGED => Some("changed"),
        OUTPUT => Some("output"),
        MPI => Some("mpi"),
        CALLBACK => Some("mpi callback"),
        RETURNS => Some("signal at return"),
        BUS_ERROR => Some("bus error"),
        _ => instruction::name(number),
    }
}

/// Numbers by which [`Record::Call`] tells instructions that read the outside from system calls.
pub mod instruction {
    /// `rdtsc`; its result is the time.
    pub const TIME: u16 = 0xFFF0;
    /// `rdtscp`; four bytes say where.
    pub const TIME_AND_PLACE: u16 = 0xFFF1;
    /// `rdpid`
    pub const PLACE: u16 = 0xFFF2;
    /// `rdrand`; four bytes say whether there was a number.
    pub const RANDOM: u16 = 0xFFF3;
    /// `rdseed`, likewise.
    pub const SEED: u16 = 0xFFF4;
    /// None: from here on the thread faults at `rdtsc`, because another one has made code that may have some.
    pub const FORBIDDEN: u16 = 0xFFF5;

    /// The instruction of such a number.
    pub fn name(number: u16) -> Option<&'static str> {
        const NAMES: [&str; 6] = ["rdtsc", "rdtscp", "rdpid", "rdrand", "rdseed", "no rdtsc"];
        NAMES.get(usize::from(number.checked_sub(TIME)?)).copied()
    }
}

/// One record, without its position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Record {
    /// The next event's clock jumps by `1 + extra`. Consumes that event.
    Pair {
        /// At least 1.
        extra: u64,
    },
    /// The check hash after all events so far.
    Hash(u32),
    /// A result of the next event that order does not determine.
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
        /// Names the once object: how-manieth once call since the last event, or a guard's place in its module.
        key: u64,
        /// Attempts at this object that ended before.
        attempt: u32,
    },
    /// A signal handler ran before the next event, after `calls` interruptible calls.
    Signal {
        /// Signal number.
        number: u8,
        /// Interruptible calls since the last event, and [`COMPUTING`].
        calls: u32,
    },
    /// The thread was cancelled in its `calls`-th cancellation point since the last event.
    Cancelled {
        /// Cancellation points entered since the last event that came before the call. If the call has taken events
        /// itself by then, their number stands in the highest byte.
        calls: u32,
    },
    /// The next event waits until `thread` has completed `events` events.
    Wait {
        /// Index of the thread waited for.
        thread: u32,
        /// Its events that must be complete; or with [`LAPSES`], how many calls in which time passed it must have left.
        events: u64,
    },
    /// The event before began an operation on a stdio stream. A replay of a rebuilt program tells by it
    /// the recorded prints from added ones.
    Stream,
    /// The call right before was on standard output or error; if there is none, the event before began such an operation
    /// on a stream. Only with the environment, where it takes the place of [`Record::Stream`].
    Print(Print),
    /// So many of the events so far, or since the last tally, were on objects of this family. Mutexes are the rest:
    /// their fast path counts nothing.
    Tally {
        /// Not [`Family::Mutex`].
        family: Family,
        /// Events, at least 1.
        count: u32,
    },
    /// The next event, a lock or an indivisible instruction, follows one of another thread, which is so old that the clock does
    /// not jump. Before [`crate::layout::NEWS_SINCE`] this said what [`Record::Untold`] does, too.
    Behind {
        /// The older event's timestamp is so much below the thread's clock, or a little more; see [`told_gap`].
        gap: u64,
    },
    /// From here on, as from the thread's start, such an event of which nothing is told follows no event of another thread
    /// but one up to which this thread has followed that one already.
    Own,
    /// From here on it may follow any that is [`GAP_UNTOLD`] or more behind.
    Untold,
    /// The next event, a lock, jumps further than the event of another thread that it follows asks for.
    Older {
        /// By so much; at least 1.
        gap: u64,
    },
    /// A system call was made between the event before and the next one.
    Call {
        /// The kernel's number of it.
        number: u16,
        /// What it returned, a negative errno if it failed.
        result: i64,
        /// Bytes that it took in: those which it wrote to memory, in the order of its outputs, or what a mapped file holds.
        bytes: u32,
        /// Where they stand.
        place: Place,
    },
}

/// What a [`Record::Print`] marks. Two operations with the same mark have the same events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Print {
    /// A write to standard output, or a look at what that is.
    Output,
    /// Likewise, of standard error.
    Error,
    /// `fflush(stdout)`
    FlushOutput,
    /// `fflush(stderr)`
    FlushError,
}

impl Print {
    /// All of them, by their codes.
    pub const ALL: [Self; 4] = [Self::Output, Self::Error, Self::FlushOutput, Self::FlushError];

    /// What `relive dump` calls it.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Output => "output",
            Self::Error => "error",
            Self::FlushOutput => "flush-output",
            Self::FlushError => "flush-error",
        }
    }
}

/// Where the bytes stand that a system call took in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    /// Behind the record, at most [`CALL_BYTES_MAX`]; [`Decoder::payload`] after [`Decoder::next_record`].
    Stream,
    /// In the inputs file of the process, at this offset.
    Inputs(u64),
}

const TAG_PAIR: u8 = 0xC0;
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
const TAG_BEHIND: u8 = 0xCC;
const TAG_OWN: u8 = 0xCD;
const TAG_PRINT: u8 = 0xCE;
const TAG_OLDER: u8 = 0xCF;
const TAG_STREAM_COMPACT: u8 = 0xD0;
const TAG_BEHIND_COMPACT: u8 = 0xE0;
const STEPS_COMPACT_MAX: u64 = 15;
const EXTRA_COMPACT_MAX: u64 = 12;
const BEHIND_STEPS_COMPACT_MAX: u64 = 7;
/// What one byte tells of a gap: that it is at least so much.
const GAPS_COMPACT: [u64; 4] = [0, 4, GAP_UNTOLD, 256];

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

    fn varint(&mut self, mut v: u64) {
        while v >= 0x80 {
            self.byte(v as u8 | 0x80);
            v >>= 7;
        }
        self.byte(v as u8);
    }
}

const fn zigzag(v: i64) -> u64 {
    ((v << 1) ^ (v >> 63)) as u64
}

pub(crate) const fn unzigzag(v: u64) -> i64 {
    (v >> 1) as i64 ^ -((v & 1) as i64)
}

/// The one byte of a pair that is small in both respects, as nearly all are.
#[inline]
pub const fn compact_pair(steps: u64, extra: u64) -> Option<u8> {
    if steps <= STEPS_COMPACT_MAX && 1 <= extra && extra <= EXTRA_COMPACT_MAX {
        Some(steps as u8 | (extra as u8 - 1) << 4)
    } else {
        None
    }
}

/// What [`Record::Behind`] says of a gap, so many `steps` behind the record before. Where such locks come close to each other,
/// a small gap is rounded down, so that one byte does.
#[inline]
pub const fn told_gap(steps: u64, gap: u64) -> u64 {
    if steps > BEHIND_STEPS_COMPACT_MAX || gap >= GAPS_COMPACT[2] {
        gap
    } else {
        GAPS_COMPACT[(gap >= GAPS_COMPACT[1]) as usize]
    }
}

/// The gaps of which [`told_gap`] may have made this one.
pub fn gaps_meant(told: u64) -> RangeInclusive<u64> {
    let class = GAPS_COMPACT.windows(2).take(2).find(|class| class[0] == told);
    told..=class.map_or(told, |class| class[1] - 1)
}

/// [`Record::Behind`] for a gap as it is, if steps and gap are small, as nearly all are: its bytes, and how many of them count.
#[inline]
pub const fn short_behind(steps: u64, gap: u64) -> Option<([u8; 3], u32)> {
    let gap = told_gap(steps, gap);
    match compact_behind(steps, gap) {
        Some(byte) => Some(([byte, 0, 0], 1)),
        None if steps | gap < 0x80 => Some(([TAG_BEHIND, steps as u8, gap as u8], 3)),
        None => None,
    }
}

/// The one byte of [`Record::Behind`], if it fits one.
#[inline]
const fn compact_behind(steps: u64, gap: u64) -> Option<u8> {
    let class =
        (gap >= GAPS_COMPACT[1]) as usize + (gap >= GAPS_COMPACT[2]) as usize + (gap >= GAPS_COMPACT[3]) as usize;
    if steps <= BEHIND_STEPS_COMPACT_MAX && gap == GAPS_COMPACT[class] {
        Some(TAG_BEHIND_COMPACT | (class as u8) << 3 | steps as u8)
    } else {
        None
    }
}

/// The one byte of a record, if it fits one.
fn compact(steps: u64, record: Record) -> Option<u8> {
    match record {
        Record::Pair { extra } => compact_pair(steps, extra),
        Record::Behind { gap } => compact_behind(steps, gap),
        Record::Stream if steps <= STEPS_COMPACT_MAX => Some(TAG_STREAM_COMPACT | steps as u8),
        _ => None,
    }
}

/// Encodes `record` standing `steps` events after the record before it. The bytes of a call whose place is
/// [`Place::Stream`] are for the caller to append.
pub fn encode(steps: u64, record: Record) -> Encoded {
    let mut e = Encoded::new();
    if let Some(byte) = compact(steps, record) {
        e.byte(byte);
        return e;
    }
    let tag = match record {
        Record::Pair { .. } => TAG_PAIR,
        Record::Hash(_) => TAG_HASH,
        Record::Value(_) => TAG_VALUE,
        Record::Run { .. } => TAG_RUN,
        Record::Won { .. } => TAG_WON,
        Record::Signal { .. } => TAG_SIGNAL,
        Record::Cancelled { .. } => TAG_CANCELLED,
        Record::Wait { .. } => TAG_WAIT,
        Record::Stream => TAG_STREAM,
        Record::Tally { .. } => TAG_TALLY,
        Record::Behind { .. } => TAG_BEHIND,
        Record::Own => TAG_OWN,
        Record::Older { .. } | Record::Untold => TAG_OLDER,
        Record::Print(_) => TAG_PRINT,
        Record::Call { place: Place::Stream, .. } => TAG_CALL,
        Record::Call { .. } => TAG_CALL_INPUTS,
    };
    e.byte(tag);
    e.varint(steps);
    match record {
        Record::Pair { extra } => e.varint(extra),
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
        Record::Stream | Record::Own => {}
        Record::Print(print) => e.byte(print as u8),
        Record::Behind { gap } | Record::Older { gap } => e.varint(gap),
        Record::Untold => e.byte(0),
        Record::Tally { family, count } => {
            e.byte(family as u8);
            e.varint(count as u64);
        }
        Record::Call { number, result, bytes, place } => {
            e.varint(number as u64);
            e.varint(zigzag(result));
            e.varint(bytes as u64);
            if let Place::Inputs(offset) = place {
                e.varint(offset);
            }
        }
    }
    e
}

/// Encodes a call with its bytes in the stream, like [`encode`], in place. Returns how many bytes it takes.
#[inline]
pub fn encode_call(into: &mut [u8; RECORD_BYTES_MAX], steps: u64, number: u16, result: i64, bytes: u32) -> usize {
    into[0] = TAG_CALL;
    let mut length = 1;
    for mut value in [steps, u64::from(number), zigzag(result), u64::from(bytes)] {
        while value >= 0x80 && length < RECORD_BYTES_MAX - 1 {
            into[length] = value as u8 | 0x80;
            value >>= 7;
            length += 1;
        }
        into[length] = value as u8;
        length += 1;
    }
    length
}
