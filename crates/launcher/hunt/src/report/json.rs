//! The verdict and the decider of `relive hunt --why --json`. The doc comments are descriptions in
//! `docs/hunt.schema.json`.

use relive_why::json::Site;
use schemars::JsonSchema;
use serde::Serialize;

/// What a failure depends on, or why that is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Verdict {
    /// Preemptions, or the order of the threads.
    DependsOnSchedule,
    /// A stall of a thread or process.
    DependsOnStall,
    /// A short read, or the order of a folder's entries.
    DependsOnVariation,
    /// The time that a clock shows.
    DependsOnClock,
    /// Random bytes.
    DependsOnRandom,
    /// A load that passes an earlier store.
    MissingFence,
    /// One match or completion of an MPI job.
    DependsOnChoice,
    /// A run of the MPI job with the same matches passed.
    NoChoice,
    /// No run passed.
    AlwaysFails,
    /// The hunt had a passing run, but no schedule passed with the inputs of the failing one.
    NoPassingTrial,
    /// relive could not make the failure happen again.
    DoesNotRepeat,
    /// The run has too many context switches to shrink.
    TooLong,
    /// The time or the runs were used up.
    OutOfTime,
    /// The search was interrupted.
    Interrupted,
}

/// The stall, variation or input that causes a failure.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(untagged)]
pub enum Trigger {
    /// Stalls or variations.
    Changes {
        /// The first and the last of them.
        changes: Vec<TimedVisit>,
        /// How many there are.
        count: usize,
        /// The length of the last stall in the passing run, in seconds.
        passes_with: f64,
        /// A wait of another thread that has expired during that stall.
        wait: Option<Box<TimedVisit>>,
        /// A call of another process that has overtaken the stalled one.
        overtaking: Option<Box<Visit>>,
        /// How many times more slowly the clocks of both runs went.
        clock_divisor: Option<u32>,
    },
    /// A stall during which a new second begins.
    EndOfSecond {
        /// That stall.
        changes: Vec<TimedVisit>,
    },
    /// A time, or random bytes.
    Input {
        /// The reading that decides, if it is known, and the next one if the clock must pass a limit between the two.
        readings: Vec<Visit>,
    },
}

/// A point in the run of a thread.
#[derive(Debug, Serialize, JsonSchema)]
pub struct Visit {
    /// The number of the process.
    pub(super) process: u32,
    /// The system call there, if there is one.
    pub(super) call: Option<&'static str>,
    /// The place, if a replay has found it.
    pub(super) site: Option<Site>,
}

/// A stall, a variation or a wait.
#[derive(Debug, Serialize, JsonSchema)]
pub struct TimedVisit {
    #[serde(flatten)]
    pub(super) visit: Visit,
    /// The length of the stall, or the limit of the wait. Null for a variation.
    pub(super) seconds: Option<f64>,
}
