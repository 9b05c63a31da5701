//! `relive hunt` and `relive record --chaos`.

mod again;
mod controls;
mod cost;
mod fences;
mod files;
mod jobs;
mod litmus;
mod runners;
mod stalls;
mod why;
mod windows;

use super::{shell, succeeds, with_guest};
use relive_testing::repetitions;
use relive_testing::sandbox::Sandbox;
use serde_json::Value;

const GUESTS: &str = include_str!("../../../../../guests/hunt/guests.tsv");
/// The guests of a run without `RELIVE_LONG=1`: one for each kind of failure, and one that needs the race detector.
const QUICK: [&str; 4] = ["early_teardown.c", "lost_update.c", "overdraft.c", "transfer.c"];
/// Of all guests, this many may go unfound in 1,000 runs.
const MISSES_MAX: usize = 4;

/// The name of each guest to test, and the ways in which it can fail.
fn guests() -> impl Iterator<Item = (&'static str, &'static str)> {
    let rows = GUESTS.lines().skip(1).map(|line| line.split('\t').collect::<Vec<_>>());
    rows.map(|row| (row[0], row[2])).filter(|(name, _)| repetitions(0, 1) == 1 || QUICK.contains(name))
}

/// Hunts with the trace going to `./found`. Returns the exit status and the result.
fn hunt(sandbox: &Sandbox, arguments: &str) -> (Option<i32>, Value) {
    let run = shell(sandbox, &format!("$RELIVE hunt --json --seed 1 -o found {arguments}"));
    (run.status, serde_json::from_str(&run.stdout).unwrap_or_else(|_| panic!("{run:?}")))
}

#[test(full)]
fn rare_bugs_are_found_and_each_trace_replays_to_the_same_failure() {
    let mut missed = Vec::new();
    for (name, kinds) in guests() {
        let sandbox = with_guest(&format!("hunt/{name}"));
        let (status, result) = hunt(&sandbox, "-n1000 -j2 -- ./program");
        if status == Some(0) {
            missed.push(name);
            continue;
        }
        let kind = result["failure"]["kind"].as_str().unwrap();
        assert!(status == Some(66) && kinds.split(',').any(|known| known == kind), "{name}: {result}");
        let replayed = shell(&sandbox, &result["failure"]["replay"].as_str().unwrap().replacen("relive", "$RELIVE", 1));
        let description = result["failure"]["description"].as_str().unwrap();
        let is_same = match kind {
            "exit" => description.ends_with(&format!("exited with {}", replayed.status.unwrap())),
            "signal" => replayed.stderr.contains(&format!("{}, as recorded", description.rsplit(' ').next().unwrap())),
            _ => replayed.stderr.contains("the program deadlocked"),
        };
        assert!(is_same, "{name}: {description}, but the replay: {replayed:?}");
    }
    assert!(missed.len() <= repetitions(0, MISSES_MAX), "not found: {missed:?}");
}

#[test(full)]
fn no_strategy_lets_a_polling_and_a_sleeping_thread_starve_the_others() {
    let sandbox = with_guest("thread/identity.c");
    let (status, result) = hunt(&sandbox, "-n 8 -- ./program 1");
    assert_eq!((status, &result["passed"]), (Some(0), &8.into()), "{result}");
}

#[test(full)]
fn correct_programs_pass_and_leave_no_trace() {
    for (name, _) in guests() {
        let sandbox = with_guest(&format!("hunt/{name}"));
        let runs = repetitions(24, 300);
        let (status, result) = hunt(&sandbox, &format!("-n {runs} -j 2 -- ./program fixed"));
        assert_eq!((status, &result["passed"], &result["failure"]), (Some(0), &runs.into(), &Value::Null), "{name}");
        assert!(!sandbox.path("found").exists() && !sandbox.path("traces").exists(), "{name}");
    }
}

#[test]
fn a_check_judges_the_output_of_each_run() {
    let sandbox = with_guest("serial/racy.c");
    let found = shell(&sandbox, "$RELIVE hunt --seed 1 --check 'grep -qx 3000000' -- ./program lost");
    assert_eq!(found.status, Some(66), "{}", found.stderr);
    assert!(found.stderr.contains("failed: the check exited with 1"), "{}", found.stderr);
    assert!(found.stderr.ends_with("to replay it: relive replay SANDBOX/traces/program-1"), "{}", found.stderr);
    assert_ne!(found.stdout, "3000000\n");
    assert_eq!(succeeds(&sandbox, "$RELIVE replay").stdout, found.stdout);
    assert_eq!(succeeds(&sandbox, "ls -A traces").stdout, "latest\nprogram-1\n");
}

#[test(full)]
fn a_run_that_takes_too_long_has_failed() {
    let sandbox = Sandbox::new();
    let (status, result) = hunt(&sandbox, "--timeout 200ms -- sleep 600");
    assert_eq!((status, result["failure"]["kind"].as_str()), (Some(66), Some("timeout")), "{result}");
}

#[test]
fn a_hunt_ends_when_its_time_is_up() {
    let (status, result) = hunt(&Sandbox::new(), "--time 300ms -- true");
    assert_eq!((status, &result["failure"]), (Some(0), &Value::Null));
}

#[test]
fn a_program_that_cannot_start_is_an_error_and_no_finding() {
    let sandbox = Sandbox::new();
    let missing = shell(&sandbox, "$RELIVE hunt -o found -- ./nothing");
    assert_eq!(missing.status, Some(127), "{}", missing.stderr);
    let taken = shell(&sandbox, "mkdir found && touch found/mine && $RELIVE hunt -o found -- false");
    assert_eq!(taken.status, Some(125), "{}", taken.stderr);
    assert_eq!(succeeds(&sandbox, "ls -A found").stdout, "mine\n");
}

#[test]
fn one_adversarial_run_ends_a_deadlock() {
    let sandbox = Sandbox::new();
    sandbox.build(
        "program",
        "#include <pthread.h>\nstatic pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;\n\
         static void *take(void *it) { pthread_mutex_lock(&mutex); return it; }\n\
         int main(void) { pthread_t id; take(0); pthread_create(&id, 0, take, 0); return pthread_join(id, 0); }\n",
    );
    let recorded = shell(&sandbox, "$RELIVE record --chaos --seed 4 ./program");
    assert_eq!(recorded.status, Some(137), "{}", recorded.stderr);
    assert!(recorded.stderr.contains("deadlocked") && recorded.stderr.contains("seed 4"), "{}", recorded.stderr);
}
