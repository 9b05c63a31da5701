//! Proves that a failure needs a second to end during its stall, by starting the trials at two phases of the wall clock.
//!
//! This covers the times that relive cannot give again: those of files, and those that several processes read.

use super::changes::latest;
use super::confirm::trial;
use super::{Decided, Decider};
use crate::phase::{fraction, phase_of};
use crate::recorder::Recorder;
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

/// The stall of the failed run in which a second has ended, and how long a run without stalls takes to get there.
fn crossing(recorder: &Recorder<'_>) -> Option<(Made, Duration)> {
    let boot = SystemTime::now() - Duration::from_nanos(monotonic_ns());
    let mut start = recorder.found.started;
    for made in &recorder.found.made {
        let time = boot + Duration::from_nanos(made.visit.start_ns);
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

/// A second ends during `change` in the runs that start at `phase`.
fn compare(recorder: &mut Recorder<'_>, change: Change, phase: Duration) -> Result<Option<Box<Decided>>, Stop> {
    let inputs = recorder.inputs_from(&[source::RANDOM]);
    let round = |recorder: &mut Recorder<'_>, change: Change| -> Result<_, Stop> {
        recorder.phase = Some(phase + SECOND / 2);
        let passing = trial(recorder, &inputs, &[change])?;
        if passing.verdict != Verdict::Passes {
            return Ok(None);
        }
        recorder.phase = Some(phase);
        let failing = trial(recorder, &inputs, &[change])?;
        Ok((failing.verdict == Verdict::Fails).then_some((failing, passing)))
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
