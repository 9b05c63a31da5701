//! Atomics and the futex, replaceable by loom's models (`--cfg loom`).
//!
//! The lock-free protocols of the runtime, [`crate::sync::lock`], [`crate::sync::progress`] and
//! [`crate::sync::barrier_generation`], are written against this module and nothing else, so that
//! loom can run them through every interleaving.

#[cfg(not(loom))]
mod real {
    pub use crate::linux::syscall::{futex_wait, futex_wait_private, futex_wake, futex_wake_private};
    pub use core::cell::UnsafeCell;
    pub use core::hint::spin_loop;
    pub use core::sync::atomic::{AtomicU32, AtomicU64, Ordering, compiler_fence, fence};

    /// A non-zero id that distinguishes the calling thread from all other live threads.
    #[inline(always)]
    pub fn current_thread_id() -> u64 {
        crate::abi::tls::thread_pointer() as u64
    }

    /// Yields the processor.
    pub fn yield_now() {
        crate::linux::syscall::sched_yield();
    }
}

#[cfg(loom)]
mod model {
    pub use core::sync::atomic::compiler_fence;
    pub use loom::hint::spin_loop;
    pub use loom::sync::atomic::{AtomicU32, AtomicU64, Ordering, fence};
    use loom::sync::{Condvar, Mutex};
    pub use loom::thread::yield_now;

    loom::lazy_static! {
        static ref QUEUE: (Mutex<()>, Condvar) = (Mutex::new(()), Condvar::new());
    }

    /// A non-zero id that distinguishes the calling thread from all other live threads.
    pub fn current_thread_id() -> u64 {
        use core::sync::atomic::AtomicU64;
        static THREADS: AtomicU64 = AtomicU64::new(1);
        loom::thread_local! {
            static OWN: u64 = THREADS.fetch_add(1, Ordering::Relaxed);
        }
        OWN.with(|own| *own)
    }

    /// As in the kernel, comparing and going to sleep are atomic with respect to any wake.
    pub fn futex_wait(word: &AtomicU32, expected: u32, _milliseconds: Option<u32>) -> isize {
        let held = QUEUE.0.lock().unwrap();
        if word.load(Ordering::SeqCst) == expected {
            drop(QUEUE.1.wait(held).unwrap());
        }
        0
    }

    /// The model has one process.
    pub fn futex_wait_private(word: &AtomicU32, expected: u32) {
        futex_wait(word, expected, None);
    }

    /// See [`futex_wait_private`].
    pub fn futex_wake_private(word: &AtomicU32) {
        futex_wake(word, 1);
    }

    /// All words share one queue. That causes spurious wake-ups, which a futex allows too.
    pub fn futex_wake(_word: &AtomicU32, _count: u32) {
        let _held = QUEUE.0.lock().unwrap();
        QUEUE.1.notify_all();
    }
}

#[cfg(loom)]
pub use model::*;
#[cfg(not(loom))]
pub use real::*;
