//! Interceptors of the C11 `threads.h` functions.
//!
//! In glibc, `mtx_t`, `cnd_t` and `thrd_t` are the pthread types. The C11 functions call libc's internals and so bypass
//! the pthread interceptors. Each therefore has its own interceptor, which shares the pthread implementation and
//! translates the result.

use crate::mutex::{self, Mutex};
use crate::real::{self, Deadline, Object};
use crate::threads::{self, CHILD};
use crate::{condition, signals};
use core::ffi::c_int;
use relive_rt::lifecycle;
use relive_rt::state::{control, opaque};
use relive_sys::interpose::trampoline::Frame;
use relive_sys::linux::constants::errno::{EBUSY, ENOMEM, ETIMEDOUT};
use relive_sys::{front, trampoline};

const SUCCESS: c_int = 0;
const BUSY: c_int = 1;
const ERROR: c_int = 2;
const NO_MEMORY: c_int = 3;
const TIMED_OUT: c_int = 4;

/// Translates an error number into a `threads.h` result code.
fn result(error: c_int) -> c_int {
    match error {
        0 => SUCCESS,
        ENOMEM => NO_MEMORY,
        EBUSY => BUSY,
        ETIMEDOUT => TIMED_OUT,
        _ => ERROR,
    }
}

front!(
    /// `mtx_lock`
    mtx_lock,
    1,
    mtx_lock_front
);

unsafe extern "C" fn mtx_lock_front(m: *mut Mutex, pc: usize) -> c_int {
    // SAFETY: the arguments are passed on unchanged, under the same contract.
    result(unsafe { mutex::lock(m, pc) })
}

front!(
    /// `mtx_trylock`
    mtx_trylock,
    1,
    mtx_trylock_front
);

unsafe extern "C" fn mtx_trylock_front(m: *mut Mutex, pc: usize) -> c_int {
    // SAFETY: the arguments are passed on unchanged, under the same contract.
    result(unsafe { mutex::trylock(m, pc) })
}

front!(
    /// `mtx_timedlock`
    mtx_timedlock,
    2,
    mtx_timedlock_front
);

unsafe extern "C" fn mtx_timedlock_front(m: *mut Mutex, deadline: Deadline, pc: usize) -> c_int {
    // SAFETY: the arguments are passed on unchanged, under the same contract.
    result(unsafe { mutex::timedlock(m, deadline, pc) })
}

front!(
    /// `mtx_unlock`
    mtx_unlock,
    1,
    mtx_unlock_front
);

unsafe extern "C" fn mtx_unlock_front(m: *mut Mutex, pc: usize) -> c_int {
    // SAFETY: the arguments are passed on unchanged, under the same contract.
    result(unsafe { mutex::unlock(m, pc) })
}

front!(
    /// `cnd_destroy`
    cnd_destroy,
    1,
    condition::destroy
);

front!(
    /// `cnd_signal`
    cnd_signal,
    1,
    cnd_signal_front
);

unsafe extern "C" fn cnd_signal_front(condition: Object, pc: usize) -> c_int {
    // SAFETY: the arguments are passed on unchanged, under the same contract.
    result(unsafe { condition::signal(condition, pc) })
}

front!(
    /// `cnd_broadcast`
    cnd_broadcast,
    1,
    cnd_broadcast_front
);

unsafe extern "C" fn cnd_broadcast_front(condition: Object, pc: usize) -> c_int {
    // SAFETY: the arguments are passed on unchanged, under the same contract.
    result(unsafe { condition::broadcast(condition, pc) })
}

unsafe extern "C" fn before_wait(frame: *mut Frame) -> usize {
    // SAFETY: the arguments are passed on unchanged, under the same contract.
    unsafe { condition::before_wait(frame, &real::at::cond_wait, None) }
}

unsafe extern "C" fn before_timedwait(frame: *mut Frame) -> usize {
    // SAFETY: the arguments are passed on unchanged, under the same contract.
    unsafe { condition::before_wait(frame, &real::at::cond_timedwait, Some(2)) }
}

unsafe extern "C" fn after_wait(frame: *mut Frame) -> usize {
    // SAFETY: the arguments are passed on unchanged, under the same contract.
    result(unsafe { condition::after_wait(frame) } as c_int) as usize
}

trampoline!(
    /// `cnd_wait`
    runtime_stack cnd_wait, before_wait, after_wait
);
trampoline!(
    /// `cnd_timedwait`
    runtime_stack cnd_timedwait, before_timedwait, after_wait
);

unsafe extern "C" fn before_create(frame: *mut Frame) -> usize {
    if control::has_environment() || opaque::is_on() {
        // Use `pthread_create`, which accepts a stack from the runtime. Both functions create the same kind of thread,
        // and its result is an integer either way.
        //
        // SAFETY: `frame` is the trampoline's live frame.
        unsafe {
            let [handle, start, argument, ..] = (*frame).args;
            (*frame).args = [handle, 0, start, argument, 0, 0];
            return threads::before_create(frame);
        }
    }
    // SAFETY: `frame` is the trampoline's live frame.
    threads::prepare(unsafe { &mut *frame }, 1, core::ptr::null_mut(), &real::at::c11_create)
}

unsafe extern "C" fn after_create(frame: *mut Frame) -> usize {
    if control::has_environment() || opaque::is_on() {
        // SAFETY: `frame` is the trampoline's live frame.
        return result(unsafe { threads::after_create(frame) } as c_int) as usize;
    }
    // SAFETY: `frame` is the trampoline's live frame.
    let frame = unsafe { &mut *frame };
    let child = frame.scratch[CHILD] as lifecycle::Child;
    if !child.is_null() {
        signals::unblock_after_create(frame);
        let error = frame.result as c_int;
        // SAFETY: a successful `thrd_create` has stored the handle there.
        let handle = if error == SUCCESS { unsafe { *(frame.args[0] as *const usize) } } else { 0 };
        // SAFETY: the child's thread state was created by `before_create`.
        unsafe { lifecycle::after_create(child, handle, false, error, frame.pc) };
    }
    frame.result
}

trampoline!(
    /// `thrd_create`
    runtime_stack thrd_create, before_create, after_create
);

unsafe extern "C" fn before_join(frame: *mut Frame) -> usize {
    // SAFETY: the arguments are passed on unchanged, under the same contract.
    unsafe { threads::before_any_join(frame, &real::at::c11_join, &real::at::c11_join) }
}

trampoline!(
    /// `thrd_join`
    runtime_stack thrd_join, before_join, threads::after_any_join
);

front!(
    /// `thrd_detach`
    thrd_detach,
    1,
    thrd_detach_front
);

unsafe extern "C" fn thrd_detach_front(handle: usize, pc: usize) -> c_int {
    // SAFETY: the arguments are passed on unchanged, under the same contract.
    result(unsafe { threads::detach(handle, pc) })
}
