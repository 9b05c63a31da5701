//! The report of `relive hunt --why`: first what replays of the failed run show, and then what further runs add.

use super::limit::Limit;
use super::report::{PASSING, command, keep, open};
use super::{HuntArgs, fences, matches, summary, with_spinner};
use crate::cause::{self, Cause, Detail, Request};
use crate::fidelity::Check;
use crate::{embedded, message, output};
use anyhow::Result;
use indicatif::ProgressStyle;
use relive_hunt::recipes::make_recipe;
use relive_hunt::report::{Report, Verdict, compare, headline};
use relive_hunt::{self as hunt, BySchedule, Catch, Explanation, Failure, Pair, RUNS_MAX};
use relive_json::hunt::why::{Decider, Details, OfProgram, Schedule, Why};
use relive_processes::private_folder;
use relive_store::RECIPE;
use relive_timeline::interleaving::Comparison;
use relive_trace::job::is_job;
use relive_trace::stalls::Location;
use relive_why::scene_at;
use std::cell::Cell;
use std::ffi::OsString;
use std::fs;
use std::path::Path;

/// Where the hunt's own run stays if a simpler one replaces it.
const ORIGINAL: &str = "original";
/// The width of the report in a log, and the least on a terminal.
const LOG_COLUMNS: usize = 160;
const COLUMNS_MIN: usize = 80;

/// Explains the failure, and returns that as JSON. `kept` are the files of its trace, which a simpler one may replace.
pub(super) fn show(catch: Catch<'_>, kept: &[OsString], limit: Limit, options: &HuntArgs) -> Option<Why> {
    let (found, folder) = (catch.found, &*catch.found.trace);
    // The runs of a hunt read no standard input, and neither may their replays.
    let _ = fs::File::open("/dev/null").map(rustix::stdio::dup2_stdin);
    with_report(folder, limit.share(0.5), |report| report.places(&found.made));
    // A program that fails only its check has no failure in its trace.
    let find = |limit: Limit| {
        let request = Request { deadline: limit.0, check: Check::Skip, quiet: options.quiet, ..Request::default() };
        (!matches!(found.failure, Failure::Check(_))).then(|| limit.within(|| cause::find(folder, &request)))
    };
    let mut cause = find(limit.share(0.5));
    show_cause(cause.as_ref(), folder);
    let style = ProgressStyle::with_template("{spinner} looking for what the failure needs: {pos} runs");
    let bar = super::bar(None, options.quiet).with_style(style.unwrap_or_else(|_| ProgressStyle::default_spinner()));
    let runs = Cell::new(0);
    let on_trial = &|| bar.set_position(runs.replace(runs.get() + 1));
    let (catch, on_end) = (Catch { on_trial, ..catch }, &|| bar.finish_and_clear());
    let refined = if is_job(folder) {
        matches::explain(catch, limit.share(0.75).0, on_end)
    } else {
        hunt::explain(catch, limit.share(0.75).0).map_err(Into::into).and_then(|(explanation, other_failure)| {
            on_end();
            let mut report = show_explanation(&explanation, catch, kept, runs.get(), limit, options)?;
            other_failure.as_ref().inspect(|it| message::say(format_args!("there is another failure: a run {it}")));
            if let Details::Program(details) = &mut report.details {
                details.other_failure = other_failure;
            }
            Ok(report)
        })
    };
    on_end();
    // An error is only reported, because the trace is worth having without more.
    let complain = |error: &anyhow::Error| message::say(format_args!("can't find what the failure needs: {error:#}"));
    let mut report = refined.inspect_err(complain).ok()?;
    // Positions are valid in one trace only.
    if options.json && folder.join(ORIGINAL).exists() {
        cause = find(limit);
    }
    name_other_traces(folder, runs.get());
    report.cause = cause.and_then(Result::ok).map(|cause| cause.json());
    report.runs = runs.get();
    Some(report)
}

fn name_other_traces(folder: &Path, runs: u64) {
    let (passing, original) = (folder.join(PASSING), folder.join(ORIGINAL));
    let mut line = format!("that took {}", output::counted(runs, "more run"));
    if passing.exists() {
        line = format!("{line}; the passing run: {}", output::command([passing.as_os_str()]));
    }
    message::say(line);
    if original.exists() {
        let debug = command(&["replay", "--gdb"], &original);
        message::say(format_args!("the first lines show the run before it was simplified; to debug that: {debug}"));
    }
}

fn show_cause(cause: Option<&Result<Cause>>, folder: &Path) {
    match cause {
        Some(Ok(cause)) => cause.lines(Detail::Compact).iter().for_each(message::say),
        Some(Err(error)) => {
            message::say(format_args!("can't show the cause: {error:#}; to try again: {}", command(&["why"], folder)));
        }
        None => {}
    }
}

