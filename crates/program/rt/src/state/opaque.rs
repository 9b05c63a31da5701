//! Opaque execution: code of the MPI library runs as if relive were not there.
//!
//! While a thread is opaque, the runtime does not know it: [`crate::mode`] is `Off`, so every interceptor calls the
//! real function, system calls go straight to the kernel, and memory comes from a separate heap. The library's own
//! threads are opaque for their whole life.
//!
//! The state lives in the upper bits of the thread-local word of slow-path flags: the nesting depth, and the thread
//! state pointer that was taken out of its slot. A larger TLS block would move the program's thread-local variables,
//! and old traces hold their addresses.

use super::slow_path;
use super::thread::Thread;
use relive_sys::abi::tls;

const ONE_LEVEL: usize = 1 << 8;
const DEPTH: usize = 0xFF * ONE_LEVEL;
const THREAD_SHIFT: u32 = 16;

/// Whether the calling thread is opaque.
#[inline(always)]
pub fn is_on() -> bool {
    tls::get::<{ tls::THREAD }>() == 0 && tls::get::<{ tls::SLOW_PATH }>() & DEPTH != 0
}

/// The state of the calling thread, if it is an opaque thread of the program.
pub(super) fn hidden_thread() -> Option<&'static Thread> {
    let address = if is_on() { tls::get::<{ tls::SLOW_PATH }>() >> THREAD_SHIFT } else { 0 };
    // SAFETY: the word is null or was taken from the slot of this thread's state.
    unsafe { (address as *const Thread).as_ref() }
}

/// Makes the calling thread opaque until the matching [`leave`].
#[inline]
pub extern "C" fn enter() {
    hide(ONE_LEVEL);
}

/// Ends the innermost [`enter`].
#[inline]
pub extern "C" fn leave() {
    let word = tls::get::<{ tls::SLOW_PATH }>();
    if word & DEPTH > ONE_LEVEL {
        change_state(word, word - ONE_LEVEL);
    } else {
        show(word >> THREAD_SHIFT);
    }
}

/// Makes an opaque thread of the program visible again, for a callback or a signal handler. Returns what [`resume`]
/// needs; `None` if the thread is not opaque, or is one of the library's.
pub fn suspend() -> Option<usize> {
    let word = tls::get::<{ tls::SLOW_PATH }>();
    (is_on() && word >> THREAD_SHIFT != 0).then(|| {
        show(word >> THREAD_SHIFT);
        word & DEPTH
    })
}

/// Ends a [`suspend`] that returned `depth`.
pub fn resume(depth: usize) {
    hide(depth);
}

/// Changes the word from `old` to `new`, and keeps any flag that a signal handler has raised since `old` was read.
#[inline(always)]
fn change_state(old: usize, new: usize) {
    tls::flip_bits::<{ tls::SLOW_PATH }>(old ^ new);
}

#[inline(always)]
fn hide(levels: usize) {
    tls::set::<{ tls::HEADER }>(0);
    tls::set::<{ tls::THREAD_CACHE }>(0);
    let thread = tls::get::<{ tls::THREAD }>();
    let word = tls::get::<{ tls::SLOW_PATH }>();
    change_state(word, (word + levels) | thread << THREAD_SHIFT);
    tls::set::<{ tls::THREAD }>(0);
}

#[inline(always)]
fn show(thread: usize) {
    // The pointer is set twice. A signal handler must never find the thread neither known nor opaque, and a handler of
    // the library that runs in between hides the thread again.
    tls::set::<{ tls::THREAD }>(thread);
    tls::clear_bits::<{ tls::SLOW_PATH }>(!(ONE_LEVEL - 1));
    tls::set::<{ tls::THREAD }>(thread);
    slow_path::open_fast_path();
}

#[cfg(test)]
mod tests {
    use super::{enter, is_on, leave, resume, suspend};
    use crate::state::thread;
    use relive_sys::abi::tls;

    #[test]
    fn nested_opaque_sections_hide_the_thread_and_keep_its_slow_path_flags() {
        let state = thread::allocate(7, 0, 0).unwrap();
        tls::set::<{ tls::THREAD }>(state.addr());
        tls::set::<{ tls::SLOW_PATH }>(5);
        let index = || thread::current_if_known().map(|thread| thread.index.get());
        enter();
        enter();
        assert!(is_on() && index().is_none());
        let depth = suspend().unwrap();
        assert_eq!((is_on(), index(), suspend()), (false, Some(7), None));
        resume(depth);
        leave();
        assert!(is_on());
        leave();
        assert_eq!((is_on(), index(), tls::get::<{ tls::SLOW_PATH }>()), (false, Some(7), 5));
    }

    #[test]
    fn a_thread_of_the_library_stays_opaque() {
        enter();
        assert!(is_on() && suspend().is_none());
    }
}
