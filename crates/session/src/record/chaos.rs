//! `--chaos`: the launcher's side of an adversarial schedule. It turns a seed into a strategy, and ends a run that
//! deadlocks or takes too long.

use crate::host::procfs;
use relive_trace::control::Control;
use relive_trace::control::rank::chaos::{DELAYS, MATCHES, UNBUFFERED};
use relive_trace::control::scheduler::{Scheduler, strategy};
use relive_trace::manifest::{self, Hang};
use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::Ordering::{Acquire, Relaxed};
use std::time::{Duration, Instant};

/// How often the launcher looks for a deadlock.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// How long every thread must wait before that counts as a deadlock in a process that handles signals.
const SIGNAL_GRACE: Duration = Duration::from_secs(1);

/// The strategies that successive seeds select, each with its number of changes. For priorities that number is the
/// depth of PCT minus one. A bug of depth 1 needs no strategy of its own, because a deeper run finds it too.
const STRATEGIES: [(u32, u32); 8] = [
    (strategy::UNIFORM, 0),
    (strategy::PRIORITIES, 1),
    (strategy::ACCESSES, 0),
    (strategy::STARVATION, 1),
    (strategy::PRIORITIES, 2),
    (strategy::ACCESSES, 0),
    (strategy::STARVATION, 3),
    (strategy::ACCESSES, 0),
];

/// The same for an MPI job, with their names.
const JOB_STRATEGIES: [(u32, &str); 4] = [
    (DELAYS, "delays"),
    (MATCHES, "other matches"),
    (UNBUFFERED, "no buffering"),
    (DELAYS | MATCHES, "delays and other matches"),
];

/// The parameters of one adversarial run.
#[derive(Clone, Debug, Default)]
pub struct Chaos {
    /// Selects the strategy, and seeds its random choices.
    pub seed: u64,
    /// How many scheduling points earlier runs had, or 0.
    pub expected_points: u64,
    /// The addresses of instructions that raced in earlier runs.
    pub accesses: Vec<u64>,
    /// The run is ended after this time.
    pub timeout: Option<Duration>,
}

/// A seed that differs from call to call. It is short enough to be typed, and to be exact as a JSON number.
pub fn random_seed() -> u64 {
    RandomState::new().hash_one(0) >> 32
}

impl Chaos {
    fn strategy(&self) -> (u32, u32) {
        match STRATEGIES[(self.seed % STRATEGIES.len() as u64) as usize] {
            (strategy::ACCESSES, _) if self.accesses.is_empty() => (strategy::PRIORITIES, (self.seed / 8 % 3) as u32),
            chosen => chosen,
        }
    }

    fn job_strategy(&self) -> (u32, &'static str) {
        JOB_STRATEGIES[(self.seed % JOB_STRATEGIES.len() as u64) as usize]
    }

    /// Passes the parameters to the runtime.
    pub(super) fn install(&self, control: &Control, is_rank: bool) {
        let shared = &control.scheduler.chaos;
        shared.seed.store(self.seed, Relaxed);
        if is_rank {
            return control.rank.chaos.store(self.job_strategy().0, Relaxed);
        }
        let (strategy, changes) = self.strategy();
        shared.strategy.store(strategy, Relaxed);
        shared.changes.store(changes, Relaxed);
        shared.expected_points.store(self.expected_points, Relaxed);
        shared.accesses.iter().zip(&self.accesses).for_each(|(word, &address)| word.store(address, Relaxed));
    }

    /// Describes the finished run of an MPI job.
    pub fn described_for_job(&self, hang: Option<Hang>) -> manifest::Chaos {
        manifest::Chaos { seed: self.seed, strategy: self.job_strategy().1.to_owned(), points: 0, hang }
    }

    /// Describes the finished run for the manifest.
    pub(super) fn described(&self, control: &Control, hang: Option<Hang>) -> manifest::Chaos {
        if control.rank.chaos.load(Relaxed) != 0 {
            return self.described_for_job(hang);
        }
        let strategy = match self.strategy() {
            (strategy::UNIFORM, _) => "uniform".to_owned(),
            (strategy::STARVATION, _) => "starvation".to_owned(),
            (strategy::ACCESSES, _) => "racing accesses".to_owned(),
            (_, changes) => format!("PCT depth {}", changes + 1),
        };
        manifest::Chaos { seed: self.seed, strategy, points: control.scheduler.chaos.points.load(Relaxed), hang }
    }
}

/// Watches one run for a hang.
#[derive(Debug)]
pub(super) struct HangWatch {
    deadline: Option<Instant>,
    /// Since when every thread of some process has waited, and the scheduler's count of state changes then.
    waiting: Option<(Instant, u64)>,
}

impl HangWatch {
    pub(super) fn start(chaos: &Chaos) -> Self {
        Self { deadline: chaos.timeout.and_then(|timeout| Instant::now().checked_add(timeout)), waiting: None }
    }

    pub(super) fn poll(&mut self, scheduler: &Scheduler) -> Option<Hang> {
        let now = Instant::now();
        let (pid, changes) = (scheduler.deadlock.load(Acquire), scheduler.arrivals.load(Relaxed));
        self.waiting = match self.waiting {
            // A process may end while all its threads wait, as when its parent kills it.
            _ if pid == 0 || !procfs::alive(pid) => None,
            Some((_, before)) if before == changes => self.waiting,
            _ => Some((now, changes)),
        };
        let grace = if scheduler.may_be_signalled.load(Relaxed) == 0 { Duration::ZERO } else { SIGNAL_GRACE };
        if self.waiting.is_some_and(|(since, _)| now - since >= grace) {
            return Some(Hang::Deadlock);
        }
        self.deadline.is_some_and(|deadline| now >= deadline).then_some(Hang::Timeout)
    }
}
