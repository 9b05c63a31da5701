//! Interceptors of condition variables.
//!
//! A wait takes two events: one before the mutex is released, and one after the thread has woken and holds it again.
//! The second involves both the mutex and the condition variable. It follows the `pthread_cond_signal` that caused it,
//! because a signal's event precedes its effect. In replay no thread sleeps in the condition variable, and the turn of
//! the second event serves as the wake-up. So recording adds no spurious wake-ups, and replay returns from a wait only
//! where the recording did.

use crate::mutex::{self, Mutex};
use crate::real::{self, Object};
use crate::{cancel, layout, newer, sharing};
use core::ffi::c_int;
use relive_order::Kind;
use relive_rt::gate::operation::{Action, Details, Operation, Wait};
use relive_rt::gate::{imposed, record, replay};
use relive_rt::state::object_clock::ObjectClock;
use relive_rt::{Mode, mode, scheduler};
use relive_sys::interpose::trampoline::Frame;
use relive_sys::linux::constants::errno::ETIMEDOUT;
use relive_sys::{front, trampoline};

/// The offset of `__wrefs` in a `pthread_cond_t` that the recorder of format 14 assumed for every glibc.
const ASSUMED_WREFS: usize = 36;

/// Slot of [`Frame::scratch`]: nonzero if the wait will fail and takes no event.
const FAILS: usize = 1;

fn is_shared(condition: Object) -> bool {
    let offset = if newer::is_supported_by_trace() { layout::condition_flags() } else { ASSUMED_WREFS };
    // SAFETY: the program passed a condition variable of 48 bytes. Bit 0 of this word says that it is process-shared.
    unsafe { condition.cast::<u8>().add(offset).cast::<u32>().read_volatile() & 1 != 0 }
}

fn cell(condition: Object) -> &'static ObjectClock {
    sharing::cell(condition as usize, is_shared(condition))
}

/// An operation on `condition`.
#[inline(always)]
fn operation(condition: Object, kind: Kind, wait: Wait, pc: usize) -> Operation<impl Fn() -> Details> {
    Operation {
        kind,
        object: condition.addr(),
        pc,
        details: move || sharing::details(condition.addr(), is_shared(condition), wait),
    }
}

/// Runs before every kind of wait. The first two arguments are the condition variable and the mutex. `deadline` is the
/// position of that argument, if the wait has one.
pub(crate) unsafe fn before_wait(frame: *mut Frame, real: &real::Real, deadline: Option<usize>) -> usize {
    // SAFETY: `frame` is the trampoline's live frame, and its arguments are objects that the program passed.
    unsafe {
        let (condition, m) = ((*frame).args[0] as Object, (*frame).args[1] as *mut Mutex);
        (*frame).scratch[FAILS] = usize::from(mode() != Mode::Off && !Mutex::may_unlock(m));
        if (*frame).scratch[FAILS] != 0 {
            // The mutex checks its owner, which is not this thread. The wait fails at once, and does so in replay too.
            return real.address();
        }
        match mode() {
            Mode::Off => {
                cancel::enter(frame, unwound);
                real.address()
            }
            Mode::Record => {
                mutex::record_release(m, Kind::WaitRelease);
                cancel::enter(frame, unwound);
                if scheduler::wakes_spuriously() {
                    (*frame).result = 0;
                    return 0;
                }
                let Some(result) = imposed::result() else { return real.address() };
                // When an order trace guides the recording, the wait ends as in replay, at the turn of its second
                // event.
                real::mutex_unlock(m.cast());
                imposed::wait((*frame).pc);
                real::mutex_lock(m.cast());
                (*frame).result = result as u32 as usize;
                0
            }
            Mode::Replay => {
                let pc = (*frame).pc;
                mutex::release(m, Kind::WaitRelease, pc, || real::mutex_unlock(m.cast()));
                operation(condition, Kind::Wake, deadline.map_or(Wait::Forever, |_| Wait::MayFail), pc).requested();
                let cancelled = cancel::enter(frame, unwound);
                if Mutex::has_exact_clock(m) {
                    replay::enter_waking(pc, Mutex::cell(m));
                } else {
                    replay::enter(Kind::Wake, pc);
                }
                let result = replay::value().map_or(0, |v| v as c_int);
                let expired = deadline.filter(|_| result == ETIMEDOUT).map(|at| (*frame).args[at]);
                operation(condition, Kind::Wake, expired.map_or(Wait::Forever, Wait::TimedOut), pc).completed();
                mutex::replay_retake(m, Kind::Wake, result, pc);
                replay::leave(Kind::Wake, &[Mutex::cell(m), cell(condition)], false);
                (*frame).result = result as u32 as usize;
                if cancelled { cancel::cancel_self(pc) } else { 0 }
            }
        }
    }
}

