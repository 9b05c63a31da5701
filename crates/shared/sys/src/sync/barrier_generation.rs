//! Determines the clock value at which a generation of a barrier was complete.
//!
//! All arrivals at a barrier advance one clock. A departing thread needs the clock's value at the moment its generation
//! completed. A later value is still correct, but a thread that wakes late would read a faster thread's arrival at the
//! next generation. The recording would then order the slow thread's departure after all of the fast thread's work in
//! that generation, and the replay would run one thread at a time.
//!
//! No thread arrives again before it has departed, so the first departure of a generation reads the right value. It
//! stores the value here, and the others use it. The clock only grows, so a thread can tell whether it is the first: a
//! value from an earlier generation is less than its own arrival, and a value from this generation is not.
//!
//! That fails with more threads than parties. A thread may arrive at the next generation before any has departed from
//! this one, and take this generation's value, which is too early. In that case more threads are inside than there are
//! parties, and the last to enter sets a flag before its arrival. Departing threads check the flag after reading the
//! clock, so if the clock includes that arrival, they see the flag. From then on each thread reads the clock for
//! itself.
//!
//! Correctness depends only on the order of these steps, which loom checks.

use crate::sync::primitive::{AtomicU32, AtomicU64, Ordering};

/// The state that the generations of one barrier share.
#[derive(Debug)]
pub struct BarrierGenerations {
    /// Threads between arrival and departure.
    inside: AtomicU32,
    /// Set for good once more threads were inside than there are parties.
    oversubscribed: AtomicU32,
    /// The clock value at completion of the latest generation from which a thread has departed.
    complete: AtomicU64,
}

impl BarrierGenerations {
    /// The state of an unused barrier.
    #[cfg(not(loom))]
    pub const fn new() -> Self {
        Self { inside: AtomicU32::new(0), oversubscribed: AtomicU32::new(0), complete: AtomicU64::new(0) }
    }

    /// The state of an unused barrier; loom's atomics are not const.
    #[cfg(loom)]
    pub fn new() -> Self {
        Self { inside: AtomicU32::new(0), oversubscribed: AtomicU32::new(0), complete: AtomicU64::new(0) }
    }

    /// Call before the thread counts its arrival on the clock.
    pub fn enter(&self, parties: u32) {
        if self.inside.fetch_add(1, Ordering::SeqCst) >= parties {
            self.oversubscribed.store(1, Ordering::SeqCst);
        }
    }

    /// Call after the barrier's wait. Returns the clock value at which the thread's generation completed, or a later
    /// one. `arrived` is the value after the thread's own arrival. The thread must not arrive again before this
    /// returns.
    ///
    /// `clock` reads the clock, which must never decrease.
    pub fn completed(&self, arrived: u64, clock: impl Fn() -> u64) -> u64 {
        loop {
            let before = self.complete.load(Ordering::SeqCst);
            let now = clock();
            let value = if self.oversubscribed.load(Ordering::SeqCst) != 0 {
                now
            } else if before >= arrived {
                before
            } else if self.complete.compare_exchange(before, now, Ordering::SeqCst, Ordering::SeqCst).is_ok() {
                now
            } else {
                continue;
            };
            self.inside.fetch_sub(1, Ordering::SeqCst);
            return value;
        }
    }
}

impl Default for BarrierGenerations {
    fn default() -> Self {
        Self::new()
    }
}

#[cfg(all(test, not(loom)))]
mod tests {
    use super::BarrierGenerations;
    use std::sync::Barrier;
    use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

    /// Runs `waits` waits on `threads` threads at a barrier of `parties`, and returns each thread's (arrived,
    /// completed) pairs in order. Any free thread takes the next wait, so a multiple of `parties` leaves no thread
    /// stuck.
    fn run(threads: usize, parties: usize, waits: u64) -> Vec<Vec<(u64, u64)>> {
        let (shared, barrier) = (BarrierGenerations::new(), Barrier::new(parties));
        let (clock, given) = (AtomicU64::new(0), AtomicU64::new(0));
        let one = || {
            let wait = || {
                shared.enter(parties as u32);
                let arrived = clock.fetch_add(1, SeqCst) + 1;
                barrier.wait();
                (arrived, shared.completed(arrived, || clock.load(SeqCst)))
            };
            std::iter::from_fn(|| (given.fetch_add(1, SeqCst) < waits).then(wait)).collect()
        };
        std::thread::scope(|s| {
            let running: Vec<_> = (0..threads).map(|_| s.spawn(one)).collect();
            running.into_iter().map(|thread| thread.join().unwrap()).collect()
        })
    }

