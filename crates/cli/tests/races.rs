//! Tests programs that race on purpose. `relive races` must report each pair of lines that `guests/races/expected.toml`
//! lists for a program, and nothing else.
//!
//! This binary has its own harness, which takes the list of tests from that table.
//! `cargo test --test races -- mutex::late` runs a subset. `RELIVE_TEST_KEEP` keeps the trace of a failed test on disk.

mod harness;
#[path = "races/judge.rs"]
mod judge;
#[path = "races/report.rs"]
mod report;
#[path = "races/table.rs"]
mod table;

use libtest_mimic::{Arguments, Failed, Trial};
use std::collections::BTreeMap;
use std::process::ExitCode;
use std::sync::OnceLock;
use table::{Case, Table};

fn main() -> ExitCode {
    libtest_mimic::run(&Arguments::from_args(), trials()).exit_code()
}

/// If cargo's default harness builds this file, this one test runs all the trials.
#[test]
fn every_program() {
    let arguments = Arguments { test_threads: Some(2), ..Arguments::default() };
    assert!(!libtest_mimic::run(&arguments, trials()).has_failed());
}

fn trials() -> Vec<Trial> {
    let example = || Ok(judge::rejects_wrong_reports(Case::find("neighbours::same_byte"))?);
    let mut trials = vec![
        Trial::test("table::is_sound", || fail_if_any(&Table::of_guests().complaints())),
        Trial::test("table::known_failures_are_sound", || fail_if_any(&wrong_known_failures())),
        Trial::test("judge::notices_what_is_wrong", example),
    ];
    // The runs of a case are variants with the same races, so by default only a sample of them is run.
    let stride = if harness::long() { 1 } else { 8 };
    for case in &Table::of_guests().cases {
        for (index, run) in case.runs.iter().enumerate() {
            let name = case.name(run);
            if index % stride != 0 && !case.every_run && !known_failures().contains_key(name.as_str()) {
                continue;
            }
            let lacking = case.lacking_feature();
            let shown = lacking.map_or(name.clone(), |feature| format!("{name}::skipped_without_{feature}"));
            let trial = Trial::test(shown, move || known(&name, judge::check(case, run)));
            trials.push(trial.with_ignored_flag(lacking.is_some()));
        }
    }
    trials
}

/// A known failure must give exactly its listed wrong result. Everything else must pass.
fn known(name: &str, outcome: Result<(), String>) -> Result<(), Failed> {
    match (outcome, known_failures().get(name)) {
        (Ok(()), None) => Ok(()),
        (Err(cause), None) => Err(cause.into()),
        (Ok(()), Some(known)) => Err(format!("works, but is listed as a known failure: {}", known.reason).into()),
        (Err(cause), Some(known)) if judge::faults(&cause) == known.faults => Ok(()),
        (Err(cause), Some(known)) => Err(format!("fails in another way than by {:?}:\n{cause}", known.faults).into()),
    }
}

/// A line of the file of known failures.
struct Known {
    /// The wrong result, in the form that [`judge::faults`] returns.
    faults: Vec<&'static str>,
    reason: &'static str,
}

/// Parses the reviewed file of known failures. It is sorted, and each line has a case, its wrong result and the reason.
fn known_failures() -> &'static BTreeMap<&'static str, Known> {
    static KNOWN: OnceLock<BTreeMap<&str, Known>> = OnceLock::new();
    KNOWN.get_or_init(|| {
        let lines = include_str!("../../../guests/races/known_failures.tsv").lines();
        let parse = |line: &'static str| match line.split('\t').collect::<Vec<_>>()[..] {
            [name, faults, reason] => (name, Known { faults: faults.split(" & ").collect(), reason }),
            _ => panic!("known_failures.tsv: not three columns: {line}"),
        };
        lines.filter(|line| !line.starts_with('#')).map(parse).collect()
    })
}

/// The errors in the file of known failures, one line each.
fn wrong_known_failures() -> Vec<String> {
    let table = Table::of_guests();
    let exists = |name: &str| table.cases.iter().any(|case| case.runs.iter().any(|run| case.name(run) == name));
    let known = known_failures();
    let wrong = known.iter().filter(|(name, known)| !exists(name) || known.reason.is_empty());
    wrong.map(|(name, _)| format!("known_failures.tsv: {name} is not a case, or has no reason")).collect()
}

fn fail_if_any(complaints: &[String]) -> Result<(), Failed> {
    if complaints.is_empty() { Ok(()) } else { Err(complaints.join("\n").into()) }
}
