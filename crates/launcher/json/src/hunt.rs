//! The output of `relive hunt --json`.

pub mod why;

use relive_hunt::Costs;
use relive_hunt::recipes::{Rate, Reach};
use relive_race_reports::Document;
use relive_timeline::locks::Report;
use schemars::JsonSchema;
use serde::Serialize;

/// The result of a hunt.
#[derive(Debug, Serialize, JsonSchema)]
pub struct Hunt<'a> {
    /// The number of runs that passed.
    pub passed: u64,
    /// The duration of the hunt.
    pub seconds: f64,
    /// Its first seed.
    pub seed: u64,
    /// The failed run; null if there is none.
    pub failure: Option<&'a Failure>,
    /// The number of runs that were checked for races.
    pub analysed: u64,
    /// A sentence for each data race.
    pub races: &'a [String],
    /// The number of races that `--races` only suspected.
    pub unconfirmed: usize,
    /// The number of undecided analyses.
    pub undecided: u64,
    /// How to decide the first of them.
    pub to_decide: &'a [String],
    /// The number of runs that count neither as passed nor as failed, because of relive's own cost or a collision.
    pub dropped: u64,
    /// The factor by which the program's clocks were slowed, if they were.
    pub clock_divisor: Option<u32>,
    /// What each strategy has cost, without the failed run.
    pub strategies: &'a Costs,
    /// The longest stall of a passing run, in seconds.
    pub longest_stall: f64,
    /// The most runs at a time.
    pub jobs: usize,
    /// What the runs share, if that has kept them to one at a time.
    pub shared: Option<&'a str>,
    /// A phrase for the run that was dropped because it shared something with another one.
    pub collision: Option<&'a str>,
    /// A phrase for the failed run that was dropped because relive had made its wall clock skip seconds.
    pub skipped_seconds: Option<&'a str>,
    /// The runs without relive.
    pub native: Native,
    /// Null without `--again`.
    pub again: Option<Again<'a>>,
}

/// The native runs of a hunt.
#[derive(Debug, Serialize, JsonSchema)]
pub struct Native {
    /// Their number.
    pub runs: u64,
    /// How many of them failed.
    pub failed: usize,
}

/// How a hunt has followed a recipe.
#[derive(Debug, Serialize, JsonSchema)]
pub struct Again<'a> {
    /// How many runs the recipe got on the old build, and how many failed.
    pub old_build: Rate,
    /// How they failed, such as `exited with 1`.
    pub old_failure: &'a str,
    /// The number of aimed runs that passed.
    pub aimed: u64,
    /// What has become of each place of the recipe.
    pub places: &'a [Reach],
    /// Whether the runs reached all those places.
    pub reached: bool,
    /// The delays of the failed run.
    pub holds: &'a [String],
}

/// The failed run, and what relive has found out about it.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "FailedRun")]
pub struct Failure {
    /// The run itself.
    #[serde(flatten)]
    pub run: Run,
    /// The trace's folder.
    pub trace: String,
    /// The command that replays it.
    pub replay: String,
    /// The command that debugs it.
    pub debug: String,
    /// The process in which the failure began, if that is known.
    pub process: Option<Process>,
    /// The rank that failed first, in an MPI job.
    pub rank: Option<u32>,
    /// For a hang, the result of `relive locks`.
    pub locks: Option<Report>,
    /// For a race, the result of `relive races`.
    #[schemars(with = "Option<Document<'static>>")]
    pub races: Option<serde_json::Value>,
    /// The explanation. Null without `--why`, for a race, and if the search for it has failed.
    pub why: Option<why::Why>,
    /// Null unless relive's own cost may be the cause.
    pub own_cost: Option<OwnCost>,
}

/// How a run has failed, and what relive had done to it.
#[derive(Debug, Serialize, JsonSchema)]
pub struct Run {
    /// The run's number, from 1.
    pub run: u64,
    /// How it failed.
    pub kind: Kind,
    /// The failure in one sentence.
    pub description: String,
    /// The run's seed.
    pub seed: u64,
    /// Its strategy.
    pub strategy: String,
    /// A phrase for each of its stalls and variations.
    pub changes: Vec<String>,
    /// Null unless the run did not fail again alone; then the number of runs that overlapped it.
    pub beside: Option<usize>,
}

/// How a run failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// The program exited with another status than 0.
    Exit,
    /// A signal killed it.
    Signal,
    /// It deadlocked.
    Deadlock,
    /// It took longer than `--timeout`. Any hang of an MPI job has this kind.
    Timeout,
    /// The command of `--check` failed.
    Check,
    /// `--races` found a data race.
    Race,
}

/// The process that failed.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "FailedProcess")]
pub struct Process {
    /// Its number, as `--process` takes it.
    pub number: u32,
    /// Its arguments, or only its program if they are unknown.
    pub arguments: Vec<String>,
    /// How it ended, such as `exited with 1`.
    pub ending: String,
}

/// relive can't tell whether its own cost has caused the failure.
#[derive(Debug, Serialize, JsonSchema)]
pub struct OwnCost {
    /// How many times slower than a native run the failed one was, if there was time to measure that.
    pub slowdown: Option<f64>,
}
