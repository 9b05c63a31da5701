//! The detector's entry lock, which tracks the threads inside the detector and can keep them out.
//!
//! The thread that ends the process keeps the others out permanently. A forking thread keeps them out temporarily,
//! because no thread in the child would release their locks. Every detector event passes through here while closing is
//! rare, so the closing thread pays for the fence on both sides ([`StoreLoadFence`]).
//!
//! All other locks of the detector are taken under this one, so a thread that is kept out holds none of them.

use alloc::boxed::Box;
use core::sync::atomic::{AtomicU32, Ordering};
use relive_rt::state::log;
use relive_sys::linux::syscall;
use relive_sys::sync::fence::StoreLoadFence;
use relive_sys::sync::lock::{Guard, Lock};

/// The lock that threads pass to enter the detector.
#[derive(Debug)]
pub(super) struct EntryLock {
    /// One slot per thread index.
    depths: Box<[Depth]>,
    /// The index plus one of the thread that is ending the process, or 0.
    closed_by: AtomicU32,
    /// The index plus one of the thread that is forking, or 0.
    forks: AtomicU32,
    /// Held by the forking thread.
    fork: Lock<()>,
    barrier: StoreLoadFence,
}

/// A thread's nesting depth inside the detector. Only that thread writes it, and it has its own cache line.
#[derive(Debug)]
#[repr(align(128))]
struct Depth(AtomicU32);

/// Marks a thread as inside the detector until dropped.
#[derive(Debug)]
pub(super) struct EntryGuard<'a>(&'a Depth);

impl Drop for EntryGuard<'_> {
    #[inline]
    fn drop(&mut self) {
        self.0.0.store(self.0.0.load(Ordering::Relaxed) - 1, Ordering::Release);
    }
}

/// Keeps all other threads out of the detector until dropped.
#[derive(Debug)]
pub(super) struct ForkGuard<'a> {
    forks: &'a AtomicU32,
    _fork: Guard<'a, ()>,
}

impl Drop for ForkGuard<'_> {
    fn drop(&mut self) {
        self.forks.store(0, Ordering::SeqCst);
    }
}

impl EntryLock {
    /// Creates the lock for thread indices below `count`.
    pub(super) fn new(count: u32) -> Self {
        let depths = (0..count).map(|_| Depth(AtomicU32::new(0))).collect();
        let (closed_by, forks) = (AtomicU32::new(0), AtomicU32::new(0));
        Self { depths, closed_by, forks, fork: Lock::new(()), barrier: StoreLoadFence::of_process() }
    }

    /// Enters the detector. Never returns if another thread is ending the process.
    #[inline(always)]
    pub(super) fn enter(&self, me: u32) -> EntryGuard<'_> {
        let depth = &self.depths[me as usize];
        loop {
            depth.0.store(depth.0.load(Ordering::Relaxed) + 1, Ordering::Relaxed);
            let guard = EntryGuard(depth);
            self.barrier.light();
            let mine = |by: u32| by == 0 || by == me + 1;
            let (by, forks) = (self.closed_by.load(Ordering::Acquire), self.forks.load(Ordering::Acquire));
            if mine(by) && mine(forks) {
                return guard;
            }
            drop(guard);
            if !mine(by) {
                log::hold();
            }
            drop(self.fork.lock());
        }
    }

    /// Keeps other threads out for a fork and waits until none is inside. The caller must not be inside.
    pub(super) fn lock_for_fork(&self, me: u32) -> ForkGuard<'_> {
        let fork = self.fork.lock();
        self.forks.store(me + 1, Ordering::SeqCst);
        self.barrier.heavy();
        while !self.is_empty(me) {
            syscall::sched_yield();
        }
        ForkGuard { forks: &self.forks, _fork: fork }
    }

    /// True if no thread other than `me` is inside.
    pub(super) fn is_empty(&self, me: u32) -> bool {
        (0..).zip(&self.depths).all(|(index, depth): (u32, _)| index == me || depth.0.load(Ordering::Acquire) == 0)
    }

    /// Keeps all other threads out from now on. Never returns if another thread has done so first.
    pub(super) fn close(&self, me: u32) {
        if self.closed_by.compare_exchange(0, me + 1, Ordering::SeqCst, Ordering::SeqCst).is_err() {
            log::hold();
        }
        self.barrier.heavy();
    }

    /// Waits until each running thread of the process has passed a memory barrier.
    pub(super) fn fence_other_threads(&self) {
        self.barrier.heavy();
    }

    /// Undoes [`EntryLock::close`].
    pub(super) fn open(&self) {
        self.closed_by.store(0, Ordering::SeqCst);
    }
}
