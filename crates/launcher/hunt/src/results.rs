//! What a hunt has found, and what its other runs have shown.

use crate::experiments::Experiment;
use crate::experiments::identity::{Identity, Usual};
use crate::recipes::Reach;
use crate::runs::capacity::Capacity;
use crate::runs::script::Given;
use crate::{Costs, HuntOptions, Made, Shared, Variation};
use relive_processes::launch::supervise::Outcome;
use relive_session::record::{Plan, Steering};
use relive_trace::manifest::Chaos;
use relive_trace::script::ThreadRun;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

/// How a run failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The program exited with another status than 0, or a signal killed it.
    Ended(Outcome),
    /// Every thread of a process waited for another one.
    Deadlock,
    /// The program took too long.
    Timeout,
    /// The check did not succeed.
    Check(Outcome),
    /// The trace has a data race.
    Race,
}

impl Failure {
    /// A phrase such as "exited with 1". Recipes hold these words.
    pub fn describe(self) -> String {
        match self {
            Self::Ended(outcome) => outcome.describe(),
            Self::Deadlock | Self::Timeout => "hung".to_owned(),
            Self::Check(_) => "failed its check".to_owned(),
            Self::Race => "had a data race".to_owned(),
        }
    }
}

/// relive can't tell whether its own cost has caused a failure.
#[derive(Clone, Copy, Debug)]
pub struct Doubt {
    /// How many times slower than a native run the failed one was, if there was time to measure that.
    pub slowdown: Option<f64>,
}

/// A failed run. Its files are in the scratch folder.
#[derive(Clone, Debug)]
pub struct Found {
    /// The number of the run, from 1.
    pub run: u64,
    /// How it failed.
    pub failure: Failure,
    /// Its seed and strategy.
    pub chaos: Chaos,
    /// Its trace.
    pub trace: PathBuf,
    /// The files with its standard output and standard error. The latter ends with the output of the check.
    pub output: [PathBuf; 2],
    /// Set if relive's own cost may have caused the failure.
    pub doubt: Option<Doubt>,
    /// The number of runs that overlapped it, if it has not failed again without any.
    pub beside: Option<usize>,
    /// Its stalls and variations.
    pub made: Vec<Made>,
    pub(crate) experiment: Experiment,
    pub(crate) identity: Identity,
    /// Its `AT_RANDOM` bytes, and the number of the process that has failed.
    pub(crate) at_random: Option<String>,
    pub(crate) process: u32,
    /// The key of each process, by its index.
    pub(crate) process_keys: Vec<u64>,
    pub(crate) started: SystemTime,
    pub(crate) elapsed: Duration,
    /// `None` if they were not logged, or were too many.
    pub(crate) thread_runs: Option<Vec<ThreadRun>>,
    /// The times and random words that it has read, each after its tag.
    pub(crate) inputs: Vec<[u64; 2]>,
}

impl Found {
    /// A plain run in which the failed process gets from `sources` what it got in this one.
    pub(crate) fn with_inputs(&self, sources: &[usize]) -> Experiment {
        let key = self.process_keys.get(self.process as usize);
        let plan = Plan { random: self.at_random.clone(), ..self.plain().plan };
        Experiment { plan, given: key.map(|&key| Given::of(&self.inputs, key, sources.to_vec())), ..self.plain() }
    }

    /// A plain run with this one's seed and speed of the clocks.
    pub(crate) fn plain(&self) -> Experiment {
        let plan =
            Plan { steering: Steering::Plain, clock_divisor: self.experiment.plan.clock_divisor, ..Plan::default() };
        Experiment { seed: self.chaos.seed, plan, ..Experiment::default() }
    }

    pub(crate) fn cpu_time(&self) -> Duration {
        Duration::from_micros(self.chaos.cpu_us.unwrap_or(0))
    }
}

/// A hunt that has found a failure.
#[derive(Clone, Copy)]
#[expect(missing_debug_implementations, reason = "it holds a function")]
pub struct Catch<'a> {
    /// Its options.
    pub options: &'a HuntOptions<'a>,
    /// Its passing runs.
    pub summary: &'a Summary,
    /// Its failed run.
    pub found: &'a Found,
    /// Is called at the start of each further run.
    pub on_trial: &'a dyn Fn(),
}

/// What the runs that passed have shown.
#[derive(Clone, Debug, Default)]
pub struct Summary {
    /// Their number.
    pub passed: u64,
    /// How many of them were analysed to their end.
    pub analysed: u64,
    /// How many of those have a possible race outside the system's libraries, and no other race.
    pub undecided: u64,
    /// What would decide the first of them.
    pub to_decide: Vec<String>,
    /// A sentence for each data race.
    pub races: Vec<String>,
    /// The pairs of accesses that only a lock's order kept from racing.
    pub candidates: usize,
    /// What relive has said during the first of them, such as that a program was not recorded.
    pub warnings: Vec<String>,
    /// The runs that were still busy at their timeout, and then ended well.
    pub overdue: u64,
    /// The runs in which relive's cost has used up a time limit of the program.
    pub too_slow: u64,
    /// How many times more slowly the program's clocks have run since.
    pub clock_divisor: Option<u32>,
    /// What each strategy has cost.
    pub strategies: Costs,
    /// The longest time for which a run was stalled.
    pub longest_stall: Duration,
    /// The longest wait of a plain run that has lasted until its limit.
    pub longest_sleep: Duration,
    /// The variations for which such a run had a call.
    pub variations: Vec<Variation>,
    /// How many of the runs have followed the recipe.
    pub aimed: u64,
    /// What has become of its places. Empty if no plain run has passed.
    pub places: Vec<Reach>,
    /// Where the failed run was held.
    pub holds: Vec<String>,
    /// The number of native runs.
    pub native_runs: u64,
    /// A phrase for each of those that has failed.
    pub native_failures: Vec<String>,
    /// The most runs that have gone at a time.
    pub jobs: usize,
    /// A phrase for the run that has failed only beside another one with which it shared something. No more such runs follow.
    pub collision: Option<String>,
    /// A phrase for the run that has failed while its wall clock skipped to the next second at each reading.
    pub skipped_seconds: Option<String>,
    pub(crate) capacity: Capacity,
    pub(crate) usual: Usual,
    pub(crate) longest_run: Duration,
    pub(crate) most_cpu_time: Duration,
}

impl Summary {
    /// The number of runs that count neither as passed nor as failed.
    pub fn dropped(&self) -> u64 {
        self.overdue + self.too_slow + u64::from(self.collision.is_some())
    }

    /// What has kept the runs from going in parallel.
    pub fn shared(&self) -> Option<&Shared> {
        self.capacity.obstacle()
    }

    pub(crate) fn longest_run(&self) -> Option<Duration> {
        Some(self.longest_run).filter(|time| !time.is_zero())
    }
}

/// How a hunt ended.
#[derive(Clone, Debug)]
pub enum Hunted {
    /// Every run passed.
    Nothing,
    /// A run failed.
    Found(Box<Found>),
    /// The user ended the hunt with this signal.
    Interrupted(i32),
}
