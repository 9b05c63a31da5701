//! Keeps the trace of a hunt's failed run, and says what failed and how to look at it.

use super::HuntArgs;
use super::explanation::{self, Attempt};
use super::limit::Limit;
use super::{again, decided, matches, with_spinner};
use crate::detector::{self, RacesFormat};
use crate::timeline::blocked;
use crate::{embedded, message, output};
use anyhow::{Context, Result};
use relive_checkpoints::arguments::arguments_of;
use relive_dump::describe::why_it_ends;
use relive_hunt::again::Explained;
use relive_hunt::{Doubt, Failure, Found, HuntOptions, Shrunk, Summary};
use relive_processes::launch::supervise::Outcome;
use relive_session::mpi::JobTrace;
use relive_session::replay::{Allow, Replayer};
use relive_store::Store;
use relive_store::failure::{describe_process, failed_process};
use relive_store::file_store::FileStore;
use relive_timeline::locks::Report;
use relive_timeline::printable;
use relive_trace::job::is_job;
use relive_trace::recording::Recording;
use serde_json::{Value, json};
use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

/// The name of the passing run's trace in the folder of the failing one.
pub(super) const PASSING: &str = "passing";

/// What `--why` has found.
pub(super) enum Why {
    Schedule(Attempt),
    Matches(Box<matches::Attempt>),
}

/// Lists the checksums of the saved copies in `trace`. The launchers leave that out for most runs.
fn file_copies(trace: &Path) {
    if let Ok(cache) = embedded::cache_folder() {
        FileStore::of(trace, &cache).take_in(trace).iter().for_each(message::say);
    }
}

/// Moves `trace` to its final folder, and returns that.
fn keep(trace: &Path, named: Option<&Path>, options: &HuntArgs) -> Result<PathBuf> {
    file_copies(trace);
    let folder = match named {
        Some(folder) => folder.to_owned(),
        None => Store::from_environment()?.create(&options.program[0])?,
    };
    let fail = || format!("move the trace to {}", folder.display());
    for entry in fs::read_dir(trace).with_context(fail)? {
        let entry = entry.with_context(fail)?;
        fs::rename(entry.path(), folder.join(entry.file_name())).with_context(fail)?;
    }
    Ok(folder)
}

fn show_output([stdout, stderr]: &[PathBuf; 2], options: &HuntArgs) -> Result<()> {
    let mut stdout = File::open(stdout)?;
    if options.json {
        // Ignore write errors, as for all messages on stderr.
        let _ = io::copy(&mut stdout, &mut io::stderr());
    } else {
        output::print(|out| io::copy(&mut stdout, out).map(drop))?;
    }
    let _ = io::copy(&mut File::open(stderr)?, &mut io::stderr());
    Ok(())
}

/// The kind of a failure, and a sentence. Only the replay shows whether the processes of a run that took too long wait for each other.
fn describe(failure: Failure, locks: Option<&Report>, options: &HuntArgs) -> (&'static str, String) {
    match failure {
        Failure::Ended(outcome @ Outcome::Exited(_)) => ("exit", format!("the program {}", outcome.describe())),
        Failure::Ended(outcome) => ("signal", format!("the program {}", outcome.describe())),
        Failure::Timeout if !locks.is_some_and(Report::has_deadlock) => {
            ("timeout", format!("the program took over {}", humantime::format_duration(options.timeout)))
        }
        Failure::Deadlock | Failure::Timeout => ("deadlock", "the program deadlocked".to_owned()),
        Failure::Check(outcome) => ("check", format!("the check {}", outcome.describe())),
        Failure::Race => ("race", "the program has a data race".to_owned()),
    }
}

pub(super) fn command(words: &[&str], folder: &Path) -> String {
    output::command(["relive"].iter().chain(words).map(OsStr::new).chain([folder.as_os_str()]))
}