    #[test]
    fn all_threads_of_a_generation_see_its_last_arrival() {
        let seen = run(3, 3, 6000);
        for generation in 0..2000 {
            let last = seen.iter().map(|thread| thread[generation].0).max().unwrap();
            assert!(seen.iter().all(|thread| thread[generation].1 == last), "round {generation}");
        }
    }

    #[test]
    fn no_value_is_too_early_with_more_threads_than_parties() {
        let seen = run(4, 2, 4000);
        let mut arrivals: Vec<u64> = seen.iter().flatten().map(|wait| wait.0).collect();
        arrivals.sort_unstable();
        for &(arrived, completed) in seen.iter().flatten() {
            assert!(completed >= arrived, "an arrival is part of its generation");
        }
        // A thread that saw at most some value belongs to a generation complete by then, so there must be enough
        // arrivals for all such threads.
        for most in arrivals {
            let departed = seen.iter().flatten().filter(|wait| wait.1 <= most).count() as u64;
            assert!(departed <= most, "{departed} had departed when {most} had arrived");
        }
    }
}

#[cfg(all(test, loom))]
mod interleavings {
    use super::BarrierGenerations;
    use loom::sync::atomic::{AtomicU64, Ordering::SeqCst};
    use loom::sync::{Arc, Condvar, Mutex};

    /// A model of the native barrier. Its state is (arrived, generation).
    struct Native(Mutex<(usize, usize)>, Condvar, usize);

    impl Native {
        /// Waits, and returns the generation.
        fn wait(&self) -> usize {
            let mut state = self.0.lock().unwrap();
            let round = state.1;
            state.0 += 1;
            if state.0 == self.2 {
                *state = (0, round + 1);
                self.1.notify_all();
            } else {
                while state.1 == round {
                    state = self.1.wait(state).unwrap();
                }
            }
            round
        }
    }

    struct All {
        shared: BarrierGenerations,
        native: Native,
        clock: AtomicU64,
        given: AtomicU64,
    }

    fn all(parties: usize) -> Arc<All> {
        Arc::new(All {
            shared: BarrierGenerations::new(),
            native: Native(Mutex::new((0, 0)), Condvar::new(), parties),
            clock: AtomicU64::new(0),
            given: AtomicU64::new(0),
        })
    }

    impl All {
        /// Takes waits until `waits` are used up. Returns the generation, arrival and completion value of each.
        fn waits(&self, waits: u64) -> Vec<(usize, u64, u64)> {
            std::iter::from_fn(|| (self.given.fetch_add(1, SeqCst) < waits).then(|| self.wait())).collect()
        }

        fn wait(&self) -> (usize, u64, u64) {
            self.shared.enter(self.native.2 as u32);
            let arrived = self.clock.fetch_add(1, SeqCst) + 1;
            let round = self.native.wait();
            (round, arrived, self.shared.completed(arrived, || self.clock.load(SeqCst)))
        }
    }

    #[test]
    fn two_threads_see_each_generation_complete_and_no_later() {
        loom::model(|| {
            let all = all(2);
            let other = all.clone();
            let thread = loom::thread::spawn(move || [other.wait(), other.wait()]);
            let mine = [all.wait(), all.wait()];
            let theirs = thread.join().unwrap();
            for (one, two) in mine.into_iter().zip(theirs) {
                assert_eq!(one.2, one.1.max(two.1));
                assert_eq!(two.2, one.2);
            }
        });
    }

    #[test]
    fn no_value_is_too_early_with_a_third_thread() {
        loom::model(|| {
            let all = all(2);
            let threads = [all.clone(), all.clone()].map(|all| loom::thread::spawn(move || all.waits(4)));
            let mut seen = all.waits(4);
            seen.extend(threads.into_iter().flat_map(|thread| thread.join().unwrap()));
            for &(round, _, completed) in &seen {
                let last = seen.iter().filter(|it| it.0 == round).map(|it| it.1).max().unwrap();
                assert!(completed >= last);
            }
        });
    }
}
