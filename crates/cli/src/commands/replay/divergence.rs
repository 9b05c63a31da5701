//! Prints the report of a divergence: what differed and where, a few other threads, the likely cause, and the commands
//! that help.
//!
//! Without `--verbose` a report has at most eight lines. That leaves two of ten for an earlier non-fatal divergence.

use super::args::ReplayArgs;
use crate::{detector, message, output};
use relive_mpi::{JobTrace, has_started_launcher};
use relive_session::replay::Replayer;
use relive_session::replay::divergence::{Remedy, Report, has_parallel_threads};
use relive_trace::job::is_job;
use relive_trace::manifest::{Level, Manifest};
use std::ffi::OsStr;
use std::path::Path;

/// The most lines about other threads without `--verbose`, including the one that says that there are more.
const DETAILS_MAX: usize = 4;

/// Prints `report`, which a replay by `replayer` has produced.
pub(super) fn report(replayer: &Replayer, report: &Report, options: &ReplayArgs) {
    let manifest = &replayer.recording().manifest;
    let rank = manifest.mpi.as_ref().map_or_default(|rank| format!("rank {}, ", rank.rank));
    let (folder, headline) = (replayer.folder().display(), &report.headline);
    if report.likely.is_empty() {
        return message::say(format_args!("replay {folder}: {rank}{headline}"));
    }
    message::say(format_args!("replay {folder} diverged: {rank}{headline}"));
    let advises_hunt = report.remedy == Remedy::RecordSerial && manifest.mpi.is_none() && !options.allow_rebuilt;
    let races = races_command(replayer, report, options);
    let again = run_again_command(replayer, options);
    let further_lines = usize::from(advises_hunt) + usize::from(races.is_some()) + usize::from(again.is_some());
    details_within(DETAILS_MAX - further_lines, &report.thread_lines, options);
    if replayer.lacks_loader_cache() {
        return message::say(format_args!(
            "likely cause: /etc/ld.so.cache has changed since the recording, and this trace has no copy of it{}",
            report.timeouts
        ));
    }
    if manifest.mpi.is_none() && has_started_launcher(replayer.folder()) {
        return message::say(
            "likely cause: the program started an MPI job, which was not recorded as one; put `relive record --` right \
             before the launcher",
        );
    }
    let remedy = if manifest.mpi.is_some() { Remedy::Report } else { Remedy::RecordSerial };
    let may_race = report.remedy == remedy && manifest.environment_recorded && !options.allow_rebuilt;
    let race = (may_race && !options.no_races && !options.gdb && options.serve.is_none())
        .then(|| detector::first_race(replayer, report, &detector::Settings::allowing(options.allow(), options.quiet)))
        .flatten();
    message::say(format_args!("likely cause: {}{}", race.as_ref().unwrap_or(&report.likely), report.timeouts));
    if race.is_some() && manifest.mpi.is_some() {
        let command = output::command([OsStr::new("relive"), OsStr::new("races"), replayer.folder().as_os_str()]);
        return message::say(format_args!("to see all accesses to pending buffers: {command}"));
    }
    if let Some(command) = races {
        message::say(format_args!("to find the data race at which this replay may have gone astray: {command}"));
    }
    if let Some(command) = again {
        message::say(format_args!("to try the real MPI library, on which the job writes its files again: {command}"));
    }
    // The recorded failure may never happen again.
    if report.remedy == Remedy::RecordSerial
        && !options.allow_rebuilt
        && relive_search::obstacle(replayer).is_none()
        && !replayer.recording().has_dropped_schedules()
    {
        let command = replay_command(replayer.folder(), &["--search"], options);
        message::say(format_args!("to search for the order of the races in this recording: {command}"));
    }
    if advises_hunt {
        let words = ["relive", "hunt", "--why", "--"].map(OsStr::new).into_iter();
        let command = output::command(words.chain(manifest.command.iter().map(|word| word.0.as_os_str())));
        message::say(format_args!(
            "to provoke a failure, also that of a missing fence, which the serial level hides: {command}"
        ));
    }
    advise_last(replayer, report, options);
}

/// Prints the last lines of a report.
fn advise_last(replayer: &Replayer, report: &Report, options: &ReplayArgs) {
    let manifest = &replayer.recording().manifest;
    let may_intercept = replayer.recording().first_at_syscall_level().is_none() && manifest.mpi.is_none();
    if report.remedy == Remedy::Report && may_intercept {
        let command = record_command(manifest, &["--level", "syscall"]);
        message::say(format_args!("to find out whether the interception of libc is the cause: {command}"));
    } else if report.remedy == Remedy::Report && !options.gdb {
        message::say(advice(Remedy::Debug, replayer.folder(), manifest, options));
    }
    if !(options.gdb && report.remedy == Remedy::Debug) {
        message::say(advice(report.remedy, replayer.folder(), manifest, options));
    }
}

/// The command that runs the job of a rank again, if that may get past the divergence. A data race can spoil a replay from
/// the inputs, which repeats the waits of threads, and yet not one on the real library.
fn run_again_command(replayer: &Replayer, options: &ReplayArgs) -> Option<String> {
    let recording = replayer.recording();
    let is_recorded_rank = recording.manifest.mpi.as_ref().is_some_and(|rank| !rank.derived);
    if !is_recorded_rank
        || !recording.manifest.holds_order()
        || options.permissions.run_again
        || !has_parallel_threads(recording)
    {
        return None;
    }
    let job = JobTrace::open(replayer.folder().parent()?).ok()?;
    job.obstacle_to_running_again().is_none().then(|| replay_command(job.folder(), &["--run-again"], options))
}

