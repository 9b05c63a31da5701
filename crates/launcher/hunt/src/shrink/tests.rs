//! Tests of shrinking on a model: threads that take a fixed number of steps, and a bug that depends on their order.

use super::{RUNS_MAX, Shrunk, search};
use crate::edits::preemptions;
use crate::trials::{Files, Observed, Schedule, Stop, Trials, Verdict};
use relive_strategy::random::output;
use relive_trace::script::{Preemption, ThreadRun};

const THREADS: usize = 3;
const STEPS: usize = 12;
/// The key of the main thread. It has the first thread run, in which it starts the others.
const MAIN: u64 = THREADS as u64;
const SEEDS: u64 = 20;

/// For each thread and each of its steps, how many steps of all threads came before it.
type Times = [Vec<usize>; THREADS];
/// Whether a run fails.
type Bug = fn(&Times) -> bool;

/// Follows `script`, whose preemptions name the next step, and then runs each thread to its end.
fn execute(script: &[ThreadRun]) -> (Times, Vec<ThreadRun>) {
    let mut times = Times::default();
    let mut log = vec![ThreadRun { thread_key: MAIN, ..ThreadRun::default() }];
    let mut now = 0;
    let rest = (0..THREADS as u64).map(|thread_key| ThreadRun { thread_key, ..ThreadRun::default() });
    for thread_run in script.iter().copied().filter(|thread_run| thread_run.thread_key != MAIN).chain(rest) {
        let done = &mut times[thread_run.thread_key as usize];
        if done.len() == STEPS {
            continue;
        }
        let preemption = thread_run.preemption.filter(|at| at.ip as usize > done.len());
        while done.len() < preemption.map_or(STEPS, |at| at.ip as usize) {
            done.push(now);
            now += 1;
        }
        log.push(ThreadRun { preemption, ..thread_run });
    }
    (times, log)
}

/// A schedule that may switch after every step.
fn random_script(seed: u64) -> Vec<ThreadRun> {
    let mut steps = [0; THREADS];
    let thread_run = |index: usize| {
        let thread_key = output(output(seed) ^ index as u64) % THREADS as u64;
        let next = &mut steps[thread_key as usize];
        *next += 1;
        let preemption = (*next < STEPS as u64).then_some(Preemption { ip: *next, ..Preemption::default() });
        ThreadRun { thread_key, preemption, ..ThreadRun::default() }
    };
    (0..THREADS * STEPS).map(thread_run).collect()
}

/// The logs of the first random runs that fail.
fn failing_logs(bug: Bug) -> impl Iterator<Item = Vec<ThreadRun>> {
    (0..)
        .map(|seed| execute(&random_script(seed)))
        .filter(move |(times, _)| bug(times))
        .map(|(_, log)| log)
        .take(SEEDS as usize)
}

/// Shrinks `log` with an oracle that also gets the number of the trial.
fn shrink_with(log: &[ThreadRun], fails: impl Fn(u64, &Times) -> Result<bool, Stop>) -> Result<Shrunk, Stop> {
    let mut oracle = |run, schedule: Schedule<'_>| {
        assert!(run <= RUNS_MAX);
        let (times, log) = match schedule {
            Schedule::Script(script) => execute(script),
            Schedule::Random | Schedule::Delay { .. } => execute(&random_script(run)),
        };
        let verdict = if fails(run, &times)? { Verdict::Fails } else { Verdict::Passes };
        Ok(Observed { verdict, log: Some(log), files: Files::default() })
    };
    search(&mut Trials::new(&mut oracle, 0), log)
}

/// Checks that every failing schedule shrinks to `needed` preemptions, and gets a passing one beside it.
fn check(bug: Bug, needed: usize) {
    for log in failing_logs(bug) {
        let Ok(Shrunk::Pair(pair)) = shrink_with(&log, |_, times| Ok(bug(times))) else {
            panic!("no pair for {log:?}")
        };
        assert!(bug(&execute(&pair.failing.thread_runs).0) && !bug(&execute(&pair.passing.thread_runs).0));
        assert_eq!(preemptions(&pair.failing.thread_runs).len(), needed, "{:?}", pair.failing.thread_runs);
        assert!(pair.is_minimal && pair.preemptions_before > needed);
        assert_eq!(pair.failing.thread_runs[..pair.last_common], pair.passing.thread_runs[..pair.last_common]);
    }
}

/// Step 5 of thread 1 falls between steps 4 and 6 of thread 0.
fn breaks_atomicity(times: &Times) -> bool {
    (times[0][4]..times[0][6]).contains(&times[1][5])
}

#[test]
fn a_broken_atomic_section_needs_one_preemption() {
    check(breaks_atomicity, 1);
}

#[test]
fn two_threads_that_must_each_stop_halfway_need_two() {
    check(|times| [times[0][2], times[1][4], times[0][7], times[1][10]].is_sorted(), 2);
}

#[test]
fn a_failure_of_the_plain_schedule_needs_none() {
    check(|times| times[0][6] < times[1][6], 0);
}

#[test]
fn a_failure_that_does_not_depend_on_the_schedule_gets_no_pair() {
    let log = failing_logs(breaks_atomicity).next().unwrap();
    assert!(matches!(shrink_with(&log, |_, _| Ok(true)), Ok(Shrunk::AlwaysFails)));
    assert!(matches!(shrink_with(&log, |_, _| Ok(false)), Ok(Shrunk::DoesNotRepeat(_))));
    assert!(matches!(shrink_with(&log, |run, _| Ok(run % 3 == 1)), Ok(Shrunk::DoesNotRepeat(_))));
}

#[test]
fn an_interruption_at_any_trial_ends_the_shrinking() {
    let log = failing_logs(breaks_atomicity).next().unwrap();
    for last in 1..=15 {
        let fails = |run, times: &Times| {
            assert!(run <= last);
            if run == last { Err(Stop::Interrupted(2)) } else { Ok(breaks_atomicity(times)) }
        };
        assert!(matches!(shrink_with(&log, fails), Err(Stop::Interrupted(2))), "trial {last}");
    }
}

#[test]
fn buffered_stores_are_named_only_if_a_trial_has_needed_them() {
    let log = failing_logs(breaks_atomicity).next().unwrap();
    let Ok(Shrunk::Pair(mut pair)) = shrink_with(&log, |_, times| Ok(breaks_atomicity(times))) else {
        panic!("no pair")
    };
    // A window is left like this if the time is up before it has been tried.
    std::rc::Rc::get_mut(&mut pair.failing).unwrap().thread_runs[1].window =
        Some(relive_trace::script::Window::default());
    assert_eq!(pair.buffering_runs(), []);
    pair.needs_buffering = true;
    assert_eq!(pair.buffering_runs().len(), 1);
}
