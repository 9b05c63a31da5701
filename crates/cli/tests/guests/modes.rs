//! Runs every guest of `guests/registry.toml` in every mode, each pair as a separate test.
//!
//! `cargo test --test guests serial::mutex` runs a subset. `RELIVE_TEST_RUNS` sets the number of recordings of each
//! guest, and `RELIVE_TEST_KEEP` keeps the trace of a failed replay on disk.

use relive_testing::harness::check::{Mode, check};
use relive_testing::harness::registry::{self, Guest};
use relive_testing::harness::{known, run};
use relive_testing::runner::{Test, Tier};
use std::process::Command;
use std::time::Duration;

/// One test for each guest in each mode that suits it.
pub(crate) fn tests() -> Vec<Test> {
    let mut tests = Vec::new();
    for &mode in Mode::ALL {
        for (index, guest) in registry::guests().iter().filter(|guest| mode.suits(guest)).enumerate() {
            let name = format!("{}::{}", mode.name(), guest.name);
            tests.push(Test::new(name, tier(guest, index, mode), move || judge(guest, mode)));
        }
    }
    tests
}

/// Every guest always runs at the levels that users get by default, and the other modes rotate. `index` counts the guests
/// of this mode.
fn tier(guest: &Guest, index: usize, mode: Mode) -> Tier {
    /// The quick tier has one in this many guests of a main mode.
    const QUICK_PERIOD: usize = 12;
    match mode {
        Mode::Atomics if guest.more_learn_runs > 0 => Tier::Long,
        Mode::Replay | Mode::Environment | Mode::Serial | Mode::DebugInfoOnly if index.is_multiple_of(QUICK_PERIOD) => {
            Tier::Quick
        }
        Mode::Replay if Mode::Environment.suits(guest) => Tier::Matrix,
        Mode::Native
        | Mode::Record
        | Mode::Syscall
        | Mode::Preloaded
        | Mode::Dbi
        | Mode::Gdb
        | Mode::Chaos
        | Mode::Driven
            if index > 0 =>
        {
            Tier::Matrix
        }
        _ => Tier::Full,
    }
}

/// Runs `guest` in `mode`. A known failure must fail in the known way, and everything else must pass.
fn judge(guest: &Guest, mode: Mode) -> Result<(), String> {
    let outcome = check(guest, mode);
    match known::find(&guest.name, mode) {
        Some(known) => known.judge(outcome),
        None => outcome,
    }
}

#[test]
fn the_registry_and_its_known_failures_are_sound() {
    assert_eq!(registry::complaints(), [""; 0]);
    assert_eq!(known::complaints(), [""; 0]);
}

#[test]
fn only_its_symptom_satisfies_a_known_failure() {
    let known = known::parse("guest\treplay\tstatus 125\tthe reason");
    let outcomes = [Err("ended with status 125".to_owned()), Err("does not compile".to_owned()), Ok(())];
    assert_eq!(outcomes.map(|outcome| known.judge(outcome).is_ok()), [true, false, false]);
}

/// Without the timeout, a hang would block all later tests.
#[test]
fn a_hang_is_a_failure() {
    let mut shell = Command::new("sh");
    shell.args(["-c", "echo before; sleep 6000 & sleep 6000"]);
    let ended = run::run(shell, &run::Limits { timeout: Duration::from_secs(1), stop: None });
    assert_eq!((ended.status, &*ended.text()), (None, "before\n"));
}
