//! Checks that two schedules do not differ only in which thread gets which random number, or which reading of a clock.

use super::inputs::{SHIFTS, Source, all_varied};
use super::unless_stopped;
use crate::recorder::{Inputs, Recorder};
use crate::shrink::{Overruling, Pair};
use crate::trials::{Schedule, Stop, Verdict};
use relive_trace::recording::Recording;
use relive_trace::script::{ThreadRun, source};

/// How often a schedule must fail with some inputs and pass with others, before those take the blame from it.
const ROUNDS: usize = 4;

/// Whether `order` gives each of the two verdicts with its inputs, again and again.
fn alternates(recorder: &mut Recorder<'_>, order: &[ThreadRun], both: [(&Inputs, Verdict); 2]) -> Result<bool, Stop> {
    for (inputs, verdict) in both.repeat(ROUNDS) {
        recorder.inputs = inputs.clone();
        if recorder.record(1, Schedule::Script(order))?.verdict != verdict {
            return Ok(false);
        }
    }
    Ok(true)
}

pub(super) fn find(recorder: &mut Recorder<'_>, pair: &Pair) -> Result<Option<Overruling>, Stop> {
    let may_be_go =
        Recording::open(&recorder.found.trace).is_ok_and(|it| it.is_at_syscall_level(recorder.failed_process));
    let order: &[ThreadRun] = match pair.preemptions() {
        0 => &pair.passing.thread_runs,
        // Each of Go's threads has its own generator.
        _ if may_be_go && !pair.needs_buffering => &[],
        _ => return Ok(None),
    };
    let given = recorder.inputs.clone();
    // Go's scheduler acts on the time, so it follows a script only with the given one.
    if !may_be_go && by_times(recorder, pair, &given)? {
        return Ok(Some(Overruling::Times));
    }
    for variant in 0..SHIFTS.len() {
        let varied = all_varied(&given, &[Source::Random, Source::AtRandom, Source::TimeStamp], variant);
        if unless_stopped(alternates(recorder, order, [(&varied, Verdict::Fails), (&given, Verdict::Passes)]))? {
            return Ok(Some(Overruling::Random));
        }
    }
    Ok(None)
}

/// Whether one of the two schedules has the other verdict with the real clocks.
fn by_times(recorder: &mut Recorder<'_>, pair: &Pair, given: &Inputs) -> Result<bool, Stop> {
    let mut real = given.clone();
    let Some(values) = &mut real.given else { return Ok(false) };
    if values.readings.iter().all(|reading| reading.source == source::RANDOM) {
        return Ok(false);
    }
    values.sources = vec![source::RANDOM];
    Ok(alternates(recorder, &pair.passing.thread_runs, [(&real, Verdict::Fails), (given, Verdict::Passes)])?
        || alternates(recorder, &pair.failing.thread_runs, [(&real, Verdict::Passes), (given, Verdict::Fails)])?)
}
