//! Stops the processes of a running command at random moments, with `SIGSTOP` and `SIGCONT`.
//!
//! A stop interrupts each thread at an arbitrary instruction, lets relive's short timeouts expire, and lets the launcher
//! and the other processes get ahead.

use crate::rng::Rng;
use crate::timed;
use rustix::process::{Pid, Signal, kill_process};
use std::time::{Duration, Instant};

/// The seed chooses one of these for a command. It bounds the random part of the time between two stops.
const GAP_LIMITS_US: [usize; 3] = [2_000, 10_000, 50_000];
/// The seed chooses one of these for each stop. The last exceeds the time for which relive defers a signal.
const LENGTH_LIMITS_US: [usize; 4] = [100, 500, 3_000, 20_000];
/// After a stop, the command runs at least this many times as long.
const RUN_FACTOR: u32 = 2;
/// One in so many stops is of all processes, as after Ctrl-Z. The others are of one process.
const ALL_PROCESSES_ONE_IN: usize = 4;

/// The stops of one command.
pub(super) struct Stops {
    rng: Rng,
    gap_limit_us: usize,
    next: Instant,
}

impl Stops {
    /// The stops that `seed` chooses for a command that starts now.
    pub(super) fn new(seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        let gap_limit_us = *rng.choose(&GAP_LIMITS_US);
        let next = Instant::now() + shorter_than(&mut rng, gap_limit_us);
        Self { rng, gap_limit_us, next }
    }

    /// If a stop is due, stops `root` or its descendants, and continues them before it returns.
    pub(super) fn poll(&mut self, root: u32) {
        let started = Instant::now();
        if started < self.next {
            return;
        }
        let mut targets = tree(root);
        if self.rng.below(ALL_PROCESSES_ONE_IN) != 0 {
            targets = vec![*self.rng.choose(&targets)];
        }
        let length_limit_us = *self.rng.choose(&LENGTH_LIMITS_US);
        send(&targets, Signal::STOP);
        std::thread::sleep(shorter_than(&mut self.rng, length_limit_us));
        send(&targets, Signal::CONT);
        self.next = Instant::now() + started.elapsed() * RUN_FACTOR + shorter_than(&mut self.rng, self.gap_limit_us);
    }
}

fn shorter_than(rng: &mut Rng, limit_us: usize) -> Duration {
    Duration::from_micros(rng.below(limit_us) as u64)
}

/// `root` and its descendants. A process group would not do: a process that leaves it during a stop never continues.
fn tree(root: u32) -> Vec<u32> {
    let mut processes = vec![root];
    processes.extend(timed::children(root).into_iter().flat_map(tree));
    processes
}

fn send(processes: &[u32], signal: Signal) {
    for pid in processes.iter().filter_map(|&pid| Pid::from_raw(pid as i32)) {
        // The process may have ended.
        let _ = kill_process(pid, signal);
    }
}
