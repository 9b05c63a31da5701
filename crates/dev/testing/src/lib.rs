//! The runner and the fixtures of relive's integration tests. Nothing that ships depends on this crate.
//!
//! A test binary sets `harness = false`, and its root has these lines. The first two replace the standard `#[test]` in
//! every module.
//!
//! ```text
//! #[macro_use]
//! extern crate relive_testing;
//!
//! main!();
//! ```
#![deny(unsafe_code)]
#![allow(clippy::missing_panics_doc, clippy::missing_errors_doc, reason = "a panic or an error fails the calling test")]
#![allow(clippy::return_self_not_must_use, reason = "assertions return their subject, so that they can be chained")]

pub mod guest;
pub mod harness;
pub mod mpi;
pub mod needs;
pub mod readers;
pub mod replay_check;
pub mod rng;
pub mod runner;
pub mod sandbox;
pub mod seeds;
pub mod site;
pub mod stepping;
pub mod stress;
pub mod text;
pub mod timed;

pub use relive_testing_macro::test;

use std::path::Path;
use std::sync::OnceLock;

/// What relive says before it replays a program without its inputs.
pub const RUNS_AGAIN: &str = "relive: the trace has no inputs, so the program runs again, on real files and sockets";

/// The root of the repository.
pub const REPOSITORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../..");

/// The paths that cargo gives only to the test binary, while it compiles it.
pub struct Build {
    /// The `relive` binary, in the tests of its own package.
    pub binary: Option<&'static str>,
    /// A folder for files that outlive a run, such as compiled guests. Unit tests have none.
    pub scratch: Option<&'static str>,
}

static BUILD: OnceLock<Build> = OnceLock::new();

/// Runs the tests of this binary, and returns its exit code. The argument is a function that makes further tests.
#[macro_export]
macro_rules! run_tests {
    ($generated:expr) => {
        $crate::runner::run(
            $crate::Build { binary: option_env!("CARGO_BIN_EXE_relive"), scratch: option_env!("CARGO_TARGET_TMPDIR") },
            $generated,
        )
    };
}

/// Defines `main` for a binary whose tests are all functions.
#[macro_export]
macro_rules! main {
    () => {
        fn main() -> std::process::ExitCode {
            $crate::run_tests!(Vec::new)
        }
    };
}

fn binary() -> &'static str {
    BUILD.get().and_then(|build| build.binary).expect("a test of the package relive")
}

fn scratch() -> &'static Path {
    Path::new(BUILD.get().and_then(|build| build.scratch).expect("an integration test"))
}

fn is_set(variable: &str) -> bool {
    std::env::var_os(variable).is_some_and(|value| value != "0")
}

/// Whether `RELIVE_LONG=1` asks for every variant and repetition.
pub fn long() -> bool {
    is_set("RELIVE_LONG")
}

/// How often to repeat something: `default` times, or `exhaustive` times under `RELIVE_LONG=1`.
pub fn repetitions(default: usize, exhaustive: usize) -> usize {
    if long() { exhaustive } else { default }
}

/// Recordings of each argument line or case: `RELIVE_TEST_RUNS`, or else one, and two under `RELIVE_LONG=1`.
/// Callers that need two different recordings make more until they have them.
fn runs() -> usize {
    std::env::var("RELIVE_TEST_RUNS").ok().and_then(|text| text.parse().ok()).unwrap_or(repetitions(1, 2))
}