/// The command that looks for races in the trace, if one of those could have caused the divergence.
fn races_command(replayer: &Replayer, report: &Report, options: &ReplayArgs) -> Option<String> {
    let (recording, folder) = (replayer.recording(), replayer.folder());
    let manifest = &recording.manifest;
    let may_race = matches!(report.remedy, Remedy::RecordSerial | Remedy::AllowOtherData)
        && has_parallel_threads(recording)
        && !options.allow_rebuilt;
    let flags = match &manifest.mpi {
        None if may_race && manifest.environment_recorded => Vec::new(),
        Some(rank) if may_race => {
            // An order trace is analysed through a replay of the whole job, which would diverge again.
            let unchecked: &[&str] =
                if manifest.environment_recorded { &[] } else { &["--run-again", "--allow-other-data"] };
            unchecked.iter().map(|&flag| flag.to_owned()).chain(["--rank".to_owned(), rank.rank.to_string()]).collect()
        }
        _ => return None,
    };
    let trace = if manifest.mpi.is_some() { folder.ancestors().find(|it| is_job(it))? } else { folder };
    let allowed = options.allow_processor.then_some("--allow-processor");
    let words = ["relive", "races"].into_iter().chain(flags.iter().map(String::as_str)).chain(allowed);
    Some(output::command(words.map(OsStr::new).chain([trace.as_os_str()])))
}

/// Prints indented lines about the other threads or ranks: all with `--verbose`, otherwise the first few.
pub(super) fn details(lines: &[String], options: &ReplayArgs) {
    details_within(DETAILS_MAX, lines, options);
}

fn details_within(most: usize, lines: &[String], options: &ReplayArgs) {
    let is_cut = !options.verbose && lines.len() > most;
    for line in &lines[..if is_cut { most - 1 } else { lines.len() }] {
        message::say(format_args!("  {line}"));
    }
    if is_cut {
        message::say("  and others, which --verbose lists");
    }
}

/// A command that replays the trace in `folder` with the further `flags`.
pub(super) fn replay_command(folder: &Path, flags: &[&str], options: &ReplayArgs) -> String {
    let allowed = [
        (options.allow_rebuilt, "--allow-rebuilt"),
        (options.allow_processor, "--allow-processor"),
        (options.permissions.trust.unconfined, "--allow-unconfined"),
        (options.permissions.run_again && !options.is_real_by_choice, "--run-again"),
    ];
    let allowed = allowed.into_iter().filter_map(|(is_given, flag)| is_given.then_some(flag));
    let words = ["relive", "replay"].into_iter().chain(flags.iter().copied()).chain(allowed).map(OsStr::new);
    output::command(words.chain([folder.as_os_str()]))
}

/// The last line of a report: what a command is for, and the command.
fn advice(remedy: Remedy, folder: &Path, manifest: &Manifest, options: &ReplayArgs) -> String {
    let level: &[&str] = if manifest.level == Level::Atomics { &["--level", "atomics"] } else { &[] };
    let process = options.process.as_ref().map(|number| format!("--process={number}"));
    let (purpose, command) = match remedy {
        Remedy::RecordInputs => ("record the inputs too", record_command(manifest, level)),
        Remedy::RecordSerial => ("record every context switch", record_command(manifest, &["--level", "serial"])),
        Remedy::Report => {
            let words = ["relive", "pack", "--keep-all"].map(OsStr::new).into_iter().chain([folder.as_os_str()]);
            (
                "report this as a bug in relive, send these lines and, if it holds no secrets, the file from",
                output::command(words),
            )
        }
        // The gdb server debugs only the first process, unless `--process` names another.
        Remedy::Debug if manifest.level == Level::Serial && process.is_none() && manifest.files.len() > 1 => {
            ("stop there in gdb (add --process N for a child process)", replay_command(folder, &["--gdb"], options))
        }
        Remedy::AllowOtherData => {
            // The rank of an order trace replays only with its job, whose folder holds `folder`.
            let job = if manifest.environment_recorded || manifest.mpi.is_none() {
                folder
            } else {
                folder.parent().unwrap_or(folder)
            };
            ("replay without this check", replay_command(job, &["--allow-other-data"], options))
        }
        Remedy::ReplayAllProcesses => ("replay all processes", replay_command(folder, &[], options)),
        Remedy::Debug => {
            let flags: Vec<&str> = ["--gdb"].into_iter().chain(process.as_deref()).collect();
            ("stop there in gdb", replay_command(folder, &flags, options))
        }
    };
    format!("to {purpose}: {command}")
}

/// A command that records the program of `manifest` again, with its inputs and with `flags`.
pub(super) fn record_command(manifest: &Manifest, flags: &[&str]) -> String {
    let size = manifest.mpi.as_ref().map(|rank| rank.size.to_string());
    let head = match &size {
        Some(size) if flags.is_empty() => vec!["mpiexec", "-n", size, "relive", "record", "--messages"],
        Some(size) => vec!["mpiexec", "-n", size, "relive", "record"],
        None => vec!["relive", "record"],
    };
    let words = head.into_iter().chain(flags.iter().copied()).chain(["--"]).map(OsStr::new);
    output::command(words.chain(manifest.command.iter().map(|word| word.0.as_os_str())))
}
