//! Lets a thread sleep until another thread's progress reaches a value, without a lock and without lost wake-ups.
//!
//! A sleeper lowers `wake_at` to the value it needs, rechecks the progress, and sleeps on `sequence`. A publisher
//! stores its progress and then reads `wake_at`. Each needs a full fence between its store and its load, or they could
//! miss each other. The publisher is the hot side of that [`StoreLoadFence`].
//!
//! The publisher resets `wake_at` before it increments `sequence`. So a sleeper whose threshold the reset erased has
//! read the old `sequence`, does not fall asleep, and retries. A sleeper that times out and finds `sequence` unchanged
//! need not set its threshold again: it is still in place, or a wake-up is on its way. That saves the fence, which
//! interrupts all cores.

use crate::sync::fence::StoreLoadFence;
use crate::sync::primitive::{AtomicU32, AtomicU64, Ordering, futex_wait, futex_wake};

/// One thread's progress counter, and the words through which other threads wait on it. Progress only grows.
#[derive(Clone, Copy, Debug)]
pub struct Progress<'a> {
    /// The current progress.
    pub reached: &'a AtomicU64,
    /// The smallest value that a sleeper waits for; `u64::MAX` if there is no sleeper.
    pub wake_at: &'a AtomicU64,
    /// The futex word, incremented at each wake-up.
    pub sequence: &'a AtomicU32,
}

/// The maximum length of one sleep, in milliseconds, for waits that depend only on the progress. On expiry the sleeper
/// rechecks and sleeps again, so a lost wake-up, which would be a bug, only causes a delay.
pub const SLEEP_MS: u32 = 500;

impl Progress<'_> {
    /// Call after storing `value` in `reached`. Wakes the sleepers if one of them waits for at most `value`.
    #[inline(always)]
    pub fn announce(&self, value: u64, barrier: StoreLoadFence) {
        barrier.light();
        if self.wake_at.load(Ordering::Relaxed) <= value {
            self.wake();
        }
    }

    /// Wakes all sleepers, whatever they wait for. Each then rechecks the progress and calls its `next_sleep`.
    ///
    /// This convention preserves the most registers, so that a caller's fast path need not save them.
    #[cold]
    #[inline(never)]
    pub extern "win64" fn wake(&self) {
        self.wake_at.store(u64::MAX, Ordering::SeqCst);
        self.sequence.fetch_add(1, Ordering::SeqCst);
        futex_wake(self.sequence, i32::MAX as u32);
    }

    /// Sleeps until `reached` is at least `wanted`, and returns `true`. Before each sleep, also after a
    /// [`Progress::wake`], `next_sleep` gives its timeout in milliseconds. If it returns `None`, this gives up and
    /// returns `false`.
    pub fn sleep_until(
        &self,
        wanted: u64,
        barrier: StoreLoadFence,
        mut next_sleep: impl FnMut() -> Option<u32>,
    ) -> bool {
        let mut registered_sequence = None;
        loop {
            let sequence = self.sequence.load(Ordering::SeqCst);
            if registered_sequence.replace(sequence) != Some(sequence) {
                self.wake_at.fetch_min(wanted, Ordering::SeqCst);
                barrier.heavy();
            }
            if self.reached.load(Ordering::Acquire) >= wanted {
                return true;
            }
            let Some(milliseconds) = next_sleep() else { return false };
            futex_wait(self.sequence, sequence, Some(milliseconds));
        }
    }
}

#[cfg(all(test, not(loom)))]
mod tests {
    use super::{Progress, SLEEP_MS};
    use crate::sync::fence::{self, StoreLoadFence};
    use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

    fn hand_over(barrier: StoreLoadFence) {
        // Each test has its own words, because tests run concurrently.
        let words = [const { (AtomicU64::new(0), AtomicU64::new(u64::MAX), AtomicU32::new(0)) }; 2];
        let progress = |i: usize| {
            let (reached, wake_at, sequence) = &words[i];
            Progress { reached, wake_at, sequence }
        };
        let progress = &progress;
        std::thread::scope(|s| {
            for me in 0..2usize {
                s.spawn(move || {
                    for round in 1..2000 {
                        assert!(progress(1 - me).sleep_until(round - 1, barrier, || Some(SLEEP_MS)));
                        progress(me).reached.store(round, Ordering::Release);
                        progress(me).announce(round, barrier);
                    }
                });
            }
        });
        assert_eq!(words[0].0.load(Ordering::Relaxed), 1999);
    }

    #[test]
    fn the_threshold_is_set_after_a_timeout_and_after_a_wake_up() {
        let (reached, wake_at, sequence) = (&AtomicU64::new(0), &AtomicU64::new(u64::MAX), &AtomicU32::new(0));
        let (progress, mut seen) = (Progress { reached, wake_at, sequence }, Vec::new());
        assert!(progress.sleep_until(7, StoreLoadFence::Symmetric, || {
            seen.push(wake_at.load(Ordering::Relaxed));
            match seen.len() {
                2 => progress.wake(),
                4 => reached.store(7, Ordering::Release),
                _ => {}
            }
            Some(1)
        }));
        assert_eq!(seen, [7; 4]);
    }

    #[test]
    fn two_threads_in_step_by_their_own_barriers() {
        hand_over(StoreLoadFence::Symmetric);
    }

    #[test]
    fn two_threads_in_step_by_membarrier() {
        if fence::register() {
            hand_over(StoreLoadFence::Asymmetric);
        }
    }
}

#[cfg(all(test, loom))]
mod interleavings {
    use super::{Progress, SLEEP_MS};
    use crate::sync::fence::StoreLoadFence;
    use crate::sync::primitive::{AtomicU32, AtomicU64, Ordering};
    use loom::sync::Arc;

    struct Words {
        reached: AtomicU64,
        wake_at: AtomicU64,
        sequence: AtomicU32,
    }

    impl Words {
        fn progress(&self) -> Progress<'_> {
            Progress { reached: &self.reached, wake_at: &self.wake_at, sequence: &self.sequence }
        }
    }

    #[test]
    fn no_sleeper_is_forgotten() {
        loom::model(|| {
            let words = Arc::new(Words {
                reached: AtomicU64::new(0),
                wake_at: AtomicU64::new(u64::MAX),
                sequence: AtomicU32::new(0),
            });
            let sleepers: Vec<_> = [1, 2]
                .into_iter()
                .map(|wanted| {
                    let words = words.clone();
                    loom::thread::spawn(move || {
                        assert!(words.progress().sleep_until(wanted, StoreLoadFence::Symmetric, || Some(SLEEP_MS)))
                    })
                })
                .collect();
            for value in [1, 2] {
                words.reached.store(value, Ordering::Release);
                words.progress().announce(value, StoreLoadFence::Symmetric);
            }
            for sleeper in sleepers {
                sleeper.join().unwrap();
            }
        });
    }
}
