//! The runtime's own lock: three states on a futex word (Drepper, *Futexes are
//! tricky*, mutex 2). It never nests with a lock that the program can hold.

mod biased;

pub use biased::{BiasedLock, Guard as BiasedGuard};

use crate::sync::primitive::{AtomicU32, Ordering, futex_wait_private, futex_wake_private};
use core::cell::UnsafeCell;
use core::marker::PhantomData;

const FREE: u32 = 0;
const HELD: u32 = 1;
const CONTENDED: u32 = 2;

/// A mutex for the threads of one process. It does not depend on libc, and can be reset after `fork`.
#[derive(Debug)]
#[repr(C)]
pub struct Lock<T> {
    /// Precedes the value, so that both share a cache line.
    state: AtomicU32,
    value: UnsafeCell<T>,
}

// SAFETY: the value is reached only between `lock` and the guard's drop, by one thread at a time.
unsafe impl<T: Send> Sync for Lock<T> {}

impl<T: Default> Default for Lock<T> {
    fn default() -> Self {
        Self::new(T::default())
    }
}

impl<T> Lock<T> {
    /// An unlocked lock.
    #[cfg(not(loom))]
    pub const fn new(value: T) -> Self {
        Self { state: AtomicU32::new(FREE), value: UnsafeCell::new(value) }
    }

    /// An unlocked lock; loom's atomics are not const.
    #[cfg(loom)]
    pub fn new(value: T) -> Self {
        Self { state: AtomicU32::new(FREE), value: UnsafeCell::new(value) }
    }

    /// Acquires the lock. The caller must block signals first if a handler might take the lock too.
    #[inline]
    pub fn lock(&self) -> Guard<'_, T> {
        self.try_lock().unwrap_or_else(|| self.lock_contended())
    }

    #[cold]
    fn lock_contended(&self) -> Guard<'_, T> {
        if self.spin() { Guard { lock: self, value: PhantomData } } else { self.lock_without_spinning() }
    }

    /// Acquires the lock, and sleeps at once if it is held.
    #[cold]
    pub fn lock_without_spinning(&self) -> Guard<'_, T> {
        while self.state.swap(CONTENDED, Ordering::Acquire) != FREE {
            futex_wait_private(&self.state, CONTENDED);
        }
        Guard { lock: self, value: PhantomData }
    }

    /// Acquires the lock if it is free.
    #[inline]
    pub fn try_lock(&self) -> Option<Guard<'_, T>> {
        self.state.compare_exchange(FREE, HELD, Ordering::Acquire, Ordering::Relaxed).ok()?;
        Some(Guard { lock: self, value: PhantomData })
    }

    /// Spins briefly before the caller sleeps, since critical sections are shorter than a sleep. Returns whether it got
    /// the lock.
    #[cfg(not(loom))]
    fn spin(&self) -> bool {
        const SPINS: usize = 100;
        for _ in 0..SPINS {
            core::hint::spin_loop();
            if self.state.load(Ordering::Relaxed) == FREE
                && self.state.compare_exchange(FREE, HELD, Ordering::Acquire, Ordering::Relaxed).is_ok()
            {
                return true;
            }
        }
        false
    }

    /// Under loom there is no spinning: the futex path already covers its interleavings.
    #[cfg(loom)]
    fn spin(&self) -> bool {
        false
    }

    /// Releases a lock whose [`Guard`] was forgotten.
    ///
    /// # Safety
    /// Only the holder may call this, or another thread if the holder has died.
    pub unsafe fn unlock(&self) {
        if self.state.swap(FREE, Ordering::Release) == CONTENDED {
            futex_wake_private(&self.state);
        }
    }

    /// Frees a lock whose holder does not exist in this process.
    ///
    /// # Safety
    /// Only in a fork child while it has one thread that does not hold the lock.
    pub unsafe fn reset_after_fork(&self) {
        self.state.store(FREE, Ordering::Release);
    }
}

/// Holds a [`Lock`].
#[derive(Debug)]
pub struct Guard<'a, T> {
    lock: &'a Lock<T>,
    /// The guard exposes the value, so it is `Send` or `Sync` only if the value is.
    value: PhantomData<&'a mut T>,
}

impl<T> core::ops::Deref for Guard<'_, T> {
    type Target = T;
    fn deref(&self) -> &T {
        // SAFETY: the guard gives exclusive access to the value.
        unsafe { &*self.lock.value.get() }
    }
}

impl<T> core::ops::DerefMut for Guard<'_, T> {
    fn deref_mut(&mut self) -> &mut T {
        // SAFETY: the guard gives exclusive access to the value.
        unsafe { &mut *self.lock.value.get() }
    }
}

impl<T> Drop for Guard<'_, T> {
    fn drop(&mut self) {
        // SAFETY: the guard's thread holds the lock.
        unsafe { self.lock.unlock() };
    }
}

#[cfg(all(test, not(loom)))]
mod tests {
    use super::Lock;

    #[test]
    fn counts_exactly_under_contention() {
        static COUNT: Lock<u64> = Lock::new(0);
        std::thread::scope(|s| {
            for _ in 0..4 {
                s.spawn(|| (0..20_000).for_each(|_| *COUNT.lock() += 1));
            }
        });
        assert_eq!(*COUNT.lock(), 80_000);
    }
}

#[cfg(all(test, loom))]
mod interleavings {
    use super::Lock;
    use loom::sync::Arc;

    #[test]
    fn every_increment_counts() {
        loom::model(|| {
            let count = Arc::new(Lock::new(0));
            let threads: Vec<_> = (0..2)
                .map(|_| {
                    let count = count.clone();
                    loom::thread::spawn(move || *count.lock() += 1)
                })
                .collect();
            *count.lock() += 1;
            for thread in threads {
                thread.join().unwrap();
            }
            assert_eq!(*count.lock(), 3);
        });
    }
}
