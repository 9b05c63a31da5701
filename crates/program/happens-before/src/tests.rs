//! Tests the detector against an oracle that uses no clocks.
//!
//! `execution.rs` generates executions that a real program could have. `oracle.rs` decides what races by reachability
//! in the event graph. `detect.rs` feeds the executions to the detector as the runtime does, and `random.rs` compares
//! the two. The other files test individual cases.

mod access_tracker;
mod clocks;
mod dead_frames;
mod detect;
mod execution;
mod frontier;
mod openmp;
mod oracle;
mod owned;
mod random;
mod recplay;
mod shadow;
mod single;
mod sticky_reads;
mod variables;

/// Runs all `long` cases of a property under `RELIVE_LONG=1`, and otherwise a tenth of them.
fn cases(long: u32) -> proptest::test_runner::Config {
    let is_long = std::env::var_os("RELIVE_LONG").is_some_and(|value| value != "0");
    proptest::test_runner::Config::with_cases(if is_long { long } else { long / 10 })
}
