//! Deferred thread cancellation.
//!
//! A cancelled call unwinds instead of returning. Each known cancellation point increments a call count, which is
//! relative to the thread's last event, and registers its frame for an unwind callback. If the frame is unwound while
//! recording, the count is stored, and an event orders the rest of the thread after the cancellation request. In replay
//! `pthread_cancel` has no effect: the target cancels itself in the call with the recorded count.
//!
//! ```text
//! recording   requester: Cancel event, real request   target: call … unwound: Cancelled{calls}, ThreadExit event
//! replay      requester: Cancel event                 target: call with that count: ThreadExit event, cancels itself
//! ```
//!
//! The first operation on a stdio stream allocates its buffer, which causes events and system calls. If the operation
//! was cancelled after these, the number of events is stored with the count. Replay then recognises the operation on
//! entry, lets it run into the cancellation, and consumes the record at the position where it was written.
//!
//! Asynchronous cancellation acts at an arbitrary instruction and cannot be recorded.

mod eintr;
pub(crate) mod points;

use crate::real::{self, errno, set_errno};
use crate::threads::stack::load_unwinder;
use core::ffi::c_int;
use core::sync::atomic::Ordering;
use relive_order::Kind;
use relive_patch::syscalls::cancellable;
use relive_rt::environment::dispatch::passthrough;
use relive_rt::gate::record;
use relive_rt::gate::replay::{self, syscalls};
use relive_rt::state::object_clock::{Internal, internal};
use relive_rt::state::{control, log, thread};
use relive_rt::stream::unsupported;
use relive_rt::{Mode, mode, scheduler};
use relive_sys::interpose::trampoline::{FORCED, Frame};
use relive_sys::linux::constants::errno::EINTR;
use relive_sys::{detour, front, trampoline};
use relive_trace::record::Record;

/// Slot of [`Frame::scratch`] that holds a cancellation point's call count and, in the upper bits, the thread's event
/// count on entry.
const COUNT: usize = 3;
const EVENTS_BIT: u32 = 32;

/// Slot of [`Frame::scratch`] that holds the number of signals that the thread had handled before the call.
const HANDLED: usize = 2;

/// Bit position and maximum of the number of events that an operation completed before it was cancelled.
const INSIDE_BIT: u32 = 24;
const INSIDE_MAX: u64 = 200;

/// Encodes the value of a `Record::Cancelled`: the thread's call count, and the number of events inside the cancelled
/// call.
fn cancelled(calls: u32, inside: u64) -> u32 {
    match inside {
        0 => calls,
        1..=INSIDE_MAX if calls >> INSIDE_BIT == 0 => calls | (inside as u32) << INSIDE_BIT,
        _ => UNKNOWN_CALL,
    }
}

/// The call count of a cancellation that acted outside all counted cancellation points.
const UNKNOWN_CALL: u32 = u32::MAX;
/// That of one which acted while a host lookup waited.
const IN_LOOKUP: u32 = u32::MAX - 1;

/// Enters a cancellation point. Returns true in replay if the thread was cancelled here in the recording. The caller
/// must then call [`cancel_self`].
///
/// # Safety
/// `frame` must be a trampoline's frame that is left through [`leave`] or by unwinding.
#[inline]
pub(crate) unsafe fn enter(frame: *mut Frame, unwound: unsafe extern "C" fn(*mut Frame)) -> bool {
    let mode = mode();
    // SAFETY: guaranteed by the caller.
    unsafe {
        // Register the frame in every mode: when the unwinder removes it, it must be at the head of the thread's list.
        (*frame).watch(unwound);
        (*frame).scratch[HANDLED] = NOT_SEEN;
        if mode == Mode::Off {
            return false;
        }
        let Some(thread) = thread::current_if_known() else { return false };
        let count = thread.count_call();
        (*frame).scratch[COUNT] = count as usize | (thread.events() as usize) << EVENTS_BIT;
        (*frame).scratch[HANDLED] = thread.signals.delivered.get() as usize;
        if mode == Mode::Replay {
            return was_cancelled(count);
        }
        record::deliver_deferred_signals();
        false
    }
}