/// Names the process in which the failure began, unless that is the first. Returns its number and its JSON.
fn name_process(folder: &Path, locks: Option<&Report>, limit: Limit) -> Option<(u32, Value)> {
    let replayer = Replayer::open(folder, &embedded::runtime().ok()?, Allow::default()).ok()?;
    let process = match locks.and_then(Report::deadlocked_process) {
        Some(number) => describe_process(replayer.recording(), folder, number)?,
        None => failed_process(replayer.recording(), folder)?,
    };
    let number = process.number;
    let arguments = process.arguments.or_else(|| limit.within(|| Ok(arguments_of(replayer, number)?)).ok());
    let arguments = arguments.unwrap_or_else(|| process.program.iter().map(OsString::from).collect());
    let ending = process.outcome.map_or("did not end".to_owned(), Outcome::describe);
    if number != 0 {
        let words = printable(output::command(arguments.iter().map(AsRef::as_ref)));
        message::say(format_args!("process {number} {ending}: {words}"));
    }
    let arguments: Vec<_> = arguments.iter().map(|word| word.to_string_lossy()).collect();
    Some((number, json!({ "number": number, "arguments": arguments, "ending": ending })))
}

/// Names the rank that failed first, if `folder` holds a job that has one.
fn name_rank(folder: &Path) -> Option<u32> {
    let trace = JobTrace::open(folder).ok()?;
    message::say(relive_dump::describe::first_failure(&trace)?);
    trace.failed_first().map(|(rank, _)| rank)
}

/// Whether a process had relive's heap, which is the one that poisons. At the syscall level none has.
fn uses_own_heap(folder: &Path) -> bool {
    let replayer = embedded::runtime().ok().and_then(|runtime| Replayer::open(folder, &runtime, Allow::default()).ok());
    replayer.is_none_or(|replayer| detector::has_analysable_process(replayer.recording()))
}

fn show_doubt(doubt: Doubt, failure: Failure) -> Value {
    let measured =
        doubt.slowdown.map_or("there was no time left to compare it with a native run".to_owned(), |slowdown| {
            format!("the run was {slowdown:.1} times slower than a native one, which passed")
        });
    if failure == Failure::Timeout {
        message::say(format_args!("can't tell whether it hung or was only slow: {measured}; try a longer --timeout"));
    } else {
        message::say(format_args!(
            "can't tell whether relive's own cost used up a time limit of the program: {measured}"
        ));
    }
    json!({ "slowdown": doubt.slowdown })
}

fn show_races(folder: &Path, options: &HuntArgs) -> Result<Value> {
    let (report, _) = detector::analyse_until_stopped(folder, &options.detector_settings())?;
    detector::format_report(&report, RacesFormat::Text, false)?.lines().for_each(message::say);
    Ok(serde_json::from_str(&report.json())?)
}

/// A hunt that has found a failure.
#[derive(Clone, Copy)]
pub(super) struct Catch<'a> {
    pub(super) settings: &'a HuntOptions<'a>,
    pub(super) summary: &'a Summary,
    pub(super) found: &'a Found,
}

fn show_why(why: &Why, catch: Catch<'_>, trace: &Path, limit: Limit, options: &HuntArgs) -> Value {
    let Catch { settings, summary, found } = catch;
    let attempt = match why {
        Why::Schedule(attempt) => attempt,
        Why::Matches(attempt) => return attempt.show(found.failure, trace, limit, options.quiet),
    };
    let (mut report, comparison) = explanation::show(attempt, trace, limit);
    let shrunk = &attempt.shrunk;
    let explained = Explained { options: settings, summary, found, shrunk, comparison: comparison.as_ref(), trace };
    // The recipe gets the remaining time first, because `relive why` can still find the cause after the hunt.
    let saved = shrunk.runs().map(|_| again::save(explained, limit, options));
    if !matches!(shrunk, Shrunk::Interrupted(_)) {
        report["cause"] = explanation::show_cause(found.failure, trace, limit, options.quiet);
    }
    if shrunk.runs().is_some() {
        message::say(format_args!("the passing run: {}", output::command([trace.join(PASSING).as_os_str()])));
    }
    report["recipe"] = saved.and_then(|saved| again::report_saved(saved, trace, options)).into();
    report
}

