//! Lets a recording use a line without a locked instruction, while one thread has it to itself or all only read it.
//!
//! The fast path announces the line with a plain store, and then reads its bias. A thread that wants to use the line in
//! another way takes its lock, clears the bias, fences for all threads, and waits while the line is announced. That costs
//! microseconds, so only a line that has been used in one way for long gets a bias. The trace does not show it.

#[cfg(test)]
mod model;

use core::sync::atomic::AtomicU32;
use core::sync::atomic::Ordering::{Relaxed, Release, SeqCst};
use relive_sys::sync::fence::StoreLoadFence;

/// The holder of a shared line.
pub(super) const READERS: u32 = u32::MAX;
/// A thread takes a sample at each check hash. This many stand for about 2,000 events, whose fences cost more than a revocation.
const SAMPLES_BEFORE_BIAS: u32 = 8;

/// Only the holder of the line's lock changes it.
#[derive(Debug)]
pub(super) struct Bias {
    /// One more than the index of a thread, or [`READERS`], or 0 for none.
    pub(super) holder: AtomicU32,
    samples: AtomicU32,
}

impl Bias {
    pub(super) const fn new() -> Self {
        Self { holder: AtomicU32::new(0), samples: AtomicU32::new(0) }
    }

    /// Whether the bias must be revoked before `user` uses the line.
    #[inline(always)]
    pub(super) fn excludes(&self, user: u32) -> bool {
        let holder = self.holder.load(Relaxed);
        holder != 0 && holder != user
    }

    /// Notes that the line has passed to another thread.
    #[inline(always)]
    pub(super) fn forget_samples(&self) {
        self.samples.store(0, Relaxed);
    }

    /// Notes a sampled event of `user`.
    pub(super) fn sample(&self, user: u32) {
        let samples = self.samples.load(Relaxed);
        if samples < SAMPLES_BEFORE_BIAS {
            self.samples.store(samples + 1, Relaxed);
        } else if StoreLoadFence::of_process() == StoreLoadFence::Asymmetric {
            self.holder.store(user, Release);
        }
    }

    /// Returns whether there was a bias.
    pub(super) fn clear(&self) -> bool {
        self.forget_samples();
        self.holder.swap(0, SeqCst) != 0
    }
}
