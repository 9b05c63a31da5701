//! Runs every guest of `guests/registry.toml` in every mode, each pair as a separate test.
//!
//! `cargo test --test guests replay::mutex` runs a subset. `RELIVE_TEST_RUNS` sets the number of recordings of each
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
        for guest in registry::guests().iter().filter(|guest| mode.suits(guest)) {
            let name = format!("{}::{}", mode.name(), guest.name);
            tests.push(Test::new(name, tier(guest, mode), move || judge(guest, mode)));
        }
    }
    tests
}

/// The quick tier runs a quarter of the guests, each in one of the three main modes. The full tier has all in those modes,
/// except that half of the guests leave out the replay without inputs. It also runs each in one of the modes that repeat a
/// main mode in another way; `RELIVE_LONG=1` adds all the rest.
fn tier(guest: &Guest, mode: Mode) -> Tier {
    const MAIN: &[Mode] = &[Mode::Replay, Mode::Environment, Mode::Serial];
    const VARIANTS: &[Mode] =
        &[Mode::Native, Mode::Record, Mode::Syscall, Mode::Dbi, Mode::Gdb, Mode::Chaos, Mode::Driven];
    if mode == Mode::Atomics && guest.more_learn_runs > 0 {
        Tier::Long
    } else if mode == Mode::DebugInfoOnly || chosen(guest, MAIN) == Some(mode) {
        if guest.name.len() % 4 == 1 { Tier::Quick } else { Tier::Full }
    } else if mode == Mode::Replay && Mode::Environment.suits(guest) && guest.name.len().is_multiple_of(2) {
        Tier::Long
    } else if !VARIANTS.contains(&mode) || chosen(guest, VARIANTS) == Some(mode) {
        Tier::Full
    } else {
        Tier::Long
    }
}

/// One of the `modes` that suit `guest`. Its name decides, so a new guest changes nothing for the others.
fn chosen(guest: &Guest, modes: &[Mode]) -> Option<Mode> {
    let suitable: Vec<Mode> = modes.iter().copied().filter(|mode| mode.suits(guest)).collect();
    let number: usize = guest.name.bytes().map(usize::from).sum();
    Some(suitable[number.checked_rem(suitable.len())?])
}

#[test]
fn every_mode_runs_without_relive_long() {
    for &mode in Mode::ALL {
        let runs = |guest: &Guest| mode.suits(guest) && tier(guest, mode) != Tier::Long;
        assert!(registry::guests().iter().any(runs), "{mode:?}");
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
