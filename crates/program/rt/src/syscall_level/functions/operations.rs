//! Describes the entry and the return of each observed call as the operations that an interceptor would report.

use super::layout::MutexType;
use super::streams::Stream;
use super::table::{Function, Patience};
use super::{Call, STATE, State, past};
use crate::gate::observer::Interest;
use crate::gate::operation::{Action, Details, Operation, Wait, are_accesses_wanted, report_event, report_mutex};
use crate::scheduler::locks;
use crate::state::object_clock::{ObjectClock, clock_at, process_shared_clock};
use crate::state::shared_identity::identity;
use crate::state::{shared_mappings, thread};
use crate::syscall_level::task::Task;
use relive_order::Kind;
use relive_sys::linux::constants::errno::ETIMEDOUT;

const EOWNERDEAD: i32 = 130;
/// What the functions of C11 return at a timeout.
const THRD_TIMEDOUT: i32 = 4;

fn shared_key(object: u64) -> Option<u64> {
    shared_mappings::has_shared_memory().then(|| identity(object as usize)).flatten()
}

/// The clock by which the race detector knows the object at this address.
fn clock(object: u64) -> &'static ObjectClock {
    shared_key(object).map_or_else(|| clock_at(object as usize), process_shared_clock)
}

/// Gives the race detector the event that a trace of another level would have.
pub(super) fn event(kind: Kind, object: u64) {
    report_event(kind, &[clock(object)], false);
}

impl Call {
    /// Gives the race detector the events and actions of an operation on `mutex`, and on the condition variable `with`.
    fn mutex_event(&self, kind: Kind, mutex: u64, with: Option<u64>) {
        if !are_accesses_wanted() {
            return;
        }
        let (cell, mutex_type) = (clock(mutex), self.mutex_type(mutex));
        let locks = matches!(kind, Kind::Lock | Kind::Wake);
        let (me, last_locker) = (Task::current().state.tid.get(), || STATE.lock().mutexes.last_locker(mutex));
        if locks {
            STATE.lock().mutexes.note(mutex, me);
        } else if self.libc.holder(mutex, mutex_type.is_known, last_locker).is_some_and(|tid| tid != me) {
            Action::UnlocksForeignMutex(mutex as usize).report();
        }
        match with {
            Some(condition) => report_event(kind, &[cell, clock(condition)], false),
            None if mutex_type.is_robust || shared_key(mutex).is_some() => report_event(kind, &[cell], false),
            None => report_mutex(kind, cell),
        }
        if mutex_type.is_robust {
            if locks { Action::LocksRobustMutex(cell) } else { Action::UnlocksRobustMutex(cell) }.report();
        }
    }

    /// Completes an operation that is one event.
    fn take(&self, kind: Kind, object: u64, wait: Wait) {
        self.complete(kind, object, wait);
        match kind {
            _ if !are_accesses_wanted() => {}
            Kind::Lock | Kind::Unlock => self.mutex_event(kind, object, None),
            Kind::Join => {
                Action::Joined(object as u32).report();
                report_event(kind, &[], false);
            }
            _ => {
                if kind == Kind::Arrive {
                    thread::current().parties.set(self.libc.parties(object));
                }
                event(kind, object);
            }
        }
    }

    fn mutex_type(&self, mutex: u64) -> MutexType {
        self.libc.mutex_type(mutex, STATE.lock().mutexes.is_known(mutex))
    }

    fn details(&self, kind: Kind, object: u64, wait: Wait) -> Details {
        let plain = Details { shared_key: shared_key(object), wait, ..Details::default() };
        match kind {
            Kind::Lock => {
                let MutexType { is_reentrant, is_robust, .. } = self.mutex_type(object);
                Details { is_reentrant, is_robust, ..plain }
            }
            Kind::StreamLock => Details { is_reentrant: true, ..plain },
            Kind::Post | Kind::SemWait => Details { count: self.libc.semaphore_value(object), ..plain },
            Kind::Arrive => Details { count: self.libc.parties(object), ..plain },
            Kind::Join => Details { shared_key: None, ..plain },
            _ => plain,
        }
    }

    pub(super) fn request(&self, kind: Kind, object: u64, patience: Patience) {
        let wait = if patience == Patience::Forever { Wait::Forever } else { Wait::MayFail };
        let details = || self.details(kind, object, wait);
        Operation { kind, object: object as usize, pc: self.returns_to as usize, details }.requested();
    }

    fn complete(&self, kind: Kind, object: u64, wait: Wait) {
        locks::waits_no_longer();
        let details = || {
            let details = self.details(kind, object, wait);
            // Other processes may have used a shared mutex.
            let is_fresh = kind == Kind::Lock && is_first_lock(object) && details.shared_key.is_none();
            Details { is_fresh, ..details }
        };
        Operation { kind, object: object as usize, pc: self.returns_to as usize, details }.completed();
    }

    /// Ends a wait for the routine of `pthread_once`, and says whether the calling thread `runs` it from now on.
    pub(super) fn note_initialiser(&self, object: u64, runs: bool) {
        locks::waits_no_longer();
        let details = || Details { count: runs.into(), ..Details::default() };
        Operation { kind: Kind::OnceDone, object: object as usize, pc: self.returns_to as usize, details }.completed();
    }