fn was_cancelled(count: u32) -> bool {
    replay::deliver_due();
    replay::take(|r| r == Record::Cancelled { calls: count }).is_some()
}

/// In replay, for an operation that was not cancelled on entry: whether it was cancelled after its initial events. If
/// so, the caller must call [`consume_cancel_record`] when the operation is unwound.
///
/// # Safety
/// As for [`enter`], which must have been called first.
pub(crate) unsafe fn is_cancelled_inside(frame: *mut Frame) -> bool {
    // SAFETY: guaranteed by the caller.
    let count = unsafe { (*frame).scratch[COUNT] } as u32;
    let here = |events, record| record == Record::Cancelled { calls: cancelled(count, events) };
    syscalls::follows_preparation(INSIDE_MAX, here)
}

/// Consumes the record of a cancellation inside an operation that is now being unwound.
pub(crate) fn consume_cancel_record() {
    replay::take(|record| matches!(record, Record::Cancelled { .. }));
}

/// Leaves a cancellation point that returned normally.
///
/// # Safety
/// As for [`enter`].
#[inline]
pub(crate) unsafe fn leave(frame: *mut Frame) {
    // SAFETY: guaranteed by the caller.
    unsafe { (*frame).unwatch() };
}

/// The value of the [`HANDLED`] slot when the thread is neither recorded nor replayed.
const NOT_SEEN: usize = usize::MAX;

/// Called before a wait that only a signal can end. In replay, runs the handler now if it ran before the thread's next
/// event in the recording.
pub(crate) fn wait_for_signal() {
    if mode() == Mode::Replay {
        replay::deliver_before_event();
    }
}

/// In replay, runs the handlers of the signals that a call's temporary mask blocked while an earlier handler ran. The
/// kernel delivered them when that handler returned. `waits` says that only a signal can end the call.
///
/// # Safety
/// [`enter`] must have been called with this frame.
pub(crate) unsafe fn mask_restored(frame: *mut Frame, waits: bool) {
    // SAFETY: guaranteed by the caller.
    if unsafe { !was_interrupted(frame) } {
        return;
    }
    if waits || control::has_environment() {
        replay::deliver_before_event();
    } else {
        replay::deliver_due();
    }
}

/// Whether the thread has handled a signal since [`enter`] was called with this frame.
unsafe fn was_interrupted(frame: *mut Frame) -> bool {
    // SAFETY: guaranteed by the caller.
    let before = unsafe { (*frame).scratch[HANDLED] };
    before != NOT_SEEN && thread::current_if_known().is_some_and(|t| t.signals.delivered.get() as usize != before)
}

/// Records the result of a call that a signal interrupted, because the kernel will not interrupt it in replay. `sleeps`
/// means that the call returns the remaining time instead of -1. `synthetic` means that the result was made up without
/// calling the kernel.
///
/// # Safety
/// [`enter`] must have been called with this frame, and the real call must have returned.
pub(crate) unsafe fn note_interruption(frame: *mut Frame, sleeps: bool, synthetic: bool) {
    // SAFETY: guaranteed by the caller.
    unsafe {
        // When the environment is recorded, the system call's own record holds the result.
        if mode() != Mode::Record || control::has_environment() && !synthetic || !was_interrupted(frame) {
            return;
        }
        let result = (*frame).result as c_int;
        if sleeps && result != 0 {
            record::failure(Kind::Deliver, result.min(c_int::from(i16::MAX)));
        } else if result == -1 && errno() == EINTR {
            record::failure(Kind::Deliver, -EINTR);
        }
    }
}

/// In replay, returns the recorded result of this call if a signal interrupted it in the recording.
///
/// # Safety
/// As for [`enter`], which must have been called first.
pub(crate) unsafe fn interruption(frame: *mut Frame) -> Option<usize> {
    // SAFETY: guaranteed by the caller.
    if mode() != Mode::Replay || unsafe { !was_interrupted(frame) } {
        return None;
    }
    let recorded = replay::failure_of_last(Kind::Deliver)?;
    if recorded == -EINTR {
        set_errno(EINTR);
        return Some(usize::MAX);
    }
    Some(recorded as usize)
}

