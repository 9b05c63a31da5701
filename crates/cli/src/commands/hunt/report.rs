//! Keeps the trace of a hunt's failed run, and says what failed and how to look at it.

use super::limit::Limit;
use super::{HuntArgs, again, explanation, with_spinner};
use crate::detector::{self, RacesFormat};
use crate::timeline::blocked;
use crate::{embedded, message, output};
use anyhow::{Context, Result};
use relive_checkpoints::arguments::arguments_of;
use relive_dump::describe::why_it_ends;
use relive_hunt::report::{describe as describe_change, describe_all};
use relive_hunt::{Catch, Doubt, Failure, Found, HuntOptions, Summary};
use relive_json::hunt::why::Why;
use relive_json::hunt::{self as json, Kind, OwnCost, Process, Run};
use relive_mpi::JobTrace;
use relive_processes::launch::signals::is_asked_to_end;
use relive_processes::launch::supervise::Outcome;
use relive_session::replay::{Allow, Replayer};
use relive_store::Store;
use relive_store::failure::{describe_process, failed_process};
use relive_store::file_store::FileStore;
use relive_store::saved_files::binaries;
use relive_timeline::locks::Report;
use relive_timeline::printable;
use relive_trace::job::is_job;
use relive_trace::recording::Recording;
use serde_json::Value;
use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

/// The name of the passing run's trace in the folder of the failing one.
pub(super) const PASSING: &str = "passing";

pub(super) fn open(folder: &Path) -> Result<Replayer> {
    Ok(Replayer::open(&fs::canonicalize(folder)?, &embedded::runtime()?, Allow::default())?)
}

