//! Locks and unlocks an uncontended default mutex as glibc does, without calling glibc.
//!
//! The call into libc costs as much as recording the event, and two code cache lookups in a translated replay. The
//! layout of a default mutex is fixed by its static initialiser and by programs that share it across glibc versions: a
//! futex word (0 free, 1 held, 2 contended), the owner and a user count. All other cases are left to libc.
//!
//! This is the only place where relive writes glibc's mutex fields.

use super::Mutex;
use core::ffi::c_int;
use core::sync::atomic::{AtomicI32, Ordering};
use relive_rt::state::thread;
use relive_sys::image::real_symbol::is_single_threaded;

/// Locks the mutex if it is of the default kind and free.
///
/// # Safety
/// `m` must point to a mutex, and the calling thread must have a thread state.
#[inline(always)]
pub(super) unsafe fn try_take(m: *mut Mutex) -> bool {
    // SAFETY: guaranteed by the caller.
    unsafe { (*m).kind == 0 && try_take_as_default(m) }
}

/// Locks the mutex if it is free, whatever its kind is.
///
/// # Safety
/// As for [`try_take`].
#[inline(always)]
pub(super) unsafe fn try_take_as_default(m: *mut Mutex) -> bool {
    // SAFETY: guaranteed by the caller. The other fields belong to the thread that changed the futex word.
    unsafe {
        let taken = exchange(m, 0, 1);
        if taken {
            ((*m).owner, (*m).users) = (thread::current().libc_tid.get() as c_int, (*m).users.wrapping_add(1));
        }
        taken
    }
}

/// Unlocks the mutex if it is of the default kind and has no waiters.
///
/// # Safety
/// `m` must point to a mutex that the program asked to unlock.
#[inline(always)]
pub(super) unsafe fn try_free(m: *mut Mutex) -> bool {
    // SAFETY: guaranteed by the caller. Nothing is accessed once the futex word says that the mutex is free.
    unsafe {
        if (*m).kind != 0 {
            return false;
        }
        let users = (*m).users;
        ((*m).owner, (*m).users) = (0, users.wrapping_sub(1));
        let freed = exchange(m, 1, 0);
        if !freed {
            (*m).users = users;
        }
        freed
    }
}

/// Sets the futex word to `to` if it is `from`.
#[inline(always)]
unsafe fn exchange(m: *mut Mutex, from: c_int, to: c_int) -> bool {
    // SAFETY: this is an aligned field of a live mutex.
    let word = unsafe { AtomicI32::from_ptr(&raw mut (*m).lock) };
    if is_single_threaded() && word.load(Ordering::Relaxed) == from {
        word.store(to, Ordering::Relaxed);
        return true;
    }
    word.compare_exchange(from, to, Ordering::AcqRel, Ordering::Relaxed).is_ok()
}
