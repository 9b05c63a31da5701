//! Proves that a failure needs a second to end during its stall, by starting the trials at two phases of the wall clock.
//!
//! This covers the times that relive cannot give again: those of files, and those that several processes read.

use super::changes::latest;
use super::confirm::trial;
use super::{Decided, Decider};
use crate::phase::{fraction, phase_of};
use crate::recorder::{Inputs, Logged, Recorder};
use crate::stalls::Made;
use crate::trials::{Stop, Verdict};
use relive_sys::linux::clock::monotonic_ns;
use relive_trace::script::source;
use relive_trace::stalls::{Action, Change};
use std::time::{Duration, SystemTime};

const SECOND: Duration = Duration::from_secs(1);
/// A run may reach the stall half of this too early or too late.
const STALL: Duration = Duration::from_millis(500);
/// The time of a later stall varies too much.
const OFFSET_MAX: Duration = Duration::from_secs(2);
const ROUNDS: u32 = 3;
/// A trial that has missed its phase is made again, up to this number of runs.
const ATTEMPTS: u32 = 3;

fn time_of(made: &Made) -> SystemTime {
    SystemTime::now() - Duration::from_nanos(monotonic_ns().saturating_sub(made.visit.start_ns))
}

/// The stall of the failed run in which a second has ended, and how long a run without stalls takes to get there.
fn crossing(recorder: &Recorder<'_>) -> Option<(Made, Duration)> {
    let mut start = recorder.found.started;
    for made in &recorder.found.made {
        let time = time_of(made);
        if phase_of(time) + made.stall()? >= SECOND {
            return Some((*made, time.duration_since(start).ok()?));
        }
        start += made.stall()?;
    }
    None
}

pub(super) fn explain(recorder: &mut Recorder<'_>) -> Result<Option<Box<Decided>>, Stop> {
    let Some((made, offset)) = crossing(recorder) else { return Ok(None) };
    let plan = &recorder.found.plan;
    if offset > OFFSET_MAX || plan.clock_divisor.is_some() || plan.day_ends_after.is_some() {
        return Ok(None);
    }
    let length = STALL.min(recorder.options.max_stall);
    let phase = SECOND.saturating_sub(fraction(offset + length / 2));
    let decided = compare(recorder, made.visit.with(Action::Stall(length.as_nanos() as u64)), phase);
    recorder.phase = None;
    decided
}

/// Makes a trial, and returns it if it has the `verdict`. A second must end in its stall if it is to fail, and only then.
fn at_phase(
    recorder: &mut Recorder<'_>,
    inputs: &Inputs,
    change: Change,
    phase: Duration,
    verdict: Verdict,
) -> Result<Option<Logged>, Stop> {
    recorder.phase = Some(phase);
    for _ in 0..ATTEMPTS {
        let logged = trial(recorder, inputs, &[change])?;
        let [made] = Made::among(&logged.visits, &[change])[..] else { break };
        let ends_second = phase_of(time_of(&made)) + made.stall().unwrap_or_default() >= SECOND;
        if ends_second == (verdict == Verdict::Fails) {
            return Ok((logged.verdict == verdict).then_some(logged));
        }
    }
    Ok(None)
}

/// A second ends during `change` in the runs that start at `phase`.
fn compare(recorder: &mut Recorder<'_>, change: Change, phase: Duration) -> Result<Option<Box<Decided>>, Stop> {
    let inputs = recorder.inputs_from(&[source::RANDOM]);
    let round = |recorder: &mut Recorder<'_>, change: Change| -> Result<_, Stop> {
        let Some(passing) = at_phase(recorder, &inputs, change, phase + SECOND / 2, Verdict::Passes)? else {
            return Ok(None);
        };
        Ok(at_phase(recorder, &inputs, change, phase, Verdict::Fails)?.map(|failing| (failing, passing)))
    };
    let Some((failing, passing)) = round(recorder, change)? else { return Ok(None) };
    let change = latest(recorder, &inputs, change, failing, passing)?;
    let mut decided = None;
    for _ in 0..ROUNDS {
        let Some((failing, passing)) = round(recorder, change)? else { return Ok(None) };
        let decider = Decider::EndOfSecond(Made::among(&failing.visits, &[change])[0]);
        decided = Some(Box::new(Decided { decider, failing: failing.files, passing: passing.files }));
    }
    Ok(decided)
}