/// Moves the files of `trace` into `folder`, and returns their names.
pub(super) fn keep(trace: &Path, folder: &Path) -> Result<Vec<OsString>> {
    // The launchers leave out the checksums of the saved copies for most runs.
    if let Ok(cache) = embedded::cache_folder() {
        FileStore::of(trace, &cache).take_in(trace).iter().for_each(message::say);
    }
    let move_one = |entry: io::Result<fs::DirEntry>| {
        let name = entry?.file_name();
        fs::rename(trace.join(&name), folder.join(&name)).map(|()| name)
    };
    let moved = fs::read_dir(trace).and_then(|entries| entries.map(move_one).collect());
    moved.with_context(|| format!("move the trace to {}", folder.display()))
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
fn describe(failure: Failure, locks: Option<&Report>, options: &HuntArgs) -> (Kind, String) {
    match failure {
        Failure::Ended(outcome @ Outcome::Exited(_)) => (Kind::Exit, format!("the program {}", outcome.describe())),
        Failure::Ended(outcome) => (Kind::Signal, format!("the program {}", outcome.describe())),
        Failure::Timeout if !locks.is_some_and(Report::has_deadlock) => {
            (Kind::Timeout, format!("the program took over {}", humantime::format_duration(options.timeout)))
        }
        Failure::Deadlock | Failure::Timeout => (Kind::Deadlock, "the program deadlocked".to_owned()),
        Failure::Check(outcome) => (Kind::Check, format!("the check {}", outcome.describe())),
        Failure::Race => (Kind::Race, "the program has a data race".to_owned()),
    }
}

pub(super) fn command(words: &[&str], folder: &Path) -> String {
    output::command(["relive"].iter().chain(words).map(OsStr::new).chain([folder.as_os_str()]))
}

/// The process in which the failure began, and a sentence about it.
fn name_process(folder: &Path, locks: Option<&Report>, limit: Limit) -> Option<(Process, String)> {
    let replayer = open(folder).ok()?;
    let process = match locks.and_then(Report::deadlocked_process) {
        Some(number) => describe_process(replayer.recording(), folder, number)?,
        None => failed_process(replayer.recording(), folder)?,
    };
    let number = process.number;
    let arguments = process.arguments.or_else(|| limit.within(|| Ok(arguments_of(replayer, number)?)).ok());
    let arguments = arguments.unwrap_or_else(|| process.program.iter().map(OsString::from).collect());
    let ending = process.outcome.map_or("did not end".to_owned(), Outcome::describe);
    let sentence =
        format!("process {number} {ending}: {}", printable(output::command(arguments.iter().map(AsRef::as_ref))));
    let arguments = arguments.iter().map(|word| word.to_string_lossy().into_owned()).collect();
    Some((Process { number, arguments, ending }, sentence))
}

/// Names the rank that failed first, if `folder` holds a job that has one.
fn name_rank(folder: &Path) -> Option<u32> {
    let trace = JobTrace::open(folder).ok()?;
    message::say(relive_dump::describe::first_failure(&trace)?);
    trace.failed_first().map(|(rank, _)| rank)
}

fn show_doubt(doubt: Doubt, failure: Failure) -> OwnCost {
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
    OwnCost { slowdown: doubt.slowdown }
}

fn show_races(folder: &Path, options: &HuntArgs) -> Result<Value> {
    let (report, _) = detector::analyse_until_stopped(folder, &options.detector_settings())?;
    detector::format_report(&report, RacesFormat::Text, false)?.lines().for_each(message::say);
    Ok(serde_json::from_str(&report.json())?)
}

/// Prints how the run has failed and what relive had done to it, and returns that as JSON.
fn show_failure(found: &Found, locks: Option<&Report>, options: &HuntArgs) -> Run {
    // The kind of a job's hang has always been `timeout`.
    let (kind, what) = describe(found.failure, locks.filter(|_| !is_job(&found.trace)), options);
    let (run, seed, strategy) = (found.run, found.chaos.seed, &found.chaos.strategy);
    // At the syscall level only a shared glibc is known to poison.
    let is_glibc = |path: &Path| path.ends_with("libc.so.6");
    let has_glibc = |trace: &Recording| binaries(&found.trace, trace).iter().any(|(path, _)| is_glibc(path));
    let is_poisoned = found.chaos.poisons && open(&found.trace).ok().is_none_or(|it| has_glibc(it.recording()));
    let poisoned = if is_poisoned { ", freed memory poisoned" } else { "" };
    let slowed = found.chaos.clock_divisor.map_or_default(|divisor| format!(", clocks {divisor} times slower"));
    message::say(format_args!("run {run} failed: {what} (seed {seed}, strategy: {strategy}{poisoned}{slowed})"));
    if !found.made.is_empty() && !options.why {
        let changes = describe_all(&found.made);
        message::say(format_args!(
            "relive gave that run {changes}; --why shows where, and whether the failure needs that"
        ));
    }
    if let Some(count) = found.beside {
        let others = output::counted(count as u64, "other run");
        message::say(format_args!(
            "it did not fail again alone, so the load of {others} may have provoked the failure"
        ));
    }
    if let Some(recording) = Recording::open(&found.trace).ok().filter(Recording::ends_early) {
        message::say(format_args!("the recording ends before the run did: {}", why_it_ends(&recording, None)));
    }
    let changes = found.made.iter().map(describe_change).collect();
    Run { run, kind, description: what, seed, strategy: strategy.clone(), changes, beside: found.beside }
}

/// Returns the failure's description for `--json`.
pub(super) fn keep_and_report(
    settings: &HuntOptions<'_>,
    summary: &Summary,
    mut found: Found,
    named: Option<&Path>,
    limit: Limit,
    options: &HuntArgs,
) -> Result<json::Failure> {
    let folder =
        &named.map_or_else(|| Store::from_environment()?.create(&options.program[0]), |it| Ok(it.to_owned()))?;
    let kept = keep(&found.trace, folder)?;
    found.trace.clone_from(folder);
    show_output(&found.output, options)?;
    let is_hang = matches!(found.failure, Failure::Deadlock | Failure::Timeout);
    let replay = || limit.within(|| blocked::report(folder, allow_for(folder)));
    let replay = || is_hang.then(|| with_spinner("replaying the run that hung", options.quiet, replay)).transpose();
    // Only the description of a timeout depends on that replay, which takes longer than the run.
    let early = (found.failure != Failure::Timeout).then(|| show_failure(&found, None, options));
    let mut locks = replay();
    let run = early.unwrap_or_else(|| show_failure(&found, locks.as_ref().ok().and_then(Option::as_ref), options));
    if options.isolate && summary.passed == 0 {
        message::say(
            "no run has passed; under --isolate a run can't reach an outside server, rename a folder that existed before, or \
             change a file of another user or group",
        );
    }
    settings.again.inspect(|it| again::report_failure(it.recipe, found.failure, summary));
    let mut process = name_process(folder, locks.as_ref().ok().and_then(Option::as_ref), limit);
    process.iter().filter(|(it, _)| it.number != 0).for_each(|(_, sentence)| message::say(sentence));
    let rank = name_rank(folder);
    let mut why = None;
    if options.why && found.failure != Failure::Race && !is_asked_to_end() {
        why = explanation::show(
            Catch { options: settings, summary, found: &found, on_trial: &|| {} },
            &kept,
            limit,
            options,
        );
    } else if let Ok(Some(locks)) = &locks {
        locks.blocked_text().lines().for_each(message::say);
    }
    if let Err(error) = &locks {
        let again = command(&["locks"], folder);
        message::say(format_args!("can't tell where the threads wait: {error:#}; to try again: {again}"));
    }
    // The trace may be a simpler one now, with other numbers.
    if folder.join(PASSING).exists()
        && rank.is_none()
        && (options.json || process.as_ref().is_some_and(|(it, _)| it.number != 0))
    {
        locks = replay();
        process = name_process(folder, locks.as_ref().ok().and_then(Option::as_ref), limit);
    }
    let has_doubt = run.kind != Kind::Deadlock && !why.as_ref().is_some_and(Why::has_decider);
    let own_cost = found.doubt.filter(|_| has_doubt).map(|doubt| show_doubt(doubt, found.failure));
    let races = (found.failure == Failure::Race).then(|| show_races(folder, options)).transpose()?;
    let process = process.map(|(process, _)| process);
    let number = process.as_ref().map_or(0, |it| it.number);
    let debug = match number {
        _ if let Some(rank) = rank => command(&["replay", "--gdb", "--rank", &rank.to_string()], folder),
        _ if races.is_some() => command(&["replay", "--gdb", "--at-race", "1"], folder),
        0 => command(&["replay", "--gdb"], folder),
        _ => command(&["replay", "--gdb", "--process", &number.to_string()], folder),
    };
    let replay = command(&["replay"], folder);
    message::say(format_args!("to debug it: {debug}"));
    message::say(format_args!("to replay it: {replay}"));
    let (trace, locks) = (folder.to_string_lossy().into_owned(), locks.ok().flatten());
    Ok(json::Failure { run, trace, replay, debug, process, rank, locks, races, why, own_cost })
}

/// What the hunt's own replays of the trace in `folder` may do. If the inputs of a job could not be recorded, a replay is
/// one more of the runs that the user has asked for.
pub(super) fn allow_for(folder: &Path) -> Allow {
    Allow { run_again: relive_mpi::JobTrace::open(folder).is_ok_and(|job| !job.has_inputs()), ..Allow::default() }
}