/// Makes the calling thread cancel itself in replay. Returns the address of `pthread_testcancel`, which the trampoline
/// must call next.
pub(crate) fn cancel_self(pc: usize) -> usize {
    replay::enter(Kind::ThreadExit, pc);
    replay::leave(Kind::ThreadExit, &[internal(Internal::Signals)], false);
    if let Some(thread) = thread::current_if_known() {
        thread.ending.set(true);
        scheduler::cancellation_begins(thread);
    }
    // SAFETY: a thread may cancel itself. Deferred cancellation only sets a flag.
    passthrough::with_passthrough(|| unsafe { real::cancel(real::thread_self()) });
    real::at::testcancel.address()
}

/// Called when a cancellation point is being unwound. Returns true if a cancellation was recorded. The caller must then
/// record the point's own events, if any, and call [`record_cancelled`].
///
/// # Safety
/// `frame` must have been passed to [`enter`].
pub(crate) unsafe fn unwinding(frame: *mut Frame) -> bool {
    let Some(thread) = thread::current_if_known() else { return false };
    if mode() != Mode::Record {
        scheduler::cancellation_unwound(thread);
        return false;
    }
    // SAFETY: guaranteed by the caller.
    let forced = unsafe { (*frame).result } & FORCED != 0;
    // Neither an exception nor `pthread_exit` is a cancellation.
    if thread.ending.get() || !forced {
        return false;
    }
    thread.ending.set(true);
    // SAFETY: guaranteed by the caller.
    let entered = unsafe { (*frame).scratch[COUNT] };
    let inside = (thread.events() as u32).wrapping_sub((entered >> EVENTS_BIT) as u32);
    record::note_of_event(Record::Cancelled { calls: cancelled(entered as u32, inside.into()) });
    true
}

/// Records the event that orders the rest of a cancelled thread after the cancellation request.
pub(crate) fn record_cancelled() {
    record::shared(&internal(Internal::Signals).clock, Kind::ThreadExit);
}

/// Unwind callback for cancellation points that have no events of their own.
pub(crate) unsafe extern "C" fn unwound(frame: *mut Frame) {
    // SAFETY: the frame was passed to `enter`.
    if unsafe { unwinding(frame) } {
        record_cancelled();
    }
}

/// Called when a host lookup is unwound in a wait.
///
/// # Safety
/// `frame` must be the frame that is being unwound.
pub(crate) unsafe fn lookup_unwound(frame: *mut Frame) {
    let thread = thread::current();
    // SAFETY: guaranteed by the caller.
    let is_forced = unsafe { (*frame).result } & FORCED != 0;
    if mode() != Mode::Record {
        scheduler::cancellation_unwound(thread);
    } else if is_forced && !thread.ending.replace(true) {
        record::note_of_event(Record::Cancelled { calls: IN_LOOKUP });
        record_cancelled();
    }
}

/// Cancels the calling thread if the recording did so in this wait of a lookup. `enable` must enable cancellation.
pub(crate) fn replay_in_lookup(enable: fn()) {
    if mode() == Mode::Replay && was_cancelled(IN_LOOKUP) {
        let act = cancel_self(0);
        enable();
        // SAFETY: that is `pthread_testcancel`. The runtime's frames on the way own nothing, as when a system call is cancelled.
        unsafe { core::mem::transmute::<usize, unsafe extern "C" fn()>(act)() };
    }
}

/// Called when the thread's start routine is being unwound: by `pthread_exit`, or by a cancellation in a counted or an
/// uncounted point. Records and reports the last case, which cannot be replayed.
pub(crate) fn thread_unwound() {
    let Some(thread) = thread::current_if_known() else { return };
    if mode() != Mode::Record || thread.ending.get() || unsupported::has_ended() {
        return;
    }
    record::note(Record::Cancelled { calls: UNKNOWN_CALL });
    log::line(format_args!(
        "thread {} was cancelled in a call that is not recorded; a replay will not get past this point",
        thread.index.get()
    ));
}