fn with_report<T>(folder: &Path, limit: Limit, work: impl FnOnce(Report<'_>) -> T) -> T {
    let complain = |error: &anyhow::Error| message::say(format_args!("can't find a line: {error:#}"));
    let scene_at = &|at: &Location| limit.within(|| Ok(scene_at(open(folder)?, at)?)).inspect_err(complain).ok();
    work(Report { folder, scene_at, on_line: message::say })
}

/// The verdict, and its sentence.
fn verdict(explanation: &Explanation, has_passed: bool, runs: u64) -> (Verdict, String) {
    let (verdict, sentence) = match explanation {
        Explanation::Pair(pair) => {
            let (verdict, sentence) = headline(&pair.cause);
            return (verdict, if pair.is_confirmed { sentence } else { format!("unconfirmed: {sentence}") });
        }
        Explanation::DoesNotRepeat(inputs) if !inputs.is_empty() => {
            return (
                Verdict::DoesNotRepeat,
                format!("the failure does not repeat with its schedule: {}", inputs.join("; ")),
            );
        }
        Explanation::DoesNotRepeat(_) => {
            (Verdict::DoesNotRepeat, "relive could not make the failure happen again, and found no input that differed")
        }
        Explanation::AlwaysFails if has_passed => (
            Verdict::NoPassingTrial,
            "the hunt had a passing run, but no schedule passed with the inputs of the failing one",
        ),
        Explanation::AlwaysFails => {
            (Verdict::AlwaysFails, "no schedule passed, so the failure may not depend on the schedule")
        }
        Explanation::OutOfTime if runs >= RUNS_MAX => {
            (Verdict::OutOfTime, "no cause was confirmed within the most runs that relive makes")
        }
        Explanation::OutOfTime => {
            (Verdict::OutOfTime, "the time was up, so no cause is confirmed; give the hunt more --time")
        }
        Explanation::TooLong => {
            (Verdict::TooLong, "the run has too many context switches to shrink; hunt in a single test")
        }
        Explanation::Interrupted => {
            (Verdict::Interrupted, "shrinking was interrupted; the trace is that of the hunt's run")
        }
    };
    (verdict, sentence.to_owned())
}

fn show_explanation(
    explanation: &Explanation,
    catch: Catch<'_>,
    kept: &[OsString],
    runs: u64,
    limit: Limit,
    options: &HuntArgs,
) -> Result<Why> {
    let (verdict, sentence) = verdict(explanation, catch.summary.passed > 0, runs);
    message::say(sentence);
    let inputs = if let Explanation::DoesNotRepeat(inputs) = explanation { inputs.clone() } else { Vec::new() };
    let mut report = Why { inputs, ..Why::new(verdict, Details::Program(OfProgram::default())) };
    let Explanation::Pair(pair) = explanation else { return Ok(report) };
    let (folder, [failing, passing]) = (&*catch.found.trace, pair.traces());
    [ORIGINAL, PASSING].into_iter().try_for_each(|name| private_folder::create(&folder.join(name)))?;
    kept.iter().try_for_each(|name| fs::rename(folder.join(name), folder.join(ORIGINAL).join(name)))?;
    keep(&failing, folder)?;
    keep(&passing, &folder.join(PASSING))?;
    let mut details = OfProgram { confirmed: pair.is_confirmed, ..OfProgram::default() };
    if let hunt::Cause::Schedule(schedule) = &pair.cause {
        report.schedule = Some(show_schedules(pair, schedule, folder, limit));
        details.reorderings = Some(fences::show(pair, folder, limit));
    } else {
        let passing_trace = folder.join(PASSING).to_string_lossy().into_owned();
        let trigger = with_report(folder, limit, |report| report.make(&pair.cause));
        details.decider = trigger.map(|trigger| Decider { passing_trace, trigger });
    }
    let comparison = report.schedule.as_ref().and_then(|schedule| schedule.steps.as_ref());
    let save = || -> Result<()> {
        let recipe = make_recipe(catch, (pair, folder), comparison, &embedded::runtime()?, limit.0)?;
        Ok(recipe.write(&folder.join(RECIPE))?)
    };
    match with_spinner("trying a recipe for --again", options.quiet, || limit.within(save)) {
        Ok(()) => {
            message::say(format_args!("to check a fix: {}", summary::next_hunt(options, Some(folder))));
            details.recipe = Some(folder.join(RECIPE).to_string_lossy().into_owned());
        }
        Err(error) => message::say(format_args!("there is no recipe for --again: {error:#}")),
    }
    Ok(Why { details: Details::Program(details), ..report })
}

fn show_schedules(pair: &Pair, schedule: &BySchedule, folder: &Path, limit: Limit) -> Schedule {
    let passing = folder.join(PASSING);
    let compared =
        || -> Result<Comparison> { Ok(compare(pair, [folder, &passing], &embedded::runtime()?, limit.for_replays())?) };
    let complain = |error: &anyhow::Error| message::say(format_args!("can't compare the two runs: {error:#}"));
    // The two runs have the same switches then.
    let comparison = if schedule.needs_buffering { None } else { limit.within(compared).inspect_err(complain).ok() };
    let terminal = rustix::termios::tcgetwinsize(std::io::stderr());
    let columns = terminal.map_or(LOG_COLUMNS, |size| usize::from(size.ws_col).max(COLUMNS_MIN));
    if let Some(comparison) = comparison.as_ref().filter(|it| !it.failing.is_empty()) {
        comparison.side_by_side(columns - "relive: ".len()).iter().for_each(message::say);
    }
    Schedule {
        preemptions: schedule.preemptions,
        preemptions_before: schedule.preemptions_before,
        minimal: schedule.is_minimal,
        passing_trace: passing.to_string_lossy().into_owned(),
        steps: comparison,
    }
}
