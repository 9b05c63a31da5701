//! In replay, makes the calling thread the last of its process to exit.
//!
//! libc calls `exit` in the last thread that ends, and offers no hook that late. The closest one is the thread's last
//! call of glibc's allocator. The main thread makes no such call, so there a key's destructor re-arms itself until the
//! last round of destructors, and then waits for the other threads.

use core::sync::atomic::{AtomicU32, AtomicUsize, Ordering};
use relive_rt::environment::memory::malloc;
use relive_rt::lifecycle;
use relive_sys::abi::tls;

mod call {
    use crate::real::real;
    use core::ffi::{c_int, c_uint};

    real! {
        key_create = c"pthread_key_create", fn(key: *mut c_uint, destructor: usize) -> c_int;
        set = c"pthread_setspecific", fn(key: c_uint, value: usize) -> c_int;
    }
}

/// `PTHREAD_DESTRUCTOR_ITERATIONS`.
const ROUNDS: usize = 4;

static KEY: AtomicU32 = AtomicU32::new(0);

/// The thread pointer of the thread that waits in [`leaves_allocator`].
static LAST: AtomicUsize = AtomicUsize::new(0);

/// Makes the calling thread the last. Called at most once per process, since a process has one last thread.
pub(crate) fn arrange() {
    if malloc::is_used() {
        LAST.store(tls::thread_pointer(), Ordering::Relaxed);
    } else {
        arrange_by_key();
    }
}

/// Called when an exiting thread has given up its arena.
pub(crate) fn leaves_allocator() {
    if LAST.compare_exchange(tls::thread_pointer(), 0, Ordering::Relaxed, Ordering::Relaxed).is_ok() {
        lifecycle::wait_until_last_thread();
    }
}

/// Like [`arrange`], for a thread that will not reach [`leaves_allocator`].
pub(crate) fn arrange_by_key() {
    let mut key = 0;
    // SAFETY: `key` is a valid output pointer, and the destructor has the right signature.
    unsafe {
        if call::key_create(&raw mut key, destructor as *const () as usize) == 0 {
            KEY.store(key, Ordering::Relaxed);
            call::set(key, 1);
        }
    }
}

unsafe extern "C" fn destructor(round: usize) {
    if round < ROUNDS {
        // SAFETY: `arrange` created this key.
        unsafe { call::set(KEY.load(Ordering::Relaxed), round + 1) };
    } else {
        lifecycle::wait_until_last_thread();
    }
}
