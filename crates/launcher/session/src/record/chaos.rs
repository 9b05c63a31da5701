//! `--chaos`: the launcher's side of an adversarial schedule. It turns a seed into a strategy.

use super::hangs::Ending;
use super::strategies::Strategy;
use relive_sys::linux::clock;
use relive_trace::control::Control;
use relive_trace::control::rank::chaos::{DELAYS, MATCHES, UNBUFFERED};
use relive_trace::control::scheduler::{option, program_key, strategy};
use relive_trace::manifest::{self, Hang};
use relive_trace::script::source;
use serde::{Deserialize, Serialize};
use std::ffi::OsString;
use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// `--vary clock` sets the wall clock ahead by less than this, so that a day ends during the run.
const DAY: Duration = Duration::from_hours(24);

/// The strategies that successive seeds select for an MPI job, with their names.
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
    /// The process id of the hunt that has started the launcher. The run is ended if that process ends.
    pub hunt: Option<u32>,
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
    /// Unless this is 0, the run gets the plain strategy after this time, and as much again if it is busy at its timeout.
    pub overtime: Duration,
    /// How many switches each process may spread over its points, or 0 for the number of a short run.
    pub switches: u64,
    /// The names of the programs that get the plain strategy.
    pub spared: Vec<String>,
    /// The program's clocks run this many times more slowly than the kernel's.
    pub clock_divisor: Option<u32>,
    /// What chooses the schedule.
    pub steering: Steering,
    /// The path of a [script file](relive_trace::script), in which the run logs its turns.
    pub script: Option<String>,
    /// The path of a [file of stalls](relive_trace::stalls).
    pub stalls: Option<String>,
    /// The most that those stalls add up to.
    pub stall_time: Duration,
    /// The program's wall clock is set ahead, so that a day of UTC ends after this time.
    pub day_ends_after: Option<Duration>,
    /// The folder that has, under the number of each rank, the [choices](relive_trace::control::rank::choices) for it.
    pub choices: Option<OsString>,
}

/// What chooses the schedule of an adversarial run. The seed always chooses the rest, such as whether `free` poisons.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Steering {
    /// The seed.
    #[default]
    Seed,
    /// The threads take turns, as in an ordinary serial recording.
    Plain,
    /// The same, with the stalls in [`Plan::stalls`].
    Stalls,
    /// The same, with a variation of `hunt --vary`.
    Variation,
    /// Another seed.
    OtherSeed(u64),
    /// This seed gives the threads their priorities, and [`Plan::stalls`] holds some at [`Plan::accesses`].
    Holds(u64),
    /// The strategy of delayed stores, with this seed.
    DelayedStores(u64),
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

impl Steering {
    /// Whether the threads take turns.
    pub fn is_plain(self) -> bool {
        matches!(self, Self::Plain | Self::Stalls | Self::Variation)
    }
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
        match self.plan.steering {
            Steering::OtherSeed(seed) | Steering::Holds(seed) | Steering::DelayedStores(seed) => seed,
            _ => self.seed,
        }
    }

    fn strategy(&self) -> Strategy {
        let (name, code, changes) = match self.plan.steering {
            Steering::Seed | Steering::OtherSeed(_) => {
                return Strategy::of_seed(self.schedule_seed(), !self.plan.accesses.is_empty());
            }
            Steering::Plain => ("plain", strategy::PLAIN, 0),
            Steering::Stalls => ("stalls", strategy::PLAIN, 0),
            Steering::Variation => ("variation", strategy::PLAIN, 0),
            Steering::Holds(_) => ("holds", strategy::FIXED_ORDER, 0),
            Steering::DelayedStores(seed) => ("delayed stores", strategy::DELAYED_STORES, (seed % 2) as u32),
            Steering::Script => ("script", strategy::SCRIPT, 0),
            Steering::Delay { passing, .. } => ("delayed access", strategy::DELAYED_ACCESS, passing),
            Steering::RaceOrder => ("order of races", strategy::RACE_ORDER, 0),
        };
        Strategy { name, code, changes }
    }

    /// The period is prime to the number of strategies, so each of those meets each option.
    fn options(&self) -> u32 {
        let by_seed = [0, option::POISONS, option::DELAYS_EXEC][(self.seed % 3) as usize];
        by_seed | if self.wakes_spuriously { option::WAKES_SPURIOUSLY } else { 0 }
    }

    pub(super) fn poisons(&self) -> bool {
        self.options() & option::POISONS != 0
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
        let Strategy { code, changes, .. } = self.strategy();
        shared.strategy.store(code, Relaxed);
        shared.options.store(self.options(), Relaxed);
        shared.options_seed.store(self.seed, Relaxed);
        if let Steering::Delay { time, .. } = self.plan.steering {
            shared.delay_us.store(time.as_micros() as u64, Relaxed);
        }
        for (room, path) in [(&shared.script_path, &self.plan.script), (&shared.stalls_path, &self.plan.stalls)] {
            let path = path.as_deref().filter(|path| path.len() < room.len()).unwrap_or_default();
            room.iter().zip(path.bytes()).for_each(|(slot, byte)| slot.store(byte, Relaxed));
        }
        shared.switches.store(self.plan.switches, Relaxed);
        for (word, name) in shared.spared.iter().zip(&self.plan.spared) {
            word.store(program_key(name.as_bytes()), Relaxed);
        }
        shared.clock_divisor.store(self.plan.clock_divisor.unwrap_or(1), Relaxed);
        for id in (0..source::CLOCKS).filter(|id| !source::CPU_CLOCKS.contains(id)) {
            shared.clock_origins[id].store(clock::now(id), Relaxed);
        }
        if let Some(left) = self.plan.day_ends_after {
            let end_ns = clock::now(source::REALTIME) + left.as_nanos() as u64;
            shared.wall_clock_offset_ns.store(end_ns.next_multiple_of(DAY.as_nanos() as u64) - end_ns, Relaxed);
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

    /// The name of the strategy, unless the program is an MPI job.
    pub fn strategy_name(&self) -> String {
        self.strategy().name.to_owned()
    }

    /// Whether the strategy lets threads sleep that could run.
    pub(super) fn delays_threads(&self) -> bool {
        matches!(
            self.strategy().code,
            strategy::WOKEN_FIRST | strategy::STARVATION | strategy::SLOW_THREADS | strategy::DELAYED_ACCESS
        )
    }

    /// Describes the finished run for the manifest.
    pub(super) fn described(&self, control: &Control, ending: Ending) -> manifest::Chaos {
        let Ending { hang, was_busy, cpu_time } = ending;
        if control.rank.chaos.load(Relaxed) != 0 {
            return self.described_for_job(hang);
        }
        let counts = control.scheduler.chaos.points.iter().map(|points| points.load(Relaxed));
        let process_points: Vec<_> = (0..=u8::MAX).zip(counts).filter(|&(_, points)| points != 0).collect();
        manifest::Chaos {
            seed: self.seed,
            strategy: self.strategy_name(),
            cpu_us: Some(cpu_time.as_micros() as u64),
            was_busy,
            clock_divisor: self.plan.clock_divisor,
            points: process_points.iter().map(|&(_, points)| points).max().unwrap_or(0),
            process_points,
            hang,
            poisons: self.poisons(),
        }
    }
}
