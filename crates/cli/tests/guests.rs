//! Runs every guest in every mode, each pair as a separate test.
//!
//! This binary has its own harness, which takes the list of tests from the guest registry.
//! `cargo test --test guests -- replay::mutex` runs a subset. `RELIVE_TEST_RUNS` sets the number of recordings of each
//! guest, and `RELIVE_TEST_KEEP` keeps the trace of a failed replay on disk.

mod harness;

use harness::check::{Mode, check};
use harness::registry::{self, Guest};
use harness::{known, run};
use libtest_mimic::{Arguments, Failed, Trial};
use std::process::{Command, ExitCode};
use std::time::{Duration, Instant};

/// The known ordering pitfalls, by number or by topic. Each must be listed in the `facts` of at least one guest in the
/// registry.
const FACTS: &[&str] =
    &["1", "2", "3", "4", "5", "6", "7", "8", "9", "10", "11", "12", "13", "clocks", "effects", "handlers", "symbols"];

fn main() -> ExitCode {
    let arguments = Arguments::from_args();
    let mut trials = vec![
        Trial::test("registry::is_sound", || fail_if_any(&registry::complaints())),
        Trial::test("registry::covers_every_fact", || fail_if_any(&uncovered())),
        Trial::test("registry::known_failures_are_sound", || fail_if_any(&known::complaints())),
        Trial::test("harness::only_its_symptom_satisfies_a_known_failure", only_its_symptom_satisfies_a_known_failure),
        Trial::test("harness::a_hang_is_a_failure", a_hang_is_a_failure),
    ];
    for &mode in Mode::ALL {
        let guests = registry::guests().iter().filter(|guest| mode.suits(guest));
        for guest in guests.step_by(stride(mode)) {
            let name = format!("{}::{}", mode.name(), guest.name);
            trials.push(Trial::test(name, move || judge(guest, mode)));
        }
    }
    libtest_mimic::run(&arguments, trials).exit_code()
}

/// A mode runs every Nth guest; this returns N. Every guest is recorded and replayed in any case. The modes that repeat
/// this in another way take a sample unless `RELIVE_LONG=1` is set.
fn stride(mode: Mode) -> usize {
    match mode {
        Mode::Native | Mode::Dbi | Mode::Gdb | Mode::Chaos | Mode::Driven if !harness::long() => 4,
        _ => 1,
    }
}

/// Runs `guest` in `mode`. A known failure must fail in the known way, and everything else must pass.
fn judge(guest: &'static Guest, mode: Mode) -> Result<(), Failed> {
    let outcome = check(guest, mode);
    match known::find(&guest.name, mode) {
        Some(known) => Ok(known.judge(outcome)?),
        None => Ok(outcome?),
    }
}

fn only_its_symptom_satisfies_a_known_failure() -> Result<(), Failed> {
    let known = known::parse("guest\treplay\tstatus 125\tthe reason");
    let outcomes = [Err("ended with status 125".to_owned()), Err("does not compile".to_owned()), Ok(())];
    match outcomes.map(|outcome| known.judge(outcome).is_ok()) {
        [true, false, false] => Ok(()),
        accepted => Err(format!("{accepted:?}").into()),
    }
}

fn fail_if_any(complaints: &[String]) -> Result<(), Failed> {
    if complaints.is_empty() { Ok(()) } else { Err(complaints.join("\n").into()) }
}

fn uncovered() -> Vec<String> {
    let covers = |fact: &str| registry::guests().iter().any(|guest| guest.facts.iter().any(|own| own == fact));
    let mut found: Vec<String> =
        FACTS.iter().filter(|fact| !covers(fact)).map(|fact| format!("no guest for fact {fact}")).collect();
    for guest in registry::guests() {
        for fact in guest.facts.iter().filter(|fact| !FACTS.contains(&fact.as_str())) {
            found.push(format!("{} names the unknown fact {fact}", guest.name));
        }
    }
    found
}

/// Without the timeout, a hang would block all later tests.
fn a_hang_is_a_failure() -> Result<(), Failed> {
    let mut shell = Command::new("sh");
    shell.args(["-c", "echo before; sleep 600 & sleep 600"]);
    let started = Instant::now();
    let ended = run::run(shell, &run::Limits { timeout: Duration::from_secs(1), stop: None });
    if ended.status.is_some() || ended.text() != "before\n" || started.elapsed() > Duration::from_secs(60) {
        return Err(format!("{ended:?}").into());
    }
    Ok(())
}
