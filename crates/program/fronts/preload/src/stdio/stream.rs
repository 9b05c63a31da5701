//! The pair of events around an operation on one stream, and the interceptors of `flockfile`, `ftrylockfile` and
//! `funlockfile`, with which the program takes the same pair explicitly.

use super::{real, waiting};
use crate::libc_state::thread_mode;
use crate::real::Object;
use core::ffi::c_int;
use core::ops::Range;
use relive_order::Kind;
use relive_rt::gate::operation::{Action, Details, Operation, are_accesses_wanted};
use relive_rt::gate::{imposed, record, replay};
use relive_rt::state::object_clock::{self, ObjectClock};
use relive_rt::{Mode, mode};
use relive_sys::front;
use relive_trace::record::{Print, Record};

/// `FILE *`.
pub(super) type File = Object;

/// `_IO_USER_LOCK`: the program asked stdio not to lock this stream.
const USER_LOCK: u32 = 0x8000;

/// `_flags`, the first member of a `FILE`.
pub(super) fn flags(stream: File) -> u32 {
    // SAFETY: the stream is live. The bits of interest change only while no other thread uses it.
    unsafe { stream.cast::<u32>().read_volatile() }
}

/// `_fileno` of a live stream.
pub(super) fn descriptor(stream: File) -> c_int {
    const FILENO: usize = 112;
    // SAFETY: the stream is live.
    unsafe { stream.cast::<u8>().add(FILENO).cast::<c_int>().read() }
}

/// Whether stdio itself locks this stream.
pub(super) fn is_ordered(stream: File) -> bool {
    flags(stream) & USER_LOCK == 0
}

fn cell(stream: File) -> &'static ObjectClock {
    object_clock::clock_at(stream as usize)
}

/// On whose behalf a stream is locked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Locker {
    /// The program, with `flockfile`.
    Program,
    /// stdio, for one operation.
    Stdio,
}

/// The buffer of a locked stream, if race detection is on and stdio's own lock on the stream orders nothing.
///
/// That holds for output to a descriptor. The lock of an input stream does order, because it hands over data that
/// another thread has received. So does that of a stream without a descriptor, whose callbacks may rely on it.
#[inline]
fn unordered_buffer(stream: File) -> Option<Range<usize>> {
    /// The detector clears the buffer's history after each operation, which would take too long for a larger one.
    const BYTES_MAX: usize = 1 << 16;
    let is_output = are_accesses_wanted() && descriptor(stream) >= 0 && !waiting::may_read(stream);
    is_output.then(|| waiting::buffer(stream)).filter(|buffer| buffer.len() <= BYTES_MAX)
}

/// An operation on a stream's lock, which is recursive.
#[inline(always)]
fn operation(stream: File, kind: Kind, pc: usize) -> Operation<impl Fn() -> Details> {
    Operation { kind, object: stream.addr(), pc, details: || Details { is_reentrant: true, ..Details::default() } }
}

/// Completes a replayed event on a stream.
#[inline]
fn leave(kind: Kind, stream: File, has_edge: bool) {
    if has_edge { replay::leave(kind, &[cell(stream)], false) } else { replay::leave_without_edge(kind, cell(stream)) }
}

/// Locks a stream and takes the event.
#[inline]
pub(super) fn lock(stream: File, locker: Locker, pc: usize) {
    if mode() == Mode::Replay {
        operation(stream, Kind::StreamLock, pc).requested();
        replay::enter_stream(Kind::StreamLock, pc, cell(stream));
        // SAFETY: the stream is live. Only an internal libc operation, which finishes without waiting, can hold its
        // lock.
        unsafe { real::flockfile(stream) };
        operation(stream, Kind::StreamLock, pc).completed();
        leave(Kind::StreamLock, stream, locker == Locker::Program || unordered_buffer(stream).is_none());
    } else {
        imposed::wait(pc);
        // SAFETY: the stream is live.
        unsafe { real::flockfile(stream) };
        record::conditions::tracked(cell(stream), Kind::StreamLock);
    }
}

