//! `--chaos`: the launcher's side of an adversarial schedule. It turns a seed into a strategy, and ends a run that
//! deadlocks or takes too long.

use super::probe::Probe;
use relive_host::launch::signals::BlockedSignals;
use relive_host::procfs;
use relive_host::sampler::Sampler;
use relive_trace::control::Control;
use relive_trace::control::rank::chaos::{DELAYS, MATCHES, UNBUFFERED};
use relive_trace::control::scheduler::{Scheduler, option, strategy};
use relive_trace::manifest::{self, Hang};
use serde::{Deserialize, Serialize};
use std::ffi::OsString;
use std::hash::{BuildHasher, RandomState};
use std::path::Path;
use std::sync::atomic::Ordering::{Acquire, Relaxed};
use std::time::{Duration, Instant};

/// How often the launcher looks for a deadlock.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// How long every thread must wait in a process that handles signals, before the probe decides whether one may come.
const SIGNAL_GRACE: Duration = Duration::from_secs(1);
/// The first probe comes after twice the time of the longest run that has passed, or else after this time.
const FIRST_PROBE: Duration = Duration::from_millis(300);

/// The strategies that successive seeds select, each with its number of changes. For priorities that number is the
/// depth of PCT minus one. A bug of depth 1 needs no strategy of its own, because a deeper run finds it too.
const STRATEGIES: [(u32, u32); 8] = [
    (strategy::UNIFORM, 0),
    (strategy::PRIORITIES, 1),
    (strategy::ACCESSES, 0),
    (strategy::STARVATION, 1),
    (strategy::PRIORITIES, 2),
    (strategy::FEW_OBJECTS, 0),
    (strategy::STARVATION, 3),
    (strategy::HOLD_BACK, 0),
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
    /// The run is ended after this time.
    pub timeout: Option<Duration>,
    /// Some waits end without a wake-up.
    pub wakes_spuriously: bool,
    /// The command that says whether the run of a trace is stuck, by exiting with 66. Empty if there is none.
    pub probe: Vec<OsString>,
    /// What a hunt has planned for this run.
    pub plan: Plan,
}

/// What a hunt tells the launcher about the schedule of one run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Plan {
    /// How many scheduling points earlier runs had, as in [`manifest::Chaos::process_points`].
    pub expected_points: Vec<(u8, u64)>,
    /// The addresses of instructions that raced in earlier runs.
    pub accesses: Vec<u64>,
    /// The `AT_RANDOM` bytes of an earlier run, in hexadecimal, if this one is to have the same.
    pub random: Option<String>,
    /// How long the longest run has taken that has passed.
    pub longest_run: Option<Duration>,
    /// What chooses the schedule.
    pub steering: Steering,
    /// The path of a [script file](relive_trace::script), in which the run logs its turns.
    pub script: Option<String>,
    /// The folder that has, under the number of each rank, the [choices](relive_trace::control::rank::choices) for it.
    pub choices: Option<OsString>,
}

/// What chooses the schedule of an adversarial run. The seed always chooses the rest, such as whether `free` poisons.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Steering {
    /// The seed.
    #[default]
    Seed,
    /// Another seed.
    OtherSeed(u64),
    /// The script.
    Script,
    /// [`Plan::accesses`] are pairs, and the second of each waits for the first.
    RaceOrder,
    /// A thread sleeps before one of [`Plan::accesses`].
    Delay {
        /// How many arrivals there pass first.
        passing: u32,
        /// For how long it sleeps.
        time: Duration,
    },
}

/// The seed with this `number` after `first` among those that leave a job's sends buffered.
#[must_use]
pub fn job_seed_with_buffering(first: u64, number: u64) -> u64 {
    let is_buffered = |seed: &u64| JOB_STRATEGIES[(seed % JOB_STRATEGIES.len() as u64) as usize].0 & UNBUFFERED == 0;
    (0..u64::MAX).map(|step| first.wrapping_add(step)).filter(is_buffered).nth(number as usize).unwrap_or(first)
}

/// A seed that differs from call to call. It is short enough to be typed, and to be exact as a JSON number.
pub fn random_seed() -> u64 {
    RandomState::new().hash_one(0) >> 32
}

impl Chaos {
    fn schedule_seed(&self) -> u64 {
        if let Steering::OtherSeed(seed) = self.plan.steering { seed } else { self.seed }
    }

    fn strategy(&self) -> (u32, u32) {
        let seed = self.schedule_seed();
        match (self.plan.steering, STRATEGIES[(seed % STRATEGIES.len() as u64) as usize]) {
            (Steering::Script, _) => (strategy::SCRIPT, 0),
            (Steering::Delay { passing, .. }, _) => (strategy::DELAYED_ACCESS, passing),
            (Steering::RaceOrder, _) => (strategy::RACE_ORDER, 0),
            // It switches at random too, so it finds most of what the runs that it replaces would find.
            (_, (strategy::UNIFORM, _)) if !seed.is_multiple_of(32) => {
                (strategy::DELAYED_STORES, (seed % 32 != 16).into())
            }
            // Without known races the strategy has only libc's unlocked state, so it needs fewer runs.
            (_, (strategy::ACCESSES, _)) if self.plan.accesses.is_empty() && seed % 32 != 2 => {
                (strategy::FEW_OBJECTS, 0)
            }
            // These runs sleep longest, so they are few.
            (_, (strategy::STARVATION, _)) if seed % 16 == 14 => (strategy::SLOW_THREADS, 1),
            (_, chosen) => chosen,
        }
    }

