//! Describes the entry and the return of each observed call as the operations that an interceptor would report.

use super::layout::MutexType;
use super::table::{Function, Patience};
use super::{Call, STATE, State};
use crate::gate::observer::Interest;
use crate::gate::operation::{Action, Details, Operation, Wait};
use crate::scheduler::locks;
use crate::state::shared_identity::identity;
use crate::state::shared_mappings;
use crate::syscall_level::task::Task;
use relive_order::Kind;
use relive_sys::linux::constants::errno::ETIMEDOUT;

const EOWNERDEAD: i32 = 130;
/// What the functions of C11 return at a timeout.
const THRD_TIMEDOUT: i32 = 4;

impl Call {
    fn mutex_type(&self, mutex: u64) -> MutexType {
        self.libc.mutex_type(mutex, STATE.lock().mutexes.is_known(mutex))
    }

    fn details(&self, kind: Kind, object: u64, wait: Wait) -> Details {
        let shared_key = shared_mappings::has_shared_memory().then(|| identity(object as usize)).flatten();
        let plain = Details { shared_key, wait, ..Details::default() };
        match kind {
            Kind::Lock => {
                let MutexType { is_reentrant, is_robust } = self.mutex_type(object);
                Details { is_reentrant, is_robust, ..plain }
            }
            Kind::StreamLock => Details { is_reentrant: true, ..plain },
            Kind::Post | Kind::SemWait => Details { count: self.libc.semaphore_value(object), ..plain },
            Kind::Arrive => Details { count: self.libc.parties(object), ..plain },
            Kind::Join => Details { shared_key: None, ..plain },
            _ => plain,
        }
    }

    fn request(&self, kind: Kind, object: u64, patience: Patience) {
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
    match call.function {
        Function::Acquire(_, Patience::None) | Function::Join(Patience::None) | Function::Allocator(_) => {}
        Function::Acquire(..) | Function::BarrierWait if call.may_wait_for_past => {}
        Function::Acquire(kind, patience) => call.request(kind, object, patience),
        Function::Release(Kind::Unlock) if call.may_not_unlock(object) => {}
        Function::Release(kind) => call.complete(kind, object, Wait::Forever),
        Function::ConditionWait(_) if call.may_not_unlock(second) => {}
        Function::ConditionWait(patience) => {
            call.complete(Kind::Unlock, second, Wait::Forever);
            call.request(Kind::Wake, object, patience);
        }
        Function::BarrierWait => {
            call.complete(Kind::Arrive, object, Wait::Forever);
            call.request(Kind::Depart, object, Patience::Forever);
        }
        Function::Join(patience) => {
            call.joined.into_iter().for_each(|it| call.request(Kind::Join, it.into(), patience))
        }
        Function::ResetMutex => STATE.lock().mutexes.forget(&(object..object.saturating_add(1))),
    }
}

/// Reports what `call` has acquired. It has no `result` if a cancellation, an exception or a jump has left it.
pub(super) fn leave(call: &Call, result: Option<u64>) {
    let [object, second, ..] = call.arguments();
    let status = result.map(|result| result as i32);
    let wait = |patience| if patience == Patience::Forever { Wait::Forever } else { Wait::MayFail };
    match call.function {
        // `flockfile` returns nothing.
        Function::Acquire(kind, patience)
            if matches!(status, Some(0 | EOWNERDEAD))
                || status.is_some() && (kind, patience) == (Kind::StreamLock, Patience::Forever) =>
        {
            call.complete(kind, object, wait(patience));
        }
        Function::Join(patience) if let (Some(0), Some(joined)) = (status, call.joined) => {
            call.complete(Kind::Join, joined.into(), wait(patience));
        }
        Function::Acquire(..) | Function::BarrierWait if call.may_wait_for_past => {}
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
        }
        Function::BarrierWait => call.complete(Kind::Depart, object, Wait::Forever),
        Function::Allocator(function) if Interest::Operations.is_declared() && function.is_allocation() => {
            let block = result.and_then(|result| function.block(&call.arguments(), result));
            block.inspect(|block| STATE.lock().mutexes.forget(block));
        }
        _ => {}
    }
}