    /// Whether the function will fail, because the calling thread does not own `mutex`.
    fn may_not_unlock(&self, mutex: u64) -> bool {
        self.libc.refuses_unlock(mutex, self.mutex_type(mutex), Task::current().state.tid.get())
    }

    /// Ends the request of an operation that has failed.
    fn give_up(&self, patience: Patience, result: Option<i32>) {
        locks::waits_no_longer();
        let deadline = match patience {
            Patience::Until(index) if matches!(result, Some(ETIMEDOUT | THRD_TIMEDOUT | -1)) => self.arguments()[index],
            _ => 0,
        };
        Action::GivesUp(deadline as usize).report();
    }
}

fn is_first_lock(mutex: u64) -> bool {
    let State { mutexes, symbols, .. } = &mut *STATE.lock();
    mutexes.lock(mutex, symbols)
}

/// Reports what `call` releases, and what it is about to wait for.
pub(super) fn enter(call: &Call) {
    let [object, second, ..] = call.arguments();
    let is_of_stream =
        matches!(call.function, Function::Acquire(Kind::StreamLock, _) | Function::Release(Kind::StreamUnlock));
    if call.function.synchronises() && !matches!(call.function, Function::Join(_)) && !is_of_stream {
        Action::UsesObject(object as usize).report();
    }
    match call.function {
        Function::HandOver(function) => function.enter(call),
        Function::Acquire(_, Patience::None) | Function::Join(Patience::None) | Function::Allocator(_) => {}
        Function::Acquire(..) | Function::BarrierWait if call.may_wait_for_past => {}
        Function::Acquire(kind, patience) => call.request(kind, object, patience),
        Function::Release(Kind::Unlock) if call.may_not_unlock(object) => {}
        Function::Release(kind) => {
            if kind == Kind::StreamUnlock && are_accesses_wanted() {
                Stream::at(object).inspect(|stream| _ = stream.leave_buffer());
            }
            if kind == Kind::RwUnlock {
                past::unlocks_either(object);
            }
            call.take(kind, object, Wait::Forever);
            // A waiter may wake spuriously and free the condition variable, so the call's own edge does not protect that.
            if matches!(kind, Kind::Signal | Kind::Broadcast) {
                Action::UsesObject(object as usize).report();
            }
        }
        Function::ConditionWait(_) if call.may_not_unlock(second) => {}
        Function::ConditionWait(patience) => {
            call.complete(Kind::Unlock, second, Wait::Forever);
            call.mutex_event(Kind::WaitRelease, second, None);
            call.request(Kind::Wake, object, patience);
        }
        Function::BarrierWait => {
            call.take(Kind::Arrive, object, Wait::Forever);
            call.request(Kind::Depart, object, Patience::Forever);
        }
        Function::Join(patience) => {
            call.joined.into_iter().for_each(|it| call.request(Kind::Join, it.into(), patience));
        }
        Function::InitialiseMutex | Function::DestroyMutex => {
            if call.function == Function::DestroyMutex
                && are_accesses_wanted()
                && call.libc.holder(object, false, || STATE.lock().mutexes.last_locker(object)).is_some()
            {
                Action::DestroysLockedMutex(object as usize).report();
            }
            STATE.lock().mutexes.forget(&(object..object.saturating_add(1)));
        }
    }
}

/// Reports what `call` has acquired. It has no `result` if a cancellation, an exception or a jump has left it.
pub(super) fn leave(call: &Call, result: Option<u64>) {
    let [object, second, ..] = call.arguments();
    let status = result.map(|result| result as i32);
    let wait = |patience| if patience == Patience::Forever { Wait::Forever } else { Wait::MayFail };
    match call.function {
        Function::HandOver(function) => function.leave(call, result),
        // `flockfile` returns nothing.
        Function::Acquire(kind, patience)
            if matches!(status, Some(0 | EOWNERDEAD))
                || status.is_some() && (kind, patience) == (Kind::StreamLock, Patience::Forever) =>
        {
            call.take(kind, object, wait(patience));
        }
        Function::Join(patience) if let (Some(0), Some(joined)) = (status, call.joined) => {
            call.take(Kind::Join, joined.into(), wait(patience));
        }
        Function::BarrierWait if call.may_wait_for_past => past::departs(),
        Function::Acquire(..) if call.may_wait_for_past => {}
        Function::Acquire(_, patience) | Function::Join(patience) if patience != Patience::None => {
            call.give_up(patience, status);
        }
        // A cancelled wait has locked its mutex too.
        Function::ConditionWait(_) if call.may_not_unlock(second) => call.give_up(Patience::Forever, status),
        Function::ConditionWait(patience) => {
            let wait = match (patience, status) {
                (Patience::Until(index), Some(ETIMEDOUT | THRD_TIMEDOUT)) => {
                    Wait::TimedOut(call.arguments()[index] as usize)
                }
                _ => Wait::Forever,
            };
            call.complete(Kind::Wake, object, wait);
            call.complete(Kind::Lock, second, Wait::Forever);
            call.mutex_event(Kind::Wake, second, Some(object));
        }
        Function::BarrierWait => call.take(Kind::Depart, object, Wait::Forever),
        Function::Allocator(function) if Interest::Operations.is_declared() && function.is_allocation() => {
            let block = result.and_then(|result| function.block(&call.arguments(), result));
            block.inspect(|block| STATE.lock().mutexes.forget(block));
        }
        _ => {}
    }
}
