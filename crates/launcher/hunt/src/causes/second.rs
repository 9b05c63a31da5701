//! Tests whether a failure needs a second to end during its stall, by starting the trials at two phases of the wall clock.
//!
//! This covers the times that relive cannot give again: those of files, and those that several processes read.

use super::changes::{Remainder, trial};
use super::{Cause, Explanation, Limits};
use crate::Found;
use crate::experiments::changes::{Made, SECOND, phase_before, phase_of};
use crate::experiments::sequential::{Evidence, sides};
use crate::experiments::{Experiment, Stop, Trials, Verdict};
use relive_sys::linux::clock::monotonic_ns;
use relive_trace::script::source;
use relive_trace::stalls::Action;
use std::rc::Rc;
use std::time::{Duration, SystemTime};

/// The length of a trial's stall. A run may reach the stall half of this too early or too late.
const STALL: Duration = Duration::from_millis(500);
/// The latest stall in a trial. The time of a later one varies too much, so the next explanation is tried.
const OFFSET_MAX: Duration = Duration::from_secs(2);

/// The stall of the failed run in which a second has ended, and how long a run without stalls takes to get there.
fn crossing(found: &Found) -> Option<(Made, Duration)> {
    let mut start = found.started;
    for made in &found.made {
        let time = SystemTime::now() - Duration::from_nanos(monotonic_ns().saturating_sub(made.visit.start_ns));
        if phase_of(time) + made.stall()? >= SECOND {
            return Some((*made, time.duration_since(start).ok()?));
        }
        start += made.stall()?;
    }
    None
}

pub(super) fn explain(trials: &mut Trials<'_>, limits: Limits) -> Result<Explanation, Stop> {
    let found = trials.found;
    let has_real_clock =
        found.experiment.plan.clock_divisor.is_none() && found.experiment.plan.day_ends_after.is_none();
    let Some((made, offset)) = crossing(found).filter(|&(_, offset)| has_real_clock && offset <= OFFSET_MAX) else {
        return Ok(Explanation::NONE);
    };
    let length = STALL.min(limits.max_stall);
    let [with, without] = [length / 2, (length + SECOND) / 2]
        .map(|time| Experiment { phase: Some(phase_before(offset + time)), ..found.with_inputs(&[source::RANDOM]) });
    let changes = vec![made.visit.with(Action::Stall(length.as_nanos() as u64))];
    // Each trial takes a second, so one of each kind must speak for the idea.
    let passing = trial(trials, &without.with_changes(&changes))?;
    let has_passed = passing.verdict == Verdict::Passes;
    let failing = if has_passed { trial(trials, &with.with_changes(&changes))? } else { Rc::default() };
    if failing.verdict != Verdict::Fails {
        return Ok(Explanation::NONE);
    }
    let mut rest = Remainder { base: &with, changes, evidence: Evidence::unconfirmed(failing, passing) };
    rest.postpone(trials)?;
    let [with, without] = [&with, &without].map(|it| it.with_changes(&rest.changes));
    let Some(evidence) = trials.compare_by(None, sides(&with, &without), trial)? else { return Ok(Explanation::NONE) };
    let made = Made::among(&evidence.failing.visits, &rest.changes)[0];
    Ok(Explanation::of(evidence, Cause::EndOfSecond(made)))
}
