//! The MPI log of the calling thread ([`relive_trace::mpi`]). A recording writes it, and a replay follows it.
//!
//! Both keep the same counters and hashes, and check them at the same calls: at each of the first [`FIRST_CHECKS`],
//! then whenever the number of calls has grown by a quarter or [`WILDCARDS_PER_CHECK`] wildcards were posted, and at
//! the end. So checks add a logarithmic number of bytes to a deterministic run, and every difference is noticed.

mod reader;
mod writer;

use super::{divergence, per_thread, role, turn_slot};
use core::cell::Cell;
use core::fmt::Display;
use core::sync::atomic::Ordering;
use reader::Reader;
use relive_rt::state::thread;
use relive_trace::mpi::entry::{Decoder, Entry};
use relive_trace::mpi::{Counter, Envelope, Head, Signature, mix};
use writer::Writer;

/// The bits of a data checksum that cover messages of plain bytes. These may hold the padding of structs, which differs
/// between runs, so a replay only warns if they differ. The other bits cover all other data, and all lengths.
const UNTYPED: u32 = 0xFFFF;
const FIRST_CHECKS: u64 = 32;
const WILDCARDS_PER_CHECK: u64 = 256;

#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "there is one for each thread, and it is on the heap")]
enum Direction {
    Write(Writer),
    Follow(Reader),
}

/// The log of one thread.
#[derive(Debug)]
pub(super) struct Log {
    head: Cell<Head>,
    /// The hashes of the data received so far, which enter the head when a call returns: see [`UNTYPED`].
    data_hash: Cell<u32>,
    untyped_hash: Cell<u32>,
    /// The number of the call that was checked last, and the number of wildcards by then.
    checked: Cell<(u64, u64)>,
    /// Non-blocking receives that were posted.
    receives: Cell<u64>,
    direction: Direction,
}

/// A call that was entered.
#[derive(Clone, Copy, Debug)]
pub(super) struct Begun {
    /// If the call is checked: the number of the call that was checked before it.
    checked_after: Option<u64>,
}

#[inline]
fn log() -> &'static Log {
    per_thread().log.get_or_init(open)
}

#[cold]
fn open() -> Log {
    let index = thread::current().index.get();
    let direction =
        if role().follows() { Direction::Follow(Reader::open(index)) } else { Direction::Write(Writer::open(index)) };
    Log {
        head: Cell::new(Head::default()),
        data_hash: Cell::new(0),
        untyped_hash: Cell::new(0),
        checked: Cell::new((0, 0)),
        receives: Cell::new(0),
        direction,
    }
}

/// Counts a call that is entered. A replay does not return if the call differs, or if the recording ends before it.
#[inline(always)]
pub(super) fn begin(call: Signature, pc: usize) -> Begun {
    let log = log();
    let Counter { calls: before, hash, .. } = log.head.get().started;
    let (calls, hash) = (before + 1, call.mix_into(hash ^ log.head.get().tests_failed as u32));
    // Kept in registers: a wide load of fields that were just stored one by one stalls the processor.
    let started = Counter { calls, hash, function: call.function };
    log.head.update(|head| Head { started, ..head });
    let (last, wildcards) = log.checked.get();
    let is_due =
        calls <= FIRST_CHECKS || calls > last + last / 4 || log.head.get().wildcards >= wildcards + WILDCARDS_PER_CHECK;
    if is_due {
        log.checked.set((calls, log.head.get().wildcards));
    }
    match &log.direction {
        Direction::Write(writer) => {
            // The check comes first, so that a call which was entered always has it.
            if is_due {
                writer.append(&Entry::Call(call, hash));
            }
            writer.started(started);
        }
        Direction::Follow(reader) => reader.check_call(&log.head.get(), call, is_due, last, pc),
    }
    Begun { checked_after: is_due.then_some(last) }
}

/// Counts a call that returns. In a replay, returns whether it was the thread's last; does not return if the data
/// differs, or if the call never returned in the recording.
#[inline]
pub(super) fn finish(begun: Begun, function: u32, pc: usize) -> bool {
    let log = log();
    let hash = log.data_hash.get() & !UNTYPED | log.untyped_hash.get() & UNTYPED;
    let finished = Counter { calls: log.head.get().finished.calls + 1, hash, function };
    log.head.update(|head| Head { finished, ..head });
    match &log.direction {
        Direction::Write(writer) => {
            if begun.checked_after.is_some() {
                writer.append(&Entry::Data(hash));
            }
            writer.finished(finished);
            false
        }
        Direction::Follow(reader) => reader.check_data(&log.head.get(), begun.checked_after, log.checked.get().0, pc),
    }
}

/// Adds a word of received data to the checksum.
#[inline]
pub(super) fn add_data(words: impl Iterator<Item = u64>) {
    let log = log();
    log.data_hash.set(words.fold(log.data_hash.get(), mix));
}

/// Like [`add_data`], for a message of plain bytes.
#[inline]
pub(super) fn add_untyped_data(words: impl Iterator<Item = u64>) {
    let log = log();
    log.untyped_hash.set(words.fold(log.untyped_hash.get(), mix));
}

