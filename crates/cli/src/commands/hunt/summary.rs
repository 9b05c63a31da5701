//! Says what the runs of a hunt that have not failed amount to.

use super::{DEFAULT_RUNS, HuntArgs, VARIATIONS};
use crate::{message, output};
use humantime::format_duration;
use relive_hunt::report::length;
use relive_hunt::{Shared, Summary};
use std::ffi::{OsStr, OsString};
use std::path::Path;

/// Fewer runs miss a failure of one run in a hundred with a probability of over 5 %.
const FEW_RUNS: u64 = 299;

pub(super) fn report_no_failure(summary: &Summary, seconds: f64, options: &HuntArgs) {
    let runs = output::counted(summary.passed, "run");
    if options.races && summary.undecided > 0 {
        message::say(format_args!("undecided: possible races in {} of {runs} ({seconds:.1} s)", summary.undecided));
        summary.to_decide.iter().for_each(|line| message::say(relive_timeline::printable(line.clone())));
    } else if summary.passed == 0 {
        message::say(format_args!("no run has passed ({seconds:.1} s); for more runs: {}", next_hunt(options, None)));
    } else {
        message::say(format_args!("no failure in {runs} ({seconds:.1} s)"));
        if summary.passed < FEW_RUNS {
            advise_more_runs(summary, seconds, options);
        }
    }
    mention_untried(summary, options);
    mention_races(summary, options);
}

pub(super) fn report_native_failures(summary: &Summary) {
    let (failures, runs) = (&summary.native_failures, output::counted(summary.native_runs, "run"));
    message::say(format_args!("without relive, {} of {runs} failed; the first {}", failures.len(), failures[0]));
    message::say(format_args!(
        "no recorded run failed in {}, so there is no trace; hunt for longer, or loop over `relive record --keep-failed`",
        summary.passed
    ));
}

pub(super) fn mention_shared(summary: &Summary, options: &HuntArgs) {
    let Some(Shared { name, can_be_isolated }) = summary.shared() else { return };
    let advice = if *can_be_isolated && !options.isolate { "; with --isolate each job has its own" } else { "" };
    message::say(format_args!("the runs share {name}, so they went one at a time{advice}"));
}

fn mention_untried(summary: &Summary, options: &HuntArgs) {
    if !summary.longest_stall.is_zero() {
        message::say(format_args!("the longest stall was {}", length(summary.longest_stall)));
    }
    if !options.max_stall.is_zero() && summary.longest_sleep >= options.max_stall.mul_f64(0.95) {
        message::say(format_args!(
            "the program slept for {}; to outlast that, hunt with --max-stall {}s",
            length(summary.longest_sleep),
            summary.longest_sleep.mul_f64(1.1).as_secs() + 1
        ));
    }
    let is_untried = |variation| summary.variations.contains(variation) && !options.variations().contains(variation);
    let untried: Vec<&str> = VARIATIONS.iter().filter(|(_, it)| is_untried(it)).map(|&(name, _)| name).collect();
    if !untried.is_empty() {
        message::say(format_args!("the program made calls whose results --vary {} would change", untried.join(",")));
    }
}

fn mention_races(summary: &Summary, options: &HuntArgs) {
    if let Some(first) = summary.races.first() {
        let count = output::counted(summary.races.len() as u64, "data race");
        message::say(format_args!("the runs had {count}; --races makes that a failure, and keeps its trace"));
        message::say(format_args!("  {}", relive_timeline::printable(first.clone())));
    }
    if options.races && summary.analysed < summary.passed {
        let count = output::counted(summary.passed - summary.analysed, "run");
        message::say(format_args!(
            "the race analysis of {count} did not finish; allow more time, or see what `relive races --live` says"
        ));
    }
    if summary.candidates > 0 {
        let count = output::counted(summary.candidates as u64, "pair");
        message::say(format_args!(
            "only locks have ordered {count} of accesses without a common lock; no run made them race"
        ));
    }
}

fn advise_more_runs(summary: &Summary, seconds: f64, options: &HuntArgs) {
    let missed = 100.0 * 0.99f64.powi(summary.passed as i32);
    message::say(format_args!(
        "that proves little: a test that fails once in 100 runs would pass such a hunt {missed:.0} % of the time"
    ));
    let runs = f64::from(summary.passed as u32);
    let minutes = (seconds / runs * f64::from(DEFAULT_RUNS as u32) / 60.0).ceil();
    message::say(format_args!("for {DEFAULT_RUNS} runs, in about {minutes} min: {}", next_hunt(options, None)));
}

/// The same command, with the default number of runs and new seeds. It is aimed by the trace `again`, if there is one.
pub(super) fn next_hunt(options: &HuntArgs, again: Option<&Path>) -> String {
    let mut words: Vec<OsString> = vec!["relive".into(), "hunt".into()];
    let flags = [
        ("--why", options.why && again.is_none()),
        ("--races", options.races),
        ("--isolate", options.isolate),
        ("--allow-no-tests", options.allow_no_tests),
    ];
    words.extend(flags.into_iter().filter(|&(_, is_set)| is_set).map(|(flag, _)| flag.into()));
    let mut add = |option: &str, value: &OsStr| words.extend([option.into(), value.to_owned()]);
    if humantime::parse_duration(super::DEFAULT_TIMEOUT) != Ok(options.timeout) {
        add("--timeout", format_duration(options.timeout).to_string().as_ref());
    }
    if humantime::parse_duration(super::DEFAULT_MAX_STALL) != Ok(options.max_stall) {
        add("--max-stall", format_duration(options.max_stall).to_string().as_ref());
    }
    options.vary.iter().for_each(|word| add("--vary", word.as_ref()));
    options.jobs.iter().for_each(|jobs| add("--jobs", jobs.to_string().as_ref()));
    options.check.iter().for_each(|check| add("--check", check));
    options.suppressions.iter().for_each(|file| add("--suppressions", file.as_ref()));
    match again {
        Some(trace) => add("--again", trace.as_ref()),
        None => options.output.iter().for_each(|folder| add("--output", folder.as_ref())),
    }
    words.extend(options.record_options());
    words.push("--".into());
    output::command(words.iter().chain(&options.program).map(AsRef::as_ref))
}

/// A rare failure of the program itself passes alone too, so even `--quiet` does not hide this.
pub(super) fn report_collision(summary: &Summary) {
    if let Some((run, shared)) = summary.collision.as_ref().zip(summary.shared()) {
        message::say(format_args!("dropped {run}: another run was using {}, and alone it passed", shared.name));
    }
}

/// That run may have met a rare failure of the program itself, so even `--quiet` does not hide this.
pub(super) fn report_skipped_seconds(summary: &Summary) {
    if let Some(run) = &summary.skipped_seconds {
        message::say(format_args!(
            "dropped {run}: relive had made its wall clock skip seconds, and no other run failed; --max-stall 0 leaves \
             that run out"
        ));
    }
}

pub(super) fn report_dropped(summary: &Summary, options: &HuntArgs) {
    if summary.overdue > 0 {
        message::say(format_args!(
            "dropped {} that took over {}, but ended well under a plain schedule; a longer --timeout counts such runs",
            output::counted(summary.overdue, "run"),
            format_duration(options.timeout)
        ));
    }
    if summary.too_slow > 0 {
        let runs = output::counted(summary.too_slow, "run");
        message::say(format_args!("dropped {runs} in which relive's own cost used up a time limit of the program"));
    }
    if let Some(divisor) = summary.clock_divisor {
        message::say(format_args!("in the later runs, the program's clocks ran {divisor} times more slowly"));
    }
}
