//! A biased lock: one thread, the owner, takes it without an atomic read-modify-write.
//!
//! The owner sets a flag that only it writes, then checks whether another thread wants the lock. Other threads queue on
//! an inner lock; the first of them sets `wanted`, then waits until the owner's flag is clear. Both sides need a full
//! fence between their store and their load. Where possible the other threads execute it for the owner too
//! ([`StoreLoadFence`]), which costs them some microseconds. An owner that finds `wanted` set backs off and queues like
//! any other thread.
//!
//! A thread becomes the owner while it holds the inner lock, and stays the owner until it gives that up itself, because
//! no other thread can know that it is not just about to enter. Threads are identified by their thread pointers, so a
//! new thread that reuses the pointer of an ended owner inherits the bias.

use super::Lock;
use crate::sync::fence::StoreLoadFence;
use crate::sync::primitive::{AtomicU32, AtomicU64, Ordering, current_thread_id, yield_now};
use core::cell::UnsafeCell;
use core::marker::PhantomData;

/// A mutex for a value that one thread locks most of the time. It is never reset: a fork child can keep using it if no
/// other thread held it.
#[derive(Debug)]
pub struct BiasedLock<T> {
    /// The owner's thread pointer, or 0. Changes only under `others`.
    owner: AtomicU64,
    /// Whether the owner holds the lock through its fast path.
    owner_inside: AtomicU32,
    /// Whether a thread holds or wants the lock through the slow path while there is an owner.
    wanted: AtomicU32,
    others: Lock<()>,
    barrier: StoreLoadFence,
    value: UnsafeCell<T>,
}

// SAFETY: the value is reached only through a guard, and at most one guard exists. A fast-path guard means that
// `owner_inside` is 1; only the owner writes that, never twice in a row, and a guard cannot leave its thread. A
// slow-path guard means that `others` is held and `wanted` is 1. The fences between each side's store and load make the
// two exclusive. If there is no owner, none can appear while `others` is held.
unsafe impl<T: Send> Sync for BiasedLock<T> {}

impl<T> BiasedLock<T> {
    /// An unlocked lock without an owner.
    pub fn new(value: T) -> Self {
        Self {
            owner: AtomicU64::new(0),
            owner_inside: AtomicU32::new(0),
            wanted: AtomicU32::new(0),
            others: Lock::new(()),
            barrier: StoreLoadFence::of_process(),
            value: UnsafeCell::new(value),
        }
    }

    /// Acquires the lock, and makes the calling thread the owner if there is none.
    ///
    /// # Panics
    /// If the owner calls it while holding the lock. The caller must block signals first if a handler might take the
    /// lock too.
    #[inline]
    pub fn lock_often(&self) -> Guard<'_, T> {
        let me = current_thread_id();
        if self.owner.load(Ordering::Relaxed) == me
            && let Some(guard) = self.try_as_owner()
        {
            return guard;
        }
        let guard = self.lock_as_others();
        if self.owner.load(Ordering::Relaxed) == 0 {
            self.wanted.store(1, Ordering::Relaxed);
            self.owner.store(me, Ordering::Relaxed);
        }
        guard
    }

    /// Acquires the lock without becoming the owner.
    ///
    /// # Panics
    /// As for [`BiasedLock::lock_often`].
    pub fn lock(&self) -> Guard<'_, T> {
        let own = if self.owner.load(Ordering::Relaxed) == current_thread_id() { self.try_as_owner() } else { None };
        own.unwrap_or_else(|| self.lock_as_others())
    }

    /// Gives up the bias, if the calling thread is the owner.
    ///
    /// # Panics
    /// If the owner calls it while holding the lock.
    pub fn retire(&self) {
        if self.owner.load(Ordering::Relaxed) == current_thread_id() {
            // Under `others` no other thread holds the lock, and the caller must not either.
            let _others = self.others.lock();
            assert!(self.owner_inside.load(Ordering::Relaxed) == 0, "the owner retired while holding the lock");
            self.owner.store(0, Ordering::Relaxed);
        }
    }

    /// The owner's fast path. Returns `None` if another thread wants the lock.
    #[inline]
    fn try_as_owner(&self) -> Option<Guard<'_, T>> {
        assert!(self.owner_inside.load(Ordering::Relaxed) == 0, "the owner has the lock already");
        self.owner_inside.store(1, Ordering::Relaxed);
        self.barrier.light();
        if self.wanted.load(Ordering::Acquire) == 0 {
            return Some(Guard { lock: self, as_owner: true, here: PhantomData });
        }
        self.owner_inside.store(0, Ordering::Release);
        None
    }

    #[cold]
    #[inline(never)]
    fn lock_as_others(&self) -> Guard<'_, T> {
        core::mem::forget(self.others.lock());
        // No thread can become the owner while `others` is held.
        if self.owner.load(Ordering::Relaxed) != 0 {
            self.wanted.store(1, Ordering::Relaxed);
            self.barrier.heavy();
            while self.owner_inside.load(Ordering::Acquire) != 0 {
                yield_now();
            }
        }
        Guard { lock: self, as_owner: false, here: PhantomData }
    }
}