/// The number of the next wildcard post.
pub(super) fn wildcards() -> u64 {
    log().head.get().wildcards
}

/// Numbers a wildcard post. In a replay, also returns the message that it matched, if the recording knows.
#[inline]
pub(super) fn next_wildcard() -> (u64, Option<Envelope>) {
    let log = log();
    let number = log.head.get().wildcards;
    log.head.update(|head| Head { wildcards: head.wildcards + 1, ..head });
    match &log.direction {
        Direction::Write(writer) => {
            writer.update(|head| head.wildcards = number + 1);
            (number, None)
        }
        Direction::Follow(reader) => (number, reader.receives.borrow_mut().matched(number)),
    }
}

/// Numbers a non-blocking receive. In a replay, also returns whether it was cancelled.
#[inline]
pub(super) fn next_receive() -> (u64, bool) {
    let log = log();
    let number = log.receives.get();
    log.receives.set(log.receives.get() + 1);
    (
        number,
        if let Direction::Follow(reader) = &log.direction {
            reader.receives.borrow_mut().was_cancelled(number)
        } else {
            false
        },
    )
}

/// Appends an entry in a recording; does nothing in a replay.
#[inline]
pub(super) fn append(entry: &Entry<'_>) {
    if let Direction::Write(writer) = &log().direction {
        writer.append(entry);
    }
}

/// In a replay, takes the next entry that belongs to `what` the program does now, if `wanted` accepts it. Returns
/// `None` if the recording ends inside the present call.
pub(super) fn take<T>(what: &dyn Display, pc: usize, wanted: impl FnOnce(Entry<'static>) -> Option<T>) -> Option<T> {
    let log = log();
    let Direction::Follow(reader) = &log.direction else { return None };
    if let Some(slot) = turn_slot() {
        slot.calls.store(slot.calls.load(Ordering::Relaxed) + 1, Ordering::Relaxed);
    }
    match reader.next_in_order() {
        Some(entry) => Some(wanted(entry).unwrap_or_else(|| divergence::other_entry(what, &entry, pc))),
        None if reader.is_in_last_call(&log.head.get()) => None,
        None => reader.past_the_end(what, pc),
    }
}

/// In a replay, takes the next entry if it is a value of the time stamp counter.
pub(super) fn take_cycles() -> Option<i64> {
    let Direction::Follow(reader) = &log().direction else { return None };
    reader.next_cycles()
}

/// In a recording, appends an [`Entry::LastPosition`] and returns where its value is. That may be unaligned.
pub(super) fn append_last_position() -> Option<*mut u64> {
    let Direction::Write(writer) = &log().direction else { return None };
    writer.append(&Entry::LastPosition(0));
    writer.last_word()
}

/// In a replay, all entries of the log.
pub(super) fn entries() -> Decoder<'static> {
    Decoder::new(if let Direction::Follow(reader) = &log().direction { reader.recorded.entries } else { &[] })
}

/// In a replay, whether the next test failed in the recording.
#[inline]
pub(super) fn next_test_fails() -> bool {
    let log = log();
    matches!(&log.direction, Direction::Follow(reader) if reader.has_failure(&log.head.get()))
}

/// Counts a test of `function` that failed.
#[inline]
pub(super) fn test_failed(function: u32) {
    let log = log();
    let count = log.head.get().tests_failed + 1;
    log.head.update(|head| Head { tests_failed: count, ..head });
    match &log.direction {
        Direction::Write(writer) => writer.update(|head| (head.tests_failed, head.polling) = (count, function.into())),
        Direction::Follow(reader) => reader.take_failure(&log.head.get()),
    }
}

/// Counts a test that succeeded, which ends a run of failures.
#[inline]
pub(super) fn test_passed() {
    let log = log();
    if let Direction::Write(writer) = &log.direction {
        writer.close_run(&log.head.get());
    }
    log.head.update(|head| Head { tests_passed: head.tests_passed + 1, ..head });
}

/// In a replay, whether the thread has entered all its recorded calls.
pub(super) fn is_at_end() -> bool {
    let log = log();
    matches!(&log.direction, Direction::Follow(reader) if log.head.get().started.calls >= reader.recorded.head.started.calls)
}

/// In a replay, reports `call` as a divergence if the thread ended by itself in the recording.
pub(super) fn check_not_complete(call: Signature, pc: usize) {
    if let Direction::Follow(reader) = &log().direction {
        reader.check_not_complete(&divergence::Described(call), pc);
    }
}

/// Notes in a recording that the library asks the launcher to end the job.
pub(super) fn note_end_of_job(time_ms: u64) {
    if let Direction::Write(writer) = &log().direction {
        writer.update(|head| head.polling = Head::ENDS_JOB | time_ms);
    }
}

/// Writes nothing more to the calling thread's log.
pub(super) fn stop() {
    if let Direction::Write(writer) = &log().direction {
        writer.stop();
    }
}
