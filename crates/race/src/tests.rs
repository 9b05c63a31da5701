//! The detector against an oracle that knows nothing of clocks.
//!
//! `execution.rs` makes executions that a real program could have, `oracle.rs` says
//! by reachability in the graph of their events what races, `detect.rs` hands them
//! to the detector as the runtime does, `random.rs` compares the two; the other files
//! are single cases.

mod clocks;
mod detail;
mod detect;
mod execution;
mod frontier;
mod lasting;
mod leases;
mod oracle;
mod owned;
mod random;
mod recplay;
mod shadow;
mod single;
mod variables;

/// Runs all `long` cases of a property under `RELIVE_LONG=1`, and otherwise a tenth of them.
fn cases(long: u32) -> proptest::test_runner::Config {
    let is_long = std::env::var_os("RELIVE_LONG").is_some_and(|value| value != "0");
    proptest::test_runner::Config::with_cases(if is_long { long } else { long / 10 })
}