/// Keeps the two traces of an explanation, or else that of `found`, and shows the failing run's output.
fn keep_all(found: &Found, why: Option<&Why>, named: Option<&Path>, options: &HuntArgs) -> Result<PathBuf> {
    let (folder, output) = if let Some(Why::Schedule(attempt)) = why
        && let Some(([failing, passing], output)) = attempt.shrunk.runs()
    {
        file_copies(&passing);
        fs::rename(passing, failing.join(PASSING)).context("move the trace of the passing run")?;
        (keep(&failing, named, options)?, output)
    } else {
        (keep(&found.trace, named, options)?, found.output.clone())
    };
    show_output(&output, options)?;
    Ok(folder)
}

/// Returns the failure's description for `--json`.
pub(super) fn keep_and_report(
    catch: Catch<'_>,
    why: Option<&Why>,
    named: Option<&Path>,
    limit: Limit,
    options: &HuntArgs,
) -> Result<Value> {
    let found = catch.found;
    let folder = keep_all(found, why, named, options)?;
    let is_hang = matches!(found.failure, Failure::Deadlock | Failure::Timeout);
    let replay = || limit.within(|| blocked::report(&folder, Allow::default()));
    let replayed = is_hang.then(|| with_spinner("replaying the run that hung", options.quiet, replay));
    let locks = replayed.as_ref().and_then(|report| report.as_ref().ok());
    // The kind of a job's hang has always been `timeout`.
    let (kind, what) = describe(found.failure, if is_job(&folder) { None } else { locks }, options);
    let (run, seed, strategy) = (found.run, found.chaos.seed, &found.chaos.strategy);
    let poisoned = if found.chaos.poisons && uses_own_heap(&folder) { ", freed memory poisoned" } else { "" };
    let slowed =
        found.chaos.clock_divisor.map(|divisor| format!(", clocks {divisor} times slower")).unwrap_or_default();
    message::say(format_args!("run {run} failed: {what} (seed {seed}, strategy: {strategy}{poisoned}{slowed})"));
    let changes = decided::mention(&found.made, why.is_some());
    catch.settings.again.inspect(|it| again::report_failure(it.recipe, found.failure, catch.summary));
    let is_decided = matches!(why, Some(Why::Schedule(Attempt { shrunk: Shrunk::Decided(_), .. })));
    let own_cost = match found.doubt {
        Some(doubt) if kind != "deadlock" && !is_decided => show_doubt(doubt, found.failure),
        _ => Value::Null,
    };
    if let Some(recording) = Recording::open(&folder).ok().filter(Recording::ends_early) {
        message::say(format_args!("the recording ends before the run did: {}", why_it_ends(&recording, None)));
    }
    let (number, process) = name_process(&folder, locks, limit).unwrap_or_default();
    let rank = name_rank(&folder);
    let why = why.map(|why| show_why(why, catch, &folder, limit, options));
    match &replayed {
        Some(Ok(report)) if why.is_none() => report.blocked_text().lines().for_each(message::say),
        Some(Err(error)) => message::say(format_args!(
            "can't tell where the threads wait: {error:#}; to try again: {}",
            command(&["locks"], &folder)
        )),
        _ => {}
    }
    let races = (found.failure == Failure::Race).then(|| show_races(&folder, options)).transpose()?;
    let debug = match number {
        _ if let Some(rank) = rank => command(&["replay", "--gdb", "--rank", &rank.to_string()], &folder),
        _ if races.is_some() => command(&["replay", "--gdb", "--at-race", "1"], &folder),
        0 => command(&["replay", "--gdb"], &folder),
        _ => command(&["replay", "--gdb", "--process", &number.to_string()], &folder),
    };
    let replay = command(&["replay"], &folder);
    message::say(format_args!("to debug it: {debug}"));
    message::say(format_args!("to replay it: {replay}"));
    Ok(json!({
        "run": run, "kind": kind, "description": what, "seed": seed, "strategy": strategy,
        "trace": folder.to_string_lossy(), "replay": replay, "debug": debug, "process": process, "rank": rank, "locks": locks,
        "races": races, "why": why, "own_cost": own_cost, "changes": changes,
    }))
}
