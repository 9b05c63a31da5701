//! `relive hunt`: perturbs the runs of a program until one fails, and then removes perturbations until one decides.
//!
//! `generators` propose `experiments`, and `runs` makes them. `search` does that until a run fails, `causes` finds what
//! the failure needs, `report` describes that, and `recipes` bring it about in a later build.
#![forbid(unsafe_code)]

mod causes;
mod error;
mod experiments;
mod generators;
pub mod recipes;
pub mod report;
mod results;
mod runs;
mod search;

pub use causes::{ByChanges, ByInput, BySchedule, Cause, Explanation, Pair, Source, choices, explain};
pub use error::HuntError;
pub use experiments::RUNS_MAX;
pub use experiments::changes::Made;
pub use generators::{Costs, Findings, Variation};
pub use relive_runners::NoTest;
pub use results::{Catch, Doubt, Failure, Found, Hunted, Summary};
pub use runs::company::runs_under_way;
pub use runs::footprint::Shared;
pub use runs::launchers::{Request, Requests};
pub use runs::test_programs::TestPrograms;
pub use search::hunt;
use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// What to hunt in, and for how long.
#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag of the command line")]
pub struct HuntOptions<'a> {
    /// The `relive` executable.
    pub relive: &'a Path,
    /// The program and its arguments.
    pub command: &'a [OsString],
    /// Where that command comes from, if it stands in for a test runner.
    pub test_programs: Option<&'a TestPrograms>,
    /// Further options for `relive record`.
    pub record_options: &'a [OsString],
    /// The absolute path of an empty folder for the runs. The caller removes it.
    pub scratch: &'a Path,
    /// The most runs.
    pub runs: u64,
    /// Only the first run, and one that may hang, goes on after this time.
    pub time: Option<Duration>,
    /// A run or a check that takes longer has failed.
    pub timeout: Duration,
    /// The most that the stalls of one run add up to.
    pub max_stall: Duration,
    /// What some runs change besides the timing.
    pub variations: &'a [Variation],
    /// The first seed. The further ones are the next numbers.
    pub seed: u64,
    /// How many runs go in parallel. Without it, that follows from what they share and need.
    pub jobs: Option<usize>,
    /// Each job has its own loopback, `/tmp` and view of the working folder.
    pub is_isolated: bool,
    /// A shell command that judges a run by its output.
    pub check: Option<&'a OsStr>,
    /// A run counts even if its test runner says that it ran no test.
    pub allows_no_tests: bool,
    /// Every run is analysed, and a data race is a failure.
    pub fails_on_races: bool,
    /// Files that hide races.
    pub suppressions: &'a [PathBuf],
    /// Each run logs its thread runs, so that [`explain`] can start from the failed one.
    pub logs_thread_runs: bool,
    /// Most runs follow this recipe.
    pub again: Option<recipes::Again<'a>>,
}