/// Holds a [`BiasedLock`].
#[derive(Debug)]
pub struct Guard<'a, T> {
    lock: &'a BiasedLock<T>,
    as_owner: bool,
    /// Makes the guard `!Send`, because only the owner may write `owner_inside`.
    here: PhantomData<*mut T>,
}

impl<T> core::ops::Deref for Guard<'_, T> {
    type Target = T;
    #[inline]
    fn deref(&self) -> &T {
        // SAFETY: the guard gives exclusive access to the value.
        unsafe { &*self.lock.value.get() }
    }
}

impl<T> core::ops::DerefMut for Guard<'_, T> {
    #[inline]
    fn deref_mut(&mut self) -> &mut T {
        // SAFETY: the guard gives exclusive access to the value.
        unsafe { &mut *self.lock.value.get() }
    }
}

impl<T> Drop for Guard<'_, T> {
    #[inline]
    fn drop(&mut self) {
        if self.as_owner {
            self.lock.owner_inside.store(0, Ordering::Release);
        } else {
            self.lock.wanted.store(0, Ordering::Release);
            // SAFETY: this guard's thread locked `others` and forgot that lock's guard.
            unsafe { self.lock.others.unlock() };
        }
    }
}

#[cfg(all(test, not(loom)))]
mod tests {
    use super::BiasedLock;

    #[test]
    fn the_owner_and_others_count_exactly() {
        let count = BiasedLock::new(0u64);
        std::thread::scope(|s| {
            s.spawn(|| (0..200_000).for_each(|_| *count.lock_often() += 1));
            for _ in 0..2 {
                s.spawn(|| (0..2_000).for_each(|_| *count.lock() += 1));
            }
        });
        assert_eq!(*count.lock(), 204_000);
    }

    #[test]
    fn by_membarrier_as_well() {
        if crate::sync::fence::register() {
            the_owner_and_others_count_exactly();
        }
    }

    #[test]
    fn the_bias_passes_from_thread_to_thread() {
        let count = BiasedLock::new(0u64);
        for _ in 0..3 {
            std::thread::scope(|s| {
                s.spawn(|| {
                    (0..10).for_each(|_| *count.lock_often() += 1);
                    count.retire();
                });
            });
        }
        assert_eq!(*count.lock_often(), 30);
    }

    #[test]
    #[should_panic(expected = "has the lock already")]
    fn the_owner_cannot_lock_twice() {
        let lock = BiasedLock::new(());
        drop(lock.lock_often());
        let _first = lock.lock_often();
        drop(lock.lock());
    }
}

#[cfg(all(test, loom))]
mod interleavings {
    use super::BiasedLock;
    use loom::sync::Arc;

    #[test]
    fn every_increment_counts() {
        loom::model(|| {
            let count = Arc::new(BiasedLock::new(0));
            drop(count.lock_often());
            let other = count.clone();
            let other = loom::thread::spawn(move || *other.lock() += 1);
            for _ in 0..2 {
                *count.lock_often() += 1;
            }
            other.join().unwrap();
            assert_eq!(*count.lock(), 3);
        });
    }

    #[test]
    fn either_thread_may_become_the_owner() {
        loom::model(|| {
            let count = Arc::new(BiasedLock::new(0));
            let threads: Vec<_> = (0..2)
                .map(|_| {
                    let count = count.clone();
                    loom::thread::spawn(move || {
                        (0..2).for_each(|_| *count.lock_often() += 1);
                        count.retire();
                    })
                })
                .collect();
            for thread in threads {
                thread.join().unwrap();
            }
            assert_eq!(*count.lock(), 4);
        });
    }
}
