//! Replay of a rebuilt program that has additional print statements.
//!
//! Replay answers each system call from the trace, and an added print makes calls and events that are not in it. Replay
//! cannot tell which print is the new one: the code has moved, and the text may be the same. It does not need to,
//! because prints to the same output are interchangeable. So the recording marks operations on standard output and
//! error ([`Record::Print`]), and in the replay of a rebuilt program:
//!
//! - a print consumes the next records if they have its mark, whichever print produced them; otherwise it has no events
//!   and no records;
//! - a write echoes what the program writes now, whatever its length;
//! - marked writes that remain when the thread reaches another operation are skipped, because additional text changes
//!   when buffers are flushed.

use super::{checksum, each_buffer, echo, echo_unordered, fd_table, order, writes};
use crate::gate::replay::{self, syscalls as replayed};
use crate::state::replay_options;
use crate::state::thread::{self, Thread};
use crate::stream::writer;
use relive_sys::linux::syscall::number::{FSTAT, NEWFSTATAT};
use relive_trace::record::{OUTPUT_SEQUENCE, Print, Record};

/// The mark for calls on `descriptor`, if it is standard output or error.
#[inline]
fn mark_of(descriptor: usize) -> Option<Print> {
    match descriptor as u32 {
        1 => Some(Print::Output),
        2 => Some(Print::Error),
        _ => None,
    }
}

/// Whether this is the `fstat` that stdio makes before it allocates a stream's buffer.
fn is_fstat(number: usize) -> bool {
    matches!(number, FSTAT | NEWFSTATAT)
}

/// Marks the call that was just recorded, if it may be part of a print.
#[inline]
pub(crate) fn mark(thread: &Thread, number: usize, arguments: &[usize; 6]) {
    if let Some(print) = mark_of(arguments[0]).filter(|_| writes(number) || is_fstat(number)) {
        writer::append(thread, Record::Print(print));
    }
}

/// The mark on the calling thread's first record after `ahead` more events, and the system call's number if that record
/// is a call.
fn marked(ahead: u64) -> Option<(Print, Option<usize>)> {
    let mut records = thread::current().replay.records_after(ahead);
    match (records.next()?, records.next()) {
        (Record::Print(print), _) => Some((print, None)),
        (Record::Call { number, .. }, Some(Record::Print(print))) => Some((print, Some(number.into()))),
        _ => None,
    }
}

/// Whether the first record after `ahead` more events has this mark and is a call that `is_call` accepts.
fn is_next_call(ahead: u64, print: Print, is_call: fn(usize) -> bool) -> bool {
    replay::deliver_before_operation();
    matches!(marked(ahead), Some((found, Some(number))) if found == print && is_call(number))
}

/// Whether the calling thread's next recorded event begins a stdio operation with this mark.
pub fn is_next_operation(print: Print) -> bool {
    replay::deliver_before_operation();
    marked(1) == Some((print, None)) && !has_other_calls()
}

/// Whether calls that cannot be skipped were recorded before the thread's next event.
fn has_other_calls() -> bool {
    let is_needed = |number: u16| !writes(number.into()) && number != OUTPUT_SEQUENCE;
    let mut records = thread::current().replay.records_after(0);
    records.any(|record| {
        matches!(record, Record::Call { number, .. } if is_needed(number)) || matches!(record, Record::Run { .. })
    })
}

/// Whether the thread's next recorded call is stdio's `fstat` for the buffer of this stream.
pub fn is_next_buffer(print: Print) -> bool {
    is_next_call(0, print, is_fstat)
}

/// Whether a `write` to `descriptor` is an added print: it goes to standard output or error, and the next recorded
/// event does not begin such a write.
pub fn is_added_write(descriptor: usize) -> bool {
    mark_of(descriptor).is_some_and(|print| !is_next_call(1, print, writes) || has_other_calls())
}

/// Replays the call if it is the write of a print. Consumes no records unless `may_take` is set.
///
/// # Safety
/// The program's buffers must be readable.
pub(crate) unsafe fn write(number: usize, arguments: &[usize; 6], may_take: bool) -> Option<isize> {
    let print = mark_of(arguments[0]).filter(|_| writes(number) && replay_options::prints_may_be_added())?;
    let mut length = 0;
    // SAFETY: the caller's guarantee covers all the bytes, since the program is about to pass them to the kernel.
    unsafe {
        each_buffer(number, arguments, isize::MAX, &mut |_, bytes| length += bytes as isize);
        if !may_take || length == 0 || !is_next_call(0, print, writes) {
            echo_unordered(number, arguments, length);
            return Some(length);
        }
        let taken = replayed::take_next(marked(0)?.1?);
        // If the recording has a short write of these same bytes, the write of the remainder follows in the trace.
        let is_part = || {
            taken.result < length
                && taken.filler().word().is_some_and(|check| check == checksum::value(number, arguments, taken.result))
        };
        let result = if taken.result <= 0 || is_part() { taken.result } else { length };
        echo(number, arguments, result);
        replay::deliver_async();
        Some(result)
    }
}

/// Skips the recorded writes of prints that the thread did not make. Called when it reaches any other operation.
#[inline]
pub(crate) fn skip_unmade_prints() {
    if replay_options::prints_may_be_added() {
        skip_marked_writes();
    }
}

#[cold]
fn skip_marked_writes() {
    while let Some((print, Some(number))) = marked(0)
        && writes(number)
    {
        let descriptor = if print == Print::Output { 1 } else { 2 };
        if replayed::take_next(number).result > 0 && fd_table::echo_target(descriptor).is_some() {
            // Other threads wait for this write's sequence number.
            order::leave(order::enter());
        }
    }
}
