//! The spin lock that is held across one patched atomic instruction.
//!
//! The stub releases it with a few instructions that leave the flags unchanged. They cannot wake a sleeper, so waiters
//! spin and yield instead of sleeping on a futex.

use core::cell::UnsafeCell;
use relive_sys::linux::{procfs, syscall};
use relive_sys::sync::primitive::{AtomicU32, Ordering};

const FREE: u32 = 0;
const TAKEN: u32 = 1;

/// A spin lock and the value it guards, in a cache line of their own.
#[derive(Debug)]
#[repr(C, align(64))]
pub struct AtomicInsnLock<T> {
    /// Comes first, so that the address of the struct is the address of the lock word.
    state: AtomicU32,
    value: UnsafeCell<T>,
}

// SAFETY: only the lock's holder accesses the value.
unsafe impl<T: Send> Sync for AtomicInsnLock<T> {}

impl<T> AtomicInsnLock<T> {
    /// The offset of the value. The lock word, which is 0 when the lock is free, precedes it.
    pub const VALUE_OFFSET: usize = core::mem::offset_of!(Self, value);

    /// Creates an unlocked lock.
    pub const fn new(value: T) -> Self {
        Self { state: AtomicU32::new(FREE), value: UnsafeCell::new(value) }
    }

    /// Acquires the lock and returns a pointer to the value. The wait lasts one instruction, or until a preempted
    /// holder runs again.
    ///
    /// A waiter pauses between its attempts, so that the holder gets several operations done while it has the cache line.
    pub fn take(&self) -> *mut T {
        const PAUSES_PER_ATTEMPT: u32 = 32;
        const ATTEMPTS_PER_YIELD: u32 = 16;
        let mut attempts = 0u32;
        while self.is_taken() || self.try_take().is_none() {
            attempts = attempts.wrapping_add(1);
            if attempts.is_multiple_of(ATTEMPTS_PER_YIELD) {
                syscall::sched_yield();
            }
            (0..PAUSES_PER_ATTEMPT).for_each(|_| core::hint::spin_loop());
        }
        self.value.get()
    }

    /// Like [`AtomicInsnLock::take`], but returns `None` if the lock is held.
    #[inline(always)]
    pub fn try_take(&self) -> Option<*mut T> {
        (self.state.swap(TAKEN, Ordering::Acquire) == FREE).then_some(self.value.get())
    }

    /// Like [`AtomicInsnLock::take`], for a lock in memory shared between processes. The lock word holds the owner's
    /// `tid`, which must not be 0. If the owner has died from a signal that cannot be deferred, the next waiter takes
    /// the lock over.
    pub fn take_among_processes(&self, tid: u32) -> *mut T {
        const SPINS_PER_YIELD: u32 = 1000;
        const SPINS_PER_HOLDER_CHECK: u32 = 100 * SPINS_PER_YIELD;
        let mut spins = 0u32;
        let mut expected = FREE;
        while let Err(holder) = self.state.compare_exchange(expected, tid, Ordering::Acquire, Ordering::Relaxed) {
            spins = spins.wrapping_add(1);
            if spins.is_multiple_of(SPINS_PER_YIELD) {
                syscall::sched_yield();
            }
            let is_abandoned =
                holder != FREE && spins.is_multiple_of(SPINS_PER_HOLDER_CHECK) && procfs::has_ended(holder);
            expected = if is_abandoned { holder } else { FREE };
            core::hint::spin_loop();
        }
        self.value.get()
    }

    /// Borrows the value of a lock that is never taken.
    ///
    /// # Safety
    /// No thread may hold the lock while the reference is in use.
    pub unsafe fn unguarded(&self) -> &T {
        // SAFETY: only a holder changes the value, and the caller guarantees that there is none.
        unsafe { &*self.value.get() }
    }

    /// Whether some thread holds the lock.
    pub fn is_taken(&self) -> bool {
        self.state.load(Ordering::Relaxed) != FREE
    }

    /// Releases the lock.
    ///
    /// # Safety
    /// Only the holder may call this, or the single thread of a fork child while it holds no such lock.
    pub unsafe fn free(&self) {
        self.state.store(FREE, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use super::{AtomicInsnLock, FREE};
    use relive_sys::linux::syscall::gettid;
    use relive_sys::sync::primitive::Ordering;

    #[test]
    fn a_lock_held_by_an_ended_thread_is_taken_over() {
        let word = AtomicInsnLock::new(7u64);
        let ended = std::thread::spawn(gettid).join().unwrap();
        word.state.store(ended, Ordering::Relaxed);
        // SAFETY: this thread has just taken the lock.
        assert_eq!(unsafe { *word.take_among_processes(gettid()) }, 7);
        assert_eq!(word.state.load(Ordering::Relaxed), gettid());
        std::thread::scope(|s| {
            let next = s.spawn(|| word.take_among_processes(gettid()).addr());
            std::thread::sleep(std::time::Duration::from_millis(20));
            assert!(!next.is_finished(), "the lock was taken from a live thread");
            // SAFETY: this thread holds the lock.
            unsafe { word.free() };
            next.join().unwrap();
        });
        assert_ne!(word.state.load(Ordering::Relaxed), FREE);
    }

    #[test]
    fn counts_exactly_under_contention() {
        static COUNT: AtomicInsnLock<u64> = AtomicInsnLock::new(0);
        std::thread::scope(|s| {
            for _ in 0..4 {
                s.spawn(|| {
                    for _ in 0..20_000 {
                        let word = COUNT.take();
                        // SAFETY: this thread holds the lock.
                        unsafe {
                            *word += 1;
                            COUNT.free();
                        }
                    }
                });
            }
        });
        // SAFETY: all other threads have been joined.
        assert_eq!(unsafe { *COUNT.take() }, 80_000);
    }
}
