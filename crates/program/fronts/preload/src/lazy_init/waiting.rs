//! Lets other threads look up hosts while one waits for a name server, and lets a cancellation act in that wait.
//!
//! libc's resolver holds no lock in its `poll`, so the thread leaves the section for that system call. Cancellation is disabled
//! from the end of a wait to the next one, or to the end of the lookup.

use super::HOSTS;
use crate::cancel;
use crate::real::real as declare;
use core::ffi::c_int;
use relive_rt::state::thread::{self, Lookup, Poll};
use relive_sys::abi::tls;
use relive_sys::interpose::trampoline::Frame;

declare! {
    set_cancellation = c"pthread_setcancelstate", fn(state: c_int, old: *mut c_int) -> c_int;
    set_cancellation_type = c"pthread_setcanceltype", fn(kind: c_int, old: *mut c_int) -> c_int;
    test_cancellation = c"pthread_testcancel", fn();
}

const DISABLED: c_int = 1;
const DEFERRED: c_int = 0;

fn lookup() -> &'static Lookup {
    &thread::current().lookup
}

/// Called when the lookup with the innermost watched frame has entered the section.
pub(super) fn begin() {
    lookup().frame.set(tls::get::<{ tls::FRAMES }>());
    lookup().around_poll.set(Some(around_poll));
}

/// Called before a lookup leaves the section for good.
pub(super) fn end() {
    lookup().around_poll.set(None);
    restore_cancellation();
}

/// Called when a lookup is unwound. Returns whether it was outside the section.
///
/// # Safety
/// `frame` must be that of the lookup.
pub(super) unsafe fn unwound(frame: *mut Frame) -> bool {
    let was_waiting = lookup().is_waiting.take();
    if was_waiting {
        // SAFETY: guaranteed by the caller.
        unsafe { cancel::lookup_unwound(frame) };
    }
    end();
    was_waiting
}

fn disable_cancellation() {
    if lookup().cancellation.get().is_none() {
        let mut before = 0;
        // SAFETY: the pointer is valid.
        unsafe { set_cancellation(DISABLED, &raw mut before) };
        lookup().cancellation.set(Some(before));
    }
}

/// This may act on a request at once, because glibc before 2.41 makes cancellation asynchronous for a system call.
fn restore_cancellation() {
    if let Some(before) = lookup().cancellation.take() {
        let mut kind = 0;
        // SAFETY: the pointers are valid or null. If `pthread_setcancelstate` acted, a join would not get `PTHREAD_CANCELED`.
        unsafe {
            set_cancellation_type(DEFERRED, &raw mut kind);
            set_cancellation(before, core::ptr::null_mut());
            set_cancellation_type(kind, core::ptr::null_mut());
        }
    }
}

fn around_poll(moment: Poll) {
    // An NSS module that calls `poll` itself may hold a lock of its own.
    if lookup().frame.get() != tls::get::<{ tls::FRAMES }>() {
        return;
    }
    disable_cancellation();
    if moment == Poll::Begins {
        HOSTS.leave(0);
        lookup().is_waiting.set(true);
    }
    cancel::replay_in_lookup(restore_cancellation);
    if moment == Poll::Begins {
        restore_cancellation();
        // SAFETY: the program's `poll` is a cancellation point. A request that has come meanwhile sends no signal.
        unsafe { test_cancellation() };
    } else {
        lookup().is_waiting.set(false);
        HOSTS.enter(0);
    }
}