pub(crate) unsafe extern "C" fn after_wait(frame: *mut Frame) -> usize {
    // SAFETY: `frame` is the trampoline's live frame, and its arguments are objects that the program passed.
    unsafe {
        cancel::leave(frame);
        let result = (*frame).result as c_int;
        if mode() == Mode::Record && (*frame).scratch[FAILS] == 0 {
            let m = (*frame).args[1] as *mut Mutex;
            if result == mutex::EOWNERDEAD {
                mutex::join_dead_owner(m);
            }
            if result != 0 {
                record::result(result as i64);
            }
            mutex::record_wake(m, cell((*frame).args[0] as Object));
        }
        (*frame).result
    }
}

/// Unwind callback of a cancelled wait. libc has reacquired the mutex by now.
pub(crate) unsafe extern "C" fn unwound(frame: *mut Frame) {
    // SAFETY: the frame was passed to `before_wait`, and its arguments are objects that the program passed.
    unsafe {
        if cancel::unwinding(frame) {
            mutex::record_wake((*frame).args[1] as *mut Mutex, cell((*frame).args[0] as Object));
            cancel::record_cancelled();
        }
    }
}

unsafe extern "C" fn before_plain(frame: *mut Frame) -> usize {
    // SAFETY: the arguments are passed on unchanged, under the same contract.
    unsafe { before_wait(frame, &real::at::cond_wait, None) }
}

unsafe extern "C" fn before_timed(frame: *mut Frame) -> usize {
    // SAFETY: the arguments are passed on unchanged, under the same contract.
    unsafe { before_wait(frame, &real::at::cond_timedwait, Some(2)) }
}

unsafe extern "C" fn before_clock(frame: *mut Frame) -> usize {
    // SAFETY: the arguments are passed on unchanged, under the same contract.
    unsafe { before_wait(frame, &real::at::cond_clockwait, Some(3)) }
}

trampoline!(
    /// `pthread_cond_wait`
    runtime_stack pthread_cond_wait, before_plain, after_wait
);
trampoline!(
    /// `pthread_cond_timedwait`
    runtime_stack pthread_cond_timedwait, before_timed, after_wait
);
trampoline!(
    /// `pthread_cond_clockwait`
    runtime_stack pthread_cond_clockwait, before_clock, after_wait
);

/// Takes the event of a signal or broadcast, before its effect. In replay the real call has no effect, because no
/// thread sleeps in the condition variable.
fn notify(condition: Object, kind: Kind, pc: usize) {
    match mode() {
        Mode::Off => {}
        Mode::Record => record::conditions::tracked(cell(condition), kind),
        Mode::Replay => {
            // A waiter that the event wakes may destroy the condition variable.
            let cell = cell(condition);
            replay::enter_notifying(kind, pc, cell);
            operation(condition, kind, Wait::Forever, pc).completed();
            replay::leave(kind, &[cell], false);
        }
    }
    // A waiter may wake spuriously and free the condition variable, so the call's own edge does not protect that.
    Action::UsesObject(condition.addr()).report();
}

front!(
    /// `pthread_cond_signal`
    pthread_cond_signal,
    1,
    signal
);

pub(crate) unsafe extern "C" fn signal(condition: Object, pc: usize) -> c_int {
    notify(condition, Kind::Signal, pc);
    // SAFETY: the program passed a condition variable.
    unsafe { real::cond_signal(condition) }
}

front!(
    /// `pthread_cond_broadcast`
    pthread_cond_broadcast,
    1,
    broadcast
);

pub(crate) unsafe extern "C" fn broadcast(condition: Object, pc: usize) -> c_int {
    notify(condition, Kind::Broadcast, pc);
    // SAFETY: the program passed a condition variable.
    unsafe { real::cond_broadcast(condition) }
}

front!(
    /// `pthread_cond_destroy`
    pthread_cond_destroy,
    1,
    destroy
);

/// The call waits for woken threads to leave the condition variable, but only in a recording. Inside an interceptor the
/// serial level does not count that code.
pub(crate) unsafe extern "C" fn destroy(condition: Object, _pc: usize) -> c_int {
    // SAFETY: the program passed a condition variable.
    unsafe { real::cond_destroy(condition) }
}
