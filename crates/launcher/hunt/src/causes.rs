//! `hunt --why`: finds what decides a failure, by trials that differ only in that. The cheap explanations come first.

mod changes;
mod confirm;
mod inputs;
mod overrule;
mod provoke;
mod second;

use super::own_cost::depends_on_time;
use super::recorder::Recorder;
use super::shrink::{Pair, Shrunk, shrink, shrink_another};
use super::trials::{Files, Stop};
use super::{Failure, Found, HuntError, HuntOptions, Made, Summary};
pub use changes::ByChanges;
pub use inputs::{ByInput, Source};
use relive_trace::stalls::Kind;
use std::time::{Duration, Instant};

/// One stall is easier to understand than more preemptions than this.
const CLEAR_PREEMPTIONS: usize = 3;
/// With longer runs, a stall that explains the failure is not worth a hundred more trials.
const SLOW_RUN: Duration = Duration::from_secs(2);

/// What decides a failure, if that is not the schedule.
#[derive(Debug)]
pub enum Decider {
    /// Stalls, or a variation.
    Changes(ByChanges),
    /// The end of a second during this stall.
    EndOfSecond(Made),
    /// A reading of the clock, or random bytes.
    Input(ByInput),
}

/// A failing and a passing run that were planned alike but for one thing. Dropping it removes their files.
#[derive(Debug)]
pub struct Decided {
    /// That thing.
    pub decider: Decider,
    pub(super) failing: Files,
    pub(super) passing: Files,
}

/// Explains `found`, which a hunt with these `options` has logged. `on_run` is called after each recording.
///
/// # Errors
/// [`HuntError`] if a run could not be made.
pub fn explain(
    options: &HuntOptions<'_>,
    found: &Found,
    summary: &Summary,
    deadline: Option<Instant>,
    on_run: &mut dyn FnMut(),
) -> Result<Shrunk, HuntError> {
    let mut recorder = Recorder::new(options, found, summary, deadline, on_run)?;
    let shrunk = search(&mut recorder, summary).and_then(|mut shrunk| {
        if let Shrunk::Pair(pair) = &mut shrunk {
            pair.overruled_by = overrule::find(&mut recorder, pair)?;
        }
        Ok(shrunk)
    });
    match shrunk {
        Ok(shrunk) => Ok(shrunk),
        Err(Stop::OutOfTime) => Ok(Shrunk::OutOfTime),
        Err(Stop::Interrupted(signal)) => Ok(Shrunk::Interrupted(signal)),
        Err(Stop::Error(error)) => Err(error),
    }
}

fn search(recorder: &mut Recorder<'_>, summary: &Summary) -> Result<Shrunk, Stop> {
    let made = &recorder.found.made;
    let can_pass = summary.passed > 0;
    // A stall of the same length would end a second only by luck.
    let may_have_ended_second = made.iter().any(|made| made.visit.kind == Kind::WallClock);
    if may_have_ended_second && let Some(decided) = inputs::explain(recorder)? {
        return Ok(Shrunk::Decided(decided));
    }
    if let Some(decided) = recorder.with_half_the_time(second::explain)? {
        return Ok(Shrunk::Decided(decided));
    }
    if let Some(decided) = changes::explain(recorder, made)? {
        return clearest(recorder, decided);
    }
    if !can_pass
        && may_be_too_slow(recorder.found)
        && let Some(decided) = recorder.with_half_the_time(provoke::under_slow_clocks)?
    {
        return Ok(Shrunk::Decided(decided));
    }
    if !may_have_ended_second && let Some(decided) = inputs::explain(recorder)? {
        return Ok(Shrunk::Decided(decided));
    }
    if let Some(decided) = recorder.with_half_the_time(inputs::explain_by_others)? {
        return Ok(Shrunk::Decided(decided));
    }
    let tries_stalls_first = !made.is_empty() || provoke::fails_by_times(recorder)?;
    if tries_stalls_first && let Some(decided) = recorder.with_half_the_time(provoke::by_stalls)? {
        return clearest(recorder, decided);
    }
    if made.iter().any(|made| made.visit.location.ticket.is_some())
        && let Some(pair) = as_preemption(recorder)?
    {
        return Ok(Shrunk::Pair(pair));
    }
    match shrink(recorder, can_pass)? {
        Shrunk::Pair(pair) if pair.preemptions() <= CLEAR_PREEMPTIONS || pair.needs_buffering => Ok(Shrunk::Pair(pair)),
        other if tries_stalls_first => Ok(other),
        // The machine itself may have stalled the failed run, and many preemptions may only have used up time.
        other => Ok(unless_stopped(provoke::by_stalls(recorder))?.map_or(other, Shrunk::Decided)),
    }
}

/// Shows a stall as a preemption if it is no more than that.
fn clearest(recorder: &mut Recorder<'_>, decided: Box<Decided>) -> Result<Shrunk, Stop> {
    let is_preemption = matches!(&decided.decider, Decider::Changes(it) if it.may_be_preemption());
    let is_quick = recorder.found.elapsed < SLOW_RUN;
    let pair = if is_preemption && is_quick { unless_stopped(as_preemption(recorder))? } else { None };
    Ok(pair.filter(|pair| pair.preemptions() <= CLEAR_PREEMPTIONS).map_or(Shrunk::Decided(decided), Shrunk::Pair))
}

/// Whether slower clocks could save the run, without making it much longer.
fn may_be_too_slow(found: &Found) -> bool {
    let sleeps_little = Duration::from_micros(found.chaos.cpu_us.unwrap_or(0)) > found.elapsed / 2;
    matches!(found.failure, Failure::Ended(_)) && sleeps_little && depends_on_time(&found.trace)
}

/// Explains the failure of a stalled run by preemptions, if that can be done.
fn as_preemption(recorder: &mut Recorder<'_>) -> Result<Option<Pair>, Stop> {
    let has_preemptions = |pair: &Pair| pair.preemptions() > 0;
    if recorder.found.made.iter().all(|made| made.visit.location.ip != 0)
        && let Shrunk::Pair(pair) = shrink(recorder, true)?
        && has_preemptions(&pair)
    {
        return Ok(Some(pair));
    }
    Ok(shrink_another(recorder)?.filter(has_preemptions))
}

/// The result of trials that only improve on an explanation, which must not be lost if they cannot be made.
fn unless_stopped<T: Default>(result: Result<T, Stop>) -> Result<T, Stop> {
    match result {
        Err(Stop::OutOfTime | Stop::Error(_)) => Ok(T::default()),
        other => other,
    }
}
