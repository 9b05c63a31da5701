//! The CREW protocol on one object: figures 1 and 2 of the Instant Replay paper, with futexes for its `delay`.
//!
//! A recording takes the object's semaphore and counts readers. A replay needs neither the semaphore nor the count of
//! active readers: the recorded versions and reader counts order the accesses. An object that is only written follows
//! the mutual-exclusion protocol, because its counts of readers stay 0.

use crate::libc;
use core::sync::atomic::Ordering::{Acquire, Relaxed, Release, SeqCst};
use core::sync::atomic::{AtomicU32, AtomicU64};
use relive_interface::{Access, Object};
use relive_sys::linux::syscall;

const FREE: u32 = 0;
const TAKEN: u32 = 1;
const CONTENDED: u32 = 2;
/// In the count of active readers: a writer sleeps until the count is 0.
const WRITER_SLEEPS: u32 = 1 << 31;
const SPINS: u32 = 100;
const YIELDS: u32 = 20;

/// What the runtime keeps in an [`Object`].
#[repr(C)]
pub(crate) struct State {
    semaphore: AtomicU32,
    active_readers: AtomicU32,
    version: AtomicU64,
    /// Completed reads of the current version.
    total_readers: AtomicU64,
    /// In a replay: counts exits, as the futex word of the waiting threads.
    exits: AtomicU32,
    sleepers: AtomicU32,
}

/// The counters of an object at one moment.
#[derive(Clone, Copy)]
pub(crate) struct Seen {
    pub(crate) version: u64,
    pub(crate) readers: u64,
}

impl State {
    #[inline]
    pub(crate) fn of(object: &Object) -> &Self {
        const { assert!(size_of::<State>() <= size_of::<Object>()) };
        // SAFETY: an object is aligned atomic memory of at least this size, and only this runtime uses it.
        unsafe { &*core::ptr::from_ref(object).cast() }
    }

    #[inline]
    pub(crate) fn seen(&self) -> Seen {
        Seen { version: self.version.load(Acquire), readers: self.total_readers.load(Acquire) }
    }

    /// Recording: waits until the access is allowed.
    #[inline]
    pub(crate) fn acquire(&self, access: Access) {
        if self.semaphore.compare_exchange(FREE, TAKEN, Acquire, Relaxed).is_err() {
            self.await_semaphore();
        }
        if access == Access::Read {
            self.active_readers.fetch_add(1, Relaxed);
            self.release_semaphore();
        } else if self.active_readers.load(Acquire) != 0 {
            self.await_readers();
        }
    }

    /// Recording: lets other threads in.
    #[inline]
    pub(crate) fn release(&self, access: Access) {
        if access == Access::Write {
            self.release_semaphore();
        } else if self.active_readers.fetch_sub(1, Release) == WRITER_SLEEPS | 1 {
            syscall::futex_wake(&self.active_readers, 1);
        }
    }

    /// Counts an access at its exit.
    #[inline]
    pub(crate) fn complete(&self, access: Access) {
        if access == Access::Read {
            self.total_readers.fetch_add(1, Release);
        } else {
            self.total_readers.store(0, Relaxed);
            self.version.store(self.version.load(Relaxed) + 1, Release);
        }
    }

    #[cold]
    fn await_semaphore(&self) {
        let take = || {
            self.semaphore.load(Relaxed) == FREE
                && self.semaphore.compare_exchange(FREE, TAKEN, Acquire, Relaxed).is_ok()
        };
        if !spin(take) {
            while self.semaphore.swap(CONTENDED, Acquire) != FREE {
                syscall::futex_wait(&self.semaphore, CONTENDED, None);
            }
        }
    }

    #[inline]
    fn release_semaphore(&self) {
        if self.semaphore.swap(FREE, Release) == CONTENDED {
            syscall::futex_wake(&self.semaphore, 1);
        }
    }

    /// The caller holds the semaphore, so no new reader comes and no other writer waits here.
    #[cold]
    fn await_readers(&self) {
        if spin(|| self.active_readers.load(Acquire) == 0) {
            return;
        }
        loop {
            let readers = self.active_readers.fetch_or(WRITER_SLEEPS, Acquire) | WRITER_SLEEPS;
            if readers == WRITER_SLEEPS {
                return self.active_readers.store(0, Relaxed);
            }
            syscall::futex_wait(&self.active_readers, readers, None);
        }
    }

    /// Replay: waits until the object has reached `version` with `readers` reads, or a later state. Returns `false` if
    /// `milliseconds` pass without a wake-up.
    pub(crate) fn await_turn(&self, version: u64, readers: u64, milliseconds: u64) -> bool {
        let is_reached = || {
            let seen = self.seen();
            (seen.version, seen.readers) >= (version, readers)
        };
        let after_yield = |_| {
            syscall::sched_yield();
            is_reached()
        };
        if spin(is_reached) || (0..YIELDS).any(after_yield) {
            return true;
        }
        self.sleepers.fetch_add(1, SeqCst);
        let is_reached = loop {
            let exits = self.exits.load(SeqCst);
            if is_reached() {
                break true;
            }
            if !libc::futex_wait_bits(&self.exits, exits, bit(version), milliseconds) {
                break false;
            }
        };
        self.sleepers.fetch_sub(1, Relaxed);
        is_reached
    }

    /// Replay: wakes the threads that wait for the current version.
    #[inline]
    pub(crate) fn notify(&self) {
        self.exits.fetch_add(1, SeqCst);
        if self.sleepers.load(SeqCst) != 0 {
            libc::futex_wake_bits(&self.exits, bit(self.version.load(Relaxed)));
        }
    }
}

/// Threads that wait for different versions sleep on different bits, so an exit does not wake them all.
fn bit(version: u64) -> u32 {
    1 << (version % 32)
}

#[inline]
fn spin(is_done: impl Fn() -> bool) -> bool {
    for _ in 0..SPINS {
        if is_done() {
            return true;
        }
        core::hint::spin_loop();
    }
    false
}
