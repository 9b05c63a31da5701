//! Runs the strategies on a model program, whose threads never block and have a point after each step.

use super::parameters;
use crate::{Candidate, Decision, Kind, Parameters, Policy, priority};
use std::collections::BTreeSet;

const THREADS: u32 = 3;
const STEPS: usize = 6;
const POINTS: u64 = THREADS as u64 * STEPS as u64;
const RUNS: u64 = 10_000;

/// A thread, and the index of one of its steps.
type Step = (u32, usize);
/// A bug shows if, in each pair, the first step comes before the second. The number of pairs is its depth.
type Bug = &'static [(Step, Step)];

/// Thread 1 ends before thread 0 starts.
const ORDER: Bug = &[((1, 5), (0, 0))];
/// All of thread 1 runs between two steps of thread 0.
const ATOMICITY: Bug = &[((0, 2), (1, 0)), ((1, 5), (0, 3))];
/// The halves of the two threads alternate.
const ALTERNATION: Bug = &[((0, 2), (1, 0)), ((1, 2), (0, 3)), ((0, 5), (1, 3))];

/// Returns the steps in the order in which they run.
fn run(parameters: Parameters, threads: u32, steps: usize) -> Vec<Step> {
    let mut policy = Policy::new(parameters);
    let mut queue = Vec::new();
    for index in 0..threads {
        queue.push(Candidate { index, arrival: index.into(), priority: policy.first_priority() });
    }
    let mut done = vec![0; queue.len()];
    let mut order = Vec::new();
    while let Some(index) = policy.choose(&queue.iter().copied().filter(|it| done[it.index as usize] < steps)) {
        let thread = index as usize;
        let mut decision = Decision::Continue;
        while decision == Decision::Continue && done[thread] < steps {
            order.push((index, done[thread]));
            done[thread] += 1;
            decision = policy.at_synchronisation(done[thread] as u64, || done[thread] as u64).decision;
        }
        queue[thread].arrival = u64::from(threads) + order.len() as u64;
        if decision == Decision::Yield {
            queue[thread].priority = priority::lowered(queue[thread].arrival);
        }
    }
    assert_eq!(order.len(), queue.len() * steps, "{parameters:?} left a runnable thread behind");
    order
}

/// In how many runs PCT shows the bug.
fn pct_failures(bug: Bug, changes: u32) -> u64 {
    let mut failures = 0;
    for seed in 0..RUNS {
        let order = run(Parameters { changes, expected_points: POINTS, ..parameters(Kind::Pct, seed) }, THREADS, STEPS);
        let time = |step| order.iter().position(|it| it == step);
        if bug.iter().all(|(first, second)| time(first) < time(second)) {
            failures += 1;
        }
    }
    failures
}

#[test]
fn pct_meets_its_probability_bound() {
    for bug in [ORDER, ATOMICITY, ALTERNATION] {
        let changes = bug.len() as u32 - 1;
        let bound = RUNS.div_ceil(u64::from(THREADS) * POINTS.pow(changes));
        let failures = pct_failures(bug, changes);
        assert!(failures >= bound, "depth {}: {failures} failures, and the bound is {bound}", bug.len());
    }
}

#[test]
fn pct_misses_a_bug_beyond_its_depth() {
    assert_eq!(pct_failures(ATOMICITY, 0), 0);
    assert_eq!(pct_failures(ALTERNATION, 1), 0);
}

#[test]
fn a_random_walk_reaches_every_interleaving() {
    for kind in [Kind::Uniform, Kind::Starvation] {
        let orders: BTreeSet<_> = (0..2000).map(|seed| run(parameters(kind, seed), 2, 3)).collect();
        // Six steps, of which any three can be those of the first thread.
        assert_eq!(orders.len(), 20, "{kind:?}");
    }
}

#[test]
fn threads_take_turns_without_chaos() {
    for kind in [Kind::RoundRobin, Kind::Driven] {
        assert_eq!(run(parameters(kind, 1), 3, 2), [(0, 0), (1, 0), (2, 0), (0, 1), (1, 1), (2, 1)]);
    }
}

#[test]
fn holding_back_stops_forty_threads_in_one_window() {
    let is_open = |order: Vec<Step>| order[..40].iter().all(|&(_, step)| step == 0);
    let count = |kind| (0..200).filter(|&seed| is_open(run(parameters(kind, seed), 40, 2))).count();
    assert!(count(Kind::HoldBack) >= 10);
    assert_eq!(count(Kind::Uniform), 0);
}
