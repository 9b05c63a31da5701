//! Interceptors of pthread spin locks. They work like those of mutexes, but the clock is in the table, because a spin
//! lock is a single word.

use crate::real::{self, Object};
use crate::sharing;
use core::ffi::c_int;
use relive_order::Kind;
use relive_rt::gate::operation::{Details, Operation, Wait};
use relive_rt::gate::{self, imposed, record, replay};
use relive_rt::state::thread;
use relive_rt::{Mode, mode};
use relive_sys::front;
use relive_sys::linux::syscall;

/// A spin lock has no process-shared flag, so any may be shared.
#[inline(always)]
fn operation(lock: Object, kind: Kind, wait: Wait, pc: usize) -> Operation<impl Fn() -> Details> {
    Operation { kind, object: lock.addr(), pc, details: move || sharing::details(lock.addr(), true, wait) }
}

fn acquire(lock: Object, wait: Wait, pc: usize, attempt: unsafe fn(Object) -> c_int) -> c_int {
    match mode() {
        // SAFETY: the program passed a spin lock.
        Mode::Off => unsafe { attempt(lock) },
        Mode::Record => {
            // SAFETY: the program passed a spin lock.
            let result = unsafe { imposed::acquire(Kind::SpinLock, pc, || attempt(lock), || real::spin_lock(lock)) };
            if result == 0 {
                record::shared(&sharing::cell_by_mapping(lock as usize).clock, Kind::SpinLock);
            } else {
                record::failure(Kind::SpinLock, result);
            }
            result
        }
        Mode::Replay => {
            if let Some(error) = replay::failure(Kind::SpinLock) {
                return error;
            }
            let operation = operation(lock, Kind::SpinLock, wait, pc);
            operation.requested();
            replay::enter(Kind::SpinLock, pc);
            // SAFETY: the program passed a spin lock.
            if unsafe { real::spin_trylock(lock) } != 0 {
                replay::busy(Kind::SpinLock, pc, lock as usize);
            }
            operation.completed();
            replay::leave(Kind::SpinLock, &[sharing::cell_by_mapping(lock as usize)], false);
            0
        }
    }
}

front!(
    /// `pthread_spin_lock`
    pthread_spin_lock,
    1,
    spin_lock
);

unsafe extern "C" fn spin_lock(lock: Object, pc: usize) -> c_int {
    let is_serial = mode() == Mode::Record && thread::current_if_known().is_some_and(|thread| thread.serial.is_on());
    acquire(lock, Wait::Forever, pc, if is_serial { lock_yielding } else { real::spin_lock })
}

/// Takes the lock at the serial level, which cannot preempt a thread that spins inside an interceptor.
unsafe fn lock_yielding(lock: Object) -> c_int {
    // SAFETY: the program passed a spin lock.
    while unsafe { real::spin_trylock(lock) } != 0 {
        // The thread makes no tick here, at which a handler would run.
        record::deliver_deferred_signals();
        syscall::sched_yield();
    }
    0
}

front!(
    /// `pthread_spin_trylock`
    pthread_spin_trylock,
    1,
    spin_trylock
);

unsafe extern "C" fn spin_trylock(lock: Object, pc: usize) -> c_int {
    acquire(lock, Wait::MayFail, pc, real::spin_trylock)
}

front!(
    /// `pthread_spin_unlock`
    pthread_spin_unlock,
    1,
    spin_unlock
);

unsafe extern "C" fn spin_unlock(lock: Object, pc: usize) -> c_int {
    let unlock = || {
        operation(lock, Kind::SpinUnlock, Wait::Forever, pc).completed();
        // SAFETY: the program passed a spin lock.
        unsafe { real::spin_unlock(lock) }
    };
    gate::event(Kind::SpinUnlock, pc, || sharing::cell_by_mapping(lock as usize), unlock)
}