front!(
    /// `pthread_cancel`
    pthread_cancel,
    1,
    cancel
);

unsafe extern "C" fn cancel(handle: usize, pc: usize) -> c_int {
    if mode() != Mode::Off {
        load_unwinder();
    }
    // SAFETY: the program passed a handle.
    unsafe {
        match mode() {
            Mode::Off => real::cancel(handle),
            Mode::Record => {
                if let Some(target) = thread::find(handle) {
                    let target = &(*target).cancellation;
                    target.sent.store(true, Ordering::SeqCst);
                    if target.asynchronous.load(Ordering::SeqCst) {
                        crate::unsupported::refuse("asynchronous cancellation", pc);
                    }
                }
                if control::has_environment() && !cancellable::is_supported() {
                    crate::unsupported::refuse("pthread_cancel of a glibc whose system call stub is unknown", pc);
                }
                record::shared(&internal(Internal::Signals).clock, Kind::Cancel);
                let result = passthrough::with_passthrough(|| real::cancel(handle));
                if result != 0 {
                    record::failure(Kind::Cancel, result);
                }
                result
            }
            Mode::Replay => {
                replay::enter(Kind::Cancel, pc);
                replay::leave(Kind::Cancel, &[internal(Internal::Signals)], false);
                replay::failure_of_last(Kind::Cancel).unwrap_or(0)
            }
        }
    }
}

unsafe extern "C" fn before_testcancel(frame: *mut Frame) -> usize {
    // SAFETY: `frame` is the trampoline's live frame.
    unsafe {
        if enter(frame, unwound) {
            return cancel_self((*frame).pc);
        }
    }
    real::at::testcancel.address()
}

unsafe extern "C" fn after_testcancel(frame: *mut Frame) -> usize {
    // SAFETY: `frame` is the trampoline's live frame.
    unsafe { leave(frame) };
    0
}

trampoline!(
    /// `pthread_testcancel`
    pthread_testcancel,
    before_testcancel,
    after_testcancel
);

front!(
    /// `pthread_setcanceltype`
    pthread_setcanceltype,
    2,
    set_type
);

unsafe extern "C" fn set_type(kind: c_int, old: *mut c_int, pc: usize) -> c_int {
    const PTHREAD_CANCEL_ASYNCHRONOUS: c_int = 1;
    // Enabling asynchronous cancellation is harmless. Only an actual request is unsupported, because the instruction at
    // which it acts cannot be recorded.
    if let Some(thread) = thread::current_if_known() {
        let asynchronous = kind == PTHREAD_CANCEL_ASYNCHRONOUS;
        thread.cancellation.asynchronous.store(asynchronous, Ordering::SeqCst);
        if asynchronous && thread.cancellation.sent.load(Ordering::SeqCst) {
            crate::unsupported::refuse("asynchronous cancellation", pc);
        }
    }
    // SAFETY: the arguments are passed on unchanged, under the same contract.
    unsafe { real::set_cancel_type(kind, old) }
}

unsafe extern "C" fn before_exit(_: usize, _: usize, _: usize, _: usize, _: usize, _pc: usize) -> usize {
    if let Some(thread) = thread::current_if_known() {
        thread.ending.set(true);
    }
    real::at::exit_thread.address()
}

detour!(
    /// `pthread_exit`
    pthread_exit,
    before_exit
);

unsafe extern "C" fn before_c11_exit(_: usize, _: usize, _: usize, _: usize, _: usize, _pc: usize) -> usize {
    if let Some(thread) = thread::current_if_known() {
        thread.ending.set(true);
    }
    real::at::c11_exit_thread.address()
}

detour!(
    /// `thrd_exit`
    thrd_exit,
    before_c11_exit
);