/// Whether the operation about to begin is a print added to a rebuilt program, to run without an event.
#[inline]
pub(super) fn is_added() -> bool {
    mode() == Mode::Replay && replay::is_added_operation()
}

/// Marks the lock event that was just recorded as the start of a stream operation.
#[inline]
pub(super) fn mark(print: Option<Print>) {
    if mode() == Mode::Record {
        record::note_no_signals(print.map_or(Record::Stream, Record::Print));
    }
}

/// Takes the event and unlocks a stream.
#[inline]
pub(super) fn unlock(stream: File, locker: Locker, pc: usize) {
    if mode() == Mode::Replay {
        replay::enter_stream(Kind::StreamUnlock, pc, cell(stream));
        let is_unordered = unordered_buffer(stream).map(|buffer| Action::LeavesStreamBuffer(buffer).report()).is_some();
        // SAFETY: the stream is live, and the calling thread holds its lock.
        unsafe { real::funlockfile(stream) };
        operation(stream, Kind::StreamUnlock, pc).completed();
        leave(Kind::StreamUnlock, stream, locker == Locker::Program || !is_unordered);
    } else {
        record::conditions::tracked(cell(stream), Kind::StreamUnlock);
        // SAFETY: as above.
        unsafe { real::funlockfile(stream) };
    }
}

/// Takes the event without touching the lock. Used after a close, when the stream's memory may have been reused.
pub(super) fn event(kind: Kind, stream: File, pc: usize) {
    if mode() == Mode::Replay {
        replay::enter(kind, pc);
        operation(stream, kind, pc).completed();
        replay::leave(kind, &[cell(stream)], false);
    } else {
        record::conditions::tracked(cell(stream), kind);
    }
}

front!(
    /// `flockfile`
    flockfile,
    1,
    flockfile_front
);
front!(
    /// `_IO_flockfile`
    _IO_flockfile,
    1,
    flockfile_front
);

unsafe extern "C" fn flockfile_front(stream: File, pc: usize) {
    if thread_mode() == Mode::Off {
        // SAFETY: the program passed a stream.
        return unsafe { real::flockfile(stream) };
    }
    lock(stream, Locker::Program, pc);
}

front!(
    /// `funlockfile`
    funlockfile,
    1,
    funlockfile_front
);
front!(
    /// `_IO_funlockfile`
    _IO_funlockfile,
    1,
    funlockfile_front
);

unsafe extern "C" fn funlockfile_front(stream: File, pc: usize) {
    if thread_mode() == Mode::Off {
        // SAFETY: the program passed a stream that it holds.
        return unsafe { real::funlockfile(stream) };
    }
    unlock(stream, Locker::Program, pc);
}

front!(
    /// `ftrylockfile`
    ftrylockfile,
    1,
    ftrylockfile_front
);
front!(
    /// `_IO_ftrylockfile`
    _IO_ftrylockfile,
    1,
    ftrylockfile_front
);

unsafe extern "C" fn ftrylockfile_front(stream: File, pc: usize) -> c_int {
    match thread_mode() {
        // SAFETY: the program passed a stream.
        Mode::Off => unsafe { real::ftrylockfile(stream) },
        Mode::Record => {
            let blocking = || {
                // SAFETY: as above.
                unsafe { real::flockfile(stream) };
                0
            };
            // SAFETY: as above.
            let result = imposed::acquire(Kind::StreamLock, pc, || unsafe { real::ftrylockfile(stream) }, blocking);
            if result == 0 {
                record::conditions::tracked(cell(stream), Kind::StreamLock);
            } else {
                record::failure(Kind::StreamLock, result);
            }
            result
        }
        Mode::Replay => {
            if let Some(result) = replay::failure(Kind::StreamLock) {
                return result;
            }
            lock(stream, Locker::Program, pc);
            0
        }
    }
}
