//! `--level library`: shared objects and RPC, recorded and replayed by the real binary.
//!
//! This test binary is also the Rust programs that it records, so they can never be out of date. With `RELIVE_PROGRAM`
//! set it runs that program instead of the tests.

#[path = "library/examples.rs"]
mod examples;
#[path = "library/objects.rs"]
mod objects;
#[path = "library/programs.rs"]
mod programs;
#[path = "trial/rng.rs"]
mod rng;
#[path = "library/rpc.rs"]
mod rpc;
#[path = "library/site.rs"]
mod site;
#[path = "trial/timed.rs"]
mod timed;
#[path = "library/timeline.rs"]
mod timeline;
#[path = "library/traces.rs"]
mod traces;

use libtest_mimic::{Arguments, Trial};
use std::process::ExitCode;

fn main() -> ExitCode {
    if let Ok(name) = std::env::var("RELIVE_PROGRAM") {
        programs::run(&name);
        return ExitCode::SUCCESS;
    }
    let trial = |&(name, test): &site::Test| {
        Trial::test(name.trim_start_matches("library::"), move || {
            test();
            Ok(())
        })
    };
    let long = if timed::long() { examples::LONG_TESTS } else { &[] };
    let trials = [examples::TESTS, objects::TESTS, rpc::TESTS, timeline::TESTS, traces::TESTS, long]
        .into_iter()
        .flatten()
        .map(trial)
        .collect();
    libtest_mimic::run(&Arguments::from_args(), trials).exit_code()
}