    /// The period is prime to the number of strategies, so each of those meets each option.
    fn options(&self) -> u32 {
        let by_seed = [0, option::POISONS, option::DELAYS_EXEC][(self.seed % 3) as usize];
        by_seed | if self.wakes_spuriously { option::WAKES_SPURIOUSLY } else { 0 }
    }

    fn job_strategy(&self) -> (u32, &'static str) {
        JOB_STRATEGIES[(self.seed % JOB_STRATEGIES.len() as u64) as usize]
    }

    /// Passes the parameters to the runtime.
    pub(super) fn install(&self, control: &Control, is_rank: bool) {
        let shared = &control.scheduler.chaos;
        shared.seed.store(self.schedule_seed(), Relaxed);
        if is_rank {
            return control.rank.chaos.store(self.job_strategy().0, Relaxed);
        }
        let (strategy, changes) = self.strategy();
        shared.strategy.store(strategy, Relaxed);
        shared.options.store(self.options(), Relaxed);
        shared.options_seed.store(self.seed, Relaxed);
        if let Steering::Delay { time, .. } = self.plan.steering {
            shared.delay_us.store(time.as_micros() as u64, Relaxed);
        }
        let path = self.plan.script.as_deref().filter(|path| path.len() < shared.script_path.len()).unwrap_or_default();
        for (slot, byte) in shared.script_path.iter().zip(path.bytes()) {
            slot.store(byte, Relaxed);
        }
        shared.changes.store(changes, Relaxed);
        for &(slot, points) in &self.plan.expected_points {
            shared.expected_points[usize::from(slot)].store(points, Relaxed);
        }
        shared.accesses.iter().zip(&self.plan.accesses).for_each(|(word, &address)| word.store(address, Relaxed));
    }

    /// Describes the finished run of an MPI job.
    pub fn described_for_job(&self, hang: Option<Hang>) -> manifest::Chaos {
        manifest::Chaos {
            seed: self.seed,
            strategy: self.job_strategy().1.to_owned(),
            hang,
            ..manifest::Chaos::default()
        }
    }

    /// Describes the finished run for the manifest.
    pub(super) fn described(&self, control: &Control, hang: Option<Hang>) -> manifest::Chaos {
        if control.rank.chaos.load(Relaxed) != 0 {
            return self.described_for_job(hang);
        }
        let counts = control.scheduler.chaos.points.iter().map(|points| points.load(Relaxed));
        let process_points: Vec<_> = (0..=u8::MAX).zip(counts).filter(|&(_, points)| points != 0).collect();
        let strategy = match self.strategy() {
            (strategy::UNIFORM, _) => "uniform".to_owned(),
            (strategy::STARVATION, _) => "starvation".to_owned(),
            (strategy::SLOW_THREADS, _) => "slow threads".to_owned(),
            (strategy::ACCESSES, _) => "racing accesses".to_owned(),
            (strategy::HOLD_BACK, _) => "holding back".to_owned(),
            (strategy::DELAYED_ACCESS, _) => "delayed access".to_owned(),
            (strategy::SCRIPT, _) => "script".to_owned(),
            (strategy::DELAYED_STORES, _) => "delayed stores".to_owned(),
            (strategy::RACE_ORDER, _) => "order of races".to_owned(),
            (strategy::FEW_OBJECTS, _) => "few objects".to_owned(),
            (_, changes) => format!("PCT depth {}", changes + 1),
        };
        manifest::Chaos {
            seed: self.seed,
            strategy,
            points: process_points.iter().map(|&(_, points)| points).max().unwrap_or(0),
            process_points,
            hang,
            poisons: self.options() & option::POISONS != 0,
        }
    }
}

/// Watches one run for a hang.
#[derive(Debug)]
pub(super) struct HangWatch {
    deadline: Option<Instant>,
    /// Follows the scheduler's count of state changes while every thread of some process waits.
    waiting: Sampler<Option<u64>>,
    probe: Probe,
}

impl HangWatch {
    pub(super) fn start(chaos: &Chaos, folder: &Path, manifest: &manifest::Manifest) -> Self {
        let now = Instant::now();
        let due = chaos.plan.longest_run.map_or(FIRST_PROBE, |longest| longest * 2);
        let probe = Probe::new(&chaos.probe, folder, manifest, due);
        Self { probe, deadline: chaos.timeout.and_then(|timeout| now.checked_add(timeout)), waiting: Sampler::new(now) }
    }

    pub(super) fn poll(&mut self, scheduler: &Scheduler, blocked: &BlockedSignals) -> Option<Hang> {
        let now = Instant::now();
        let pid = scheduler.deadlock.load(Acquire);
        let changes = scheduler.arrivals.load(Relaxed);
        // A process may end while all its threads wait, as when its parent kills it.
        let all_wait = pid != 0 && procfs::alive(pid);
        self.waiting.sample(all_wait.then_some(changes), now);
        let is_stuck = if all_wait && scheduler.may_be_signalled.load(Relaxed) == 0 {
            true
        } else {
            (!all_wait || self.waiting.standstill(now) >= SIGNAL_GRACE) && self.probe.poll(scheduler, blocked)
        };
        if is_stuck {
            return Some(Hang::Deadlock);
        }
        self.deadline.is_some_and(|deadline| now >= deadline).then_some(Hang::Timeout)
    }
}
