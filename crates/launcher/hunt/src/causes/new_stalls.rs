//! Looks for a stall that brings about a failure which came without one. The machine itself may have stalled that run.

use super::changes::{explain_by, trial};
use super::{Explanation, Limits};
use crate::experiments::{Experiment, Stop, Trial, Trials, Verdict};
use crate::generators::log::Log;
use crate::generators::stalls::Stalls;
use crate::generators::{Generator, Turns};
use relive_trace::script::source;
use relive_trace::stalls::Action;
use std::collections::VecDeque;
use std::ops::Range;
use std::time::{Duration, Instant};

const TRIALS: Range<u64> = 40..200;
/// New plans are drawn for the fewest [`TRIALS`], and for more in this time. Then the next explanation is tried.
const LITTLE_TIME: Duration = Duration::from_secs(10);
/// The generators have this many turns, and most of those are not for stalls.
const TURNS: u32 = 4000;
const PLAIN_RUNS_MAX: u32 = 12;
/// The most plans that are tested. Each has the test's chance of an error.
const TESTS_MAX: u32 = 4;
const TRIES_PER_VISIT: u64 = 2;
/// Under clocks that are this much slower, relive's cost uses up hardly any of the program's time.
const CLOCK_DIVISOR: u32 = 16;

pub(super) fn explain(trials: &mut Trials<'_>, limits: Limits) -> Result<Explanation, Stop> {
    let found = trials.found;
    let base = found.with_inputs(&[source::RANDOM]);
    let mut bases = vec![(base.clone(), PLAIN_RUNS_MAX)];
    // A limit may be so tight that no recording keeps it. Slower clocks make only a run that sleeps much longer.
    if !limits.can_pass && found.cpu_time() > found.elapsed / 2 && !found.identity.is_hang() && found.depends_on_time()
    {
        bases.push((base.with_clock_divisor(CLOCK_DIVISOR), 1));
    }
    for (base, attempts) in bases {
        if let Some(plain) = trials.first(attempts, &base, Verdict::Passes)? {
            return search(trials, &base, &plain, limits.max_stall);
        }
    }
    Ok(Explanation::NONE)
}

fn search(trials: &mut Trials<'_>, base: &Experiment, plain: &Trial, max_stall: Duration) -> Result<Explanation, Stop> {
    let found = trials.found;
    let mut stalls = Stalls::new(base.seed, Log::new(plain.visits.clone(), &plain.files.paths().trace()));
    // Nothing has held up the failed run for longer than it took.
    let max_stall = (max_stall / base.plan.clock_divisor.unwrap_or(1)).min(found.elapsed * 2);
    let at_old_place = found.made.first().filter(|made| made.stall().is_some());
    let first = at_old_place.map(|made| [made.visit.with(Action::Stall(max_stall.as_nanos() as u64))]);
    let mut plans: VecDeque<Experiment> = first.iter().map(|changes| base.with_changes(changes)).collect();
    let (start, trials_before, mut tests, mut turns) = (Instant::now(), trials.count, 0, Turns::default());
    let all = (0..TURNS).map(|_| turns.next().0);
    let mut generators = all.filter(|it| !matches!(it, Generator::Vary(_) | Generator::EveryEndOfSecond));
    loop {
        while plans.len() < trials.width()
            && let Some(drawn) = generators.find_map(|generator| stalls.draw(generator, max_stall, TRIES_PER_VISIT))
        {
            plans.push_back(base.with_changes(&drawn.changes));
        }
        let most = if start.elapsed() < LITTLE_TIME { TRIALS.end } else { TRIALS.start };
        let Some(plan) = plans.pop_front().filter(|_| trials.count - trials_before < most && tests < TESTS_MAX) else {
            break;
        };
        trials.expect(plans.iter().cloned());
        let stalled = trial(trials, &plan)?;
        stalls.log.compare_with(&stalled.visits);
        // Among so many plans, one failure may well be chance.
        if stalled.verdict == Verdict::Fails && trial(trials, &plan)?.verdict == Verdict::Fails {
            tests += 1;
            if let pair @ Explanation::Pair(_) = explain_by(trials, base, plan.changes, max_stall)? {
                return Ok(pair);
            }
        }
    }
    Ok(Explanation::NONE)
}
