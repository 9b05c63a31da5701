//! The report of `relive hunt --why`: the two interleavings side by side, and where the bad value came from.

use super::decided;
use super::limit::Limit;
use super::report::PASSING;
use crate::cause::{self, Detail, Request};
use crate::{embedded, message, output};
use anyhow::Result;
use relive_hunt::{Failure, Overruling, Pair, Shrunk, compare};
use relive_timeline::interleaving::Comparison;
use serde_json::{Value, json};
use std::path::Path;

/// The width of the report in a log, and the least on a terminal.
const LOG_COLUMNS: usize = 160;
const COLUMNS_MIN: usize = 80;

/// What has come of shrinking a schedule.
pub(super) struct Attempt {
    pub(super) shrunk: Shrunk,
    /// The number of runs that it has taken.
    pub(super) runs: u64,
    /// Whether a run of the hunt has passed.
    pub(super) has_passed: bool,
}

/// Prints what the failure in `folder` needs, and returns that as JSON, with the steps that it has shown.
pub(super) fn show(attempt: &Attempt, folder: &Path, limit: Limit) -> (Value, Option<Comparison>) {
    let &Attempt { ref shrunk, runs, has_passed } = attempt;
    let (verdict, sentence) = match shrunk {
        Shrunk::Pair(pair) if pair.needs_buffering => {
            ("missing-fence", "the failure needs a load that passes an earlier store, as x86 allows".to_owned())
        }
        Shrunk::Pair(Pair { overruled_by: Some(Overruling::Times), .. }) => (
            "depends-on-clock",
            "the program fails or passes by the times that it measures, which include relive's own cost".to_owned(),
        ),
        Shrunk::Pair(Pair { overruled_by: Some(Overruling::Random), .. }) => (
            "depends-on-random",
            "one order of the threads fails or passes by the random bytes that the program gets".to_owned(),
        ),
        Shrunk::Pair(pair) => ("depends-on-schedule", headline(pair)),
        Shrunk::Decided(decided) => relive_hunt::report::headline(&decided.decider),
        Shrunk::AlwaysFails if has_passed => (
            "no-passing-trial",
            "the hunt had a passing run, but no schedule passed with the inputs of the failing one".to_owned(),
        ),
        Shrunk::AlwaysFails => {
            ("always-fails", "no schedule passed, so the failure may not depend on the schedule".to_owned())
        }
        Shrunk::DoesNotRepeat(inputs) if inputs.is_empty() => (
            "does-not-repeat",
            "relive could not make the failure happen again, and found no input that differed".to_owned(),
        ),
        Shrunk::DoesNotRepeat(inputs) => {
            ("does-not-repeat", format!("the failure does not repeat with its schedule: {}", inputs.join("; ")))
        }
        Shrunk::OutOfTime => {
            ("out-of-time", "the time was up before the cause was found; give the hunt more --time".to_owned())
        }
        Shrunk::TooLong => {
            ("too-long", "the run has too many context switches to shrink; hunt in a single test".to_owned())
        }
        Shrunk::Interrupted(_) => {
            ("interrupted", "shrinking was interrupted; the trace is that of the hunt's run".to_owned())
        }
    };
    message::say(format_args!("{sentence} ({})", output::counted(runs, "more run")));
    let inputs = if let Shrunk::DoesNotRepeat(inputs) = shrunk { &inputs[..] } else { &[] };
    let mut report = json!({ "verdict": verdict, "runs": runs, "inputs": inputs, "schedule": null, "cause": null });
    let mut comparison = None;
    if let Shrunk::Pair(pair) = shrunk {
        (report["schedule"], comparison) = show_schedules(pair, folder, limit);
        report["reorderings"] = super::fences::show(pair, folder, limit);
    }
    if let Shrunk::Decided(decided) = shrunk {
        report["decider"] = decided::show(&decided.decider, folder, limit);
    }
    (report, comparison)
}

/// Prints where the bad value came from, and returns that as JSON.
pub(super) fn show_cause(failure: Failure, folder: &Path, limit: Limit, quiet: bool) -> Value {
    // A program that fails only its check has no failure in its trace.
    if matches!(failure, Failure::Check(_)) {
        return Value::Null;
    }
    let found = limit.within(|| cause::find(folder, &Request { deadline: limit.0, quiet, ..Request::default() }));
    let complain = |error: &anyhow::Error| {
        message::say(format_args!(
            "can't show the cause: {error:#}; to try again: {}",
            super::report::command(&["why"], folder)
        ));
    };
    let Ok(cause) = found.inspect_err(complain) else { return Value::Null };
    cause.lines(Detail::Compact).iter().for_each(message::say);
    cause.json()
}

fn headline(pair: &Pair) -> String {
    let needed = output::counted(pair.preemptions() as u64, "preemption");
    let bound = if pair.is_minimal { "" } else { "at most " };
    match pair.preemptions() {
        0 => "the failure needs no preemption, only this order of the threads".to_owned(),
        _ => format!("the failure needs {bound}{needed} of {}", pair.preemptions_before.max(pair.preemptions())),
    }
}

fn show_schedules(pair: &Pair, folder: &Path, limit: Limit) -> (Value, Option<Comparison>) {
    let passing = folder.join(PASSING);
    let compared =
        || -> Result<Comparison> { Ok(compare(pair, [folder, &passing], &embedded::runtime()?, limit.for_replays())?) };
    let complain = |error: &anyhow::Error| message::say(format_args!("can't compare the two runs: {error:#}"));
    // The two runs have the same switches then.
    let comparison = if pair.needs_buffering { None } else { limit.within(compared).inspect_err(complain).ok() };
    let terminal = rustix::termios::tcgetwinsize(std::io::stderr());
    let columns = terminal.map_or(LOG_COLUMNS, |size| usize::from(size.ws_col).max(COLUMNS_MIN));
    if let Some(comparison) = comparison.as_ref().filter(|it| !it.failing.is_empty() && pair.overruled_by.is_none()) {
        comparison.side_by_side(columns - "relive: ".len()).iter().for_each(message::say);
    }
    let schedule = json!({
        "preemptions": pair.preemptions(), "preemptions_before": pair.preemptions_before, "minimal": pair.is_minimal,
        "passing_trace": passing.to_string_lossy(), "steps": comparison,
    });
    (schedule, comparison)
}
