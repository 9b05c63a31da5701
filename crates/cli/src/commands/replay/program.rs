//! Replays one program or self-contained MPI rank, directly or under gdb, and reports how the replay ended.

use super::args::ReplayArgs;
use super::debugging::{at_race, debug, serve};
use super::divergence;
use crate::exit::{self, OWN_FAILURE};
use crate::fidelity::{self, Check};
use crate::timeline::blocked;
use crate::{embedded, message, missing};
use anyhow::{Result, bail};
use relive_dump::describe::why_it_ends;
use relive_processes::launch::signals;
use relive_processes::launch::supervise::Outcome;
use relive_session::replay::divergence::Report;
use relive_session::replay::{Ending, NonFatalDivergences, Replayed, Replayer};
use relive_store::chosen_process;
use relive_store::process_tree;
use relive_trace::layout::fatal::is_crash_signal;
use relive_trace::manifest::{self, State};
use relive_trace::recording::Recording;
use rustix::io::Errno;
use std::hash::{DefaultHasher, Hasher};
use std::io::{self, Write};
use std::path::Path;

/// If the output pipe is closed, relive exits as if this signal had killed it.
const SIGPIPE: i32 = rustix::process::Signal::PIPE.as_raw();

/// Replays the trace of one program or MPI rank and returns the exit status.
pub(super) fn of_folder(folder: &Path, options: &ReplayArgs) -> Result<u8> {
    Ok(replay_and_check(folder, options)?.0)
}

/// Like [`of_folder`], but also returns whether the replay matched the recording.
pub(super) fn replay_and_check(folder: &Path, options: &ReplayArgs) -> Result<(u8, bool)> {
    let replayer = Replayer::open(folder, &embedded::runtime()?, options.allow())?;
    check(&replayer, options)?;
    let has_inputs = replayer.recording().manifest.environment_recorded;
    report_unused_solution(&replayer, options);
    let replayer = if options.ptrace { replayer.without_schedules() } else { replayer };
    // A race is named by the numbers of its events.
    let replayer = if options.at_race.is_none() { replayer.as_last_matched() } else { replayer };
    if !options.quiet {
        report_differences(&replayer, options);
    }
    let is_debugged = options.gdb || options.serve.is_some();
    if is_debugged {
        crate::open::probe(&replayer)?;
    }
    if is_debugged && options.at_race.is_none() && !options.allow_rebuilt {
        fidelity::warn(&replayer, Check::unless(options.no_races), options.quiet)?;
    }
    let chosen = options.process.as_ref().map(|choice| chosen_process::resolve(choice, replayer.recording(), folder));
    let replayer = match chosen.transpose()? {
        // Only a process that runs on its own can skip to its last snapshot.
        None if is_debugged && !replayer.recording().snapshots().is_empty() => replayer.debugging(0)?,
        None => replayer,
        Some(number) if is_debugged => replayer.debugging(number)?,
        Some(number) => replayer.only(number)?,
    };
    let replayer = if options.quiet { replayer } else { replayer.showing_progress(message::status) };
    let replayer = if options.dbi { replayer.translated() } else { replayer };
    let replayer = if options.one_at_a_time { replayer.driven()? } else { replayer };
    if !has_inputs && options.at_race.is_none() && options.serve.is_none() {
        message::say(message::RUNS_AGAIN);
    }
    if let Some(name) = &options.at_race {
        return Ok((at_race(replayer, name, options)?, true));
    }
    if let Some(address) = &options.serve {
        return Ok((serve(&replayer, address, options)?, true));
    }
    if options.gdb {
        return Ok((debug(&replayer, None, options)?, true));
    }
    let mut replayer = if options.quiet { replayer.silent() } else { replayer };
    match options.repeat {
        None => {
            let mut nowhere = Tap::new(false);
            let output = options.quiet.then_some(&mut nowhere);
            let reports_deadlock = !options.quiet && options.process.is_none() && !options.dbi;
            let logs = reports_deadlock.then(|| blocked::prepare_program(&mut replayer)).flatten();
            let ending = replay_once(&replayer, options, output)?;
            let status = conclude(&replayer, &ending, options);
            if let Some(logs) = logs
                && matches_recording(&ending)
            {
                blocked::report_program(&replayer, &logs);
            }
            Ok((status, matches_recording(&ending)))
        }
        Some(count) => repeat(&replayer, options, count),
    }
}

/// Refuses options that do not fit the trace.
fn check(replayer: &Replayer, options: &ReplayArgs) -> Result<()> {
    let (folder, manifest) = (replayer.folder(), &replayer.recording().manifest);
    if let Some(rank) = manifest.mpi.as_ref()
        && !manifest.environment_recorded
    {
        let folder = folder.display();
        bail!("replay {folder}: it is one rank of an MPI job; name the job's folder and add --rank {}", rank.rank);
    }
    if options.ptrace
        && let Some(number) = replayer.recording().first_at_syscall_level()
    {
        bail!(
            "debug {}: process {number} ran at the syscall level, and cannot run natively; leave out --ptrace to use the \
             gdb server, or record with --parallel",
            folder.display()
        );
    }
    Ok(replayer.check_consent()?)
}

/// Replays a rank beside the others of its job, and leaves the report to the caller.
pub(super) fn replay_rank(replayer: Replayer, options: &ReplayArgs) -> Result<(Replayer, Ending)> {
    let is_first = replayer.recording().manifest.mpi.as_ref().is_some_and(|rank| rank.rank == 0);
    if is_first && !options.quiet {
        report_differences(&replayer, options);
    }
    let replayer = if options.quiet { replayer.silent() } else { replayer };
    let ending = replay_once(&replayer, options, options.quiet.then_some(&mut Tap::new(false)))?;
    Ok((replayer, ending))
}

/// Says in which ways the replay will not be the recorded run.
fn report_differences(replayer: &Replayer, options: &ReplayArgs) {
    missing::report_dropped(replayer.folder(), "is not replayed");
    missing::report_outdated(replayer, !options.allow_rebuilt);
    if replayer.recording().has_dropped_schedules() {
        message::say(
            "replaying the serial trace at the sync level, without its context switches; atomics and data races \
                 may turn out differently",
        );
    }
}

fn report_unused_solution(replayer: &Replayer, options: &ReplayArgs) {
    if let Some(why) = replayer.ignored_solution() {
        message::say(format_args!("{why}, and is ignored; --search replaces it"));
    }
    if options.ptrace && replayer.is_solved() {
        message::say("with --ptrace the replay does not follow the solution, and may diverge");
    }
}

fn matches_recording(ending: &Ending) -> bool {
    matches!(ending, Ending::AsRecorded(_) | Ending::RecordingEnds(_))
}

fn as_writer(tap: &mut Tap) -> &mut (dyn Write + Send) {
    tap
}

/// Replays once. If a replay in derived or relaxed order diverges, retries in strict timestamp order, and then without
/// atomic events. Only the result of the retry is reported, unless the user has asked for `--verbose`.
fn replay_once(replayer: &Replayer, options: &ReplayArgs, output: Option<&mut Tap>) -> Result<Ending> {
    let rule = replayer.first_policy();
    let relaxed = replayer.is_relaxed(&rule) && replayer.can_retry();
    let derived = rule.is_derived();
    let (mut output, mut replayed) = match output {
        None => (None, replayer.run(&rule, None)?),
        Some(tap) => {
            let replayed = replayer.run(&rule, Some(tap))?;
            (Some(tap), replayed)
        }
    };
    // A harmless difference in the output does not cause a retry under a derived order: the replay in strict timestamp
    // order that derived it had the same output, or also differed.
    let report = match (&replayed.ending, &replayed.nonfatal) {
        (Ending::Diverged(report), _) => Some((report, &report.thread_lines[..])),
        (Ending::AsRecorded(_) | Ending::RecordingEnds(_), Some(passed)) if !derived || passed.is_failure => {
            Some((&passed.report, &[][..]))
        }
        _ => None,
    };
    if let (true, Some((report, thread_lines))) = (relaxed, report) {
        if options.verbose {
            let how = if derived { "in the derived order" } else { "with relaxed ordering" };
            message::say(format_args!("the replay {how} diverged: {}", report.headline));
            divergence::details(thread_lines, options);
            message::say("retrying in strict timestamp order");
        }
        replayed = replayer.run_again(&rule, &replayed, output.as_deref_mut().map(as_writer))?;
    }
    if replayed.has_diverged()
        && let Some(matched) = replayer.run_with_failed_lookup(&replayed, output.as_deref_mut().map(as_writer))?
    {
        replayed = matched;
    }
    if let Ending::Diverged(report) = &replayed.ending
        && let Some(matched) = replayer.run_without_atomics(&replayed, output.map(as_writer))?
    {
        if options.verbose {
            message::say(format_args!("the replay with atomic events diverged: {}", report.headline));
            message::say("it was repeated without them, as at the sync level");
        }
        replayed = matched;
    }
    report_unsaved_order(&replayed, options);
    if let (true, (count @ 1.., checksum)) = (options.verbose, replayed.switches) {
        message::say(format_args!("the scheduler chose {count} context switches; their checksum is {checksum:016x}"));
    }
    match replayed.nonfatal {
        Some(passed) if passed.is_failure && matches_recording(&replayed.ending) => {
            report_ending(replayer, &replayed.ending, options);
            let headline = went_on(&passed) + ", and --allow-other-data accepts that";
            return Ok(Ending::Diverged(Box::new(Report { headline, thread_lines: Vec::new(), ..*passed.report })));
        }
        Some(passed) => {
            message::say(went_on(&passed));
            message::say(format_args!("likely cause: {}", passed.report.likely));
        }
        None => {}
    }
    Ok(replayed.ending)
}

/// Describes a non-fatal divergence. The replay could continue, because it does not depend on the bytes that the program
/// wrote.
fn went_on(NonFatalDivergences { report, count, .. }: &NonFatalDivergences) -> String {
    let more = match count - 1 {
        0 => String::new(),
        1 => ", and once more".to_owned(),
        more => format!(", and {more} more times"),
    };
    format!("{}{more}; the replay went on", report.headline)
}

fn report_unsaved_order(replayed: &Replayed, options: &ReplayArgs) {
    if let Some(why) = replayed.derive_error.as_ref()
        && !options.quiet
    {
        message::say(format_args!("the order derived by this replay was not saved: {why}"));
    }
}

/// Reports the ending and what the trace lacks, and returns the exit status.
fn conclude(replayer: &Replayer, ending: &Ending, options: &ReplayArgs) -> u8 {
    let status = report_ending(replayer, ending, options);
    if !matches_recording(ending) || options.process.is_some() {
        return status;
    }
    let lost = replayer.recording().manifest.lost_processes;
    missing::report(&process_tree::cut_off(replayer.recording(), replayer.folder()), lost, false);
    if lost > 0 {
        return OWN_FAILURE;
    }
    if matches!(ending, Ending::AsRecorded(_)) && replayer.recording().is_broken_off() {
        report_recording_end(replayer, None);
        return OWN_FAILURE;
    }
    // An unfinished trace holds no exit status, so the replay must not report success.
    if status == 0 && replayer.recording().manifest.state == State::Unfinished {
        if options.quiet || !matches!(ending, Ending::RecordingEnds(_)) {
            message::say("the program's exit status is unknown: the recorder did not finish the trace");
        }
        return OWN_FAILURE;
    }
    match replayer.recording().manifest.dropped_outcome {
        _ if status == OWN_FAILURE => status,
        None => status,
        Some(manifest::Outcome::Exited(code)) => code,
        // The replay has not repeated that crash.
        Some(manifest::Outcome::Killed(signal)) if is_crash_signal(signal.into()) => OWN_FAILURE,
        Some(manifest::Outcome::Killed(signal)) => exit::of_signal(signal.into()),
    }
}

pub(super) fn report_ending(replayer: &Replayer, ending: &Ending, options: &ReplayArgs) -> u8 {
    match ending {
        Ending::AsRecorded(outcome) => {
            if let (Outcome::Killed(signal), false) = (outcome, options.quiet) {
                message::say(format_args!("killed by {}, as recorded", signals::name(*signal)));
            }
            outcome.exit_status()
        }
        Ending::RecordingEnds(Some(Outcome::Killed(signal))) if ends_before_crash(replayer.recording(), *signal) => {
            report_recording_end(replayer, None);
            let signal = signals::name(*signal);
            message::say(format_args!("the program crashed with {signal} later, which this trace cannot replay"));
            OWN_FAILURE
        }
        Ending::RecordingEnds(outcome) if replayer.recording().is_broken_off() => {
            report_recording_end(replayer, *outcome);
            OWN_FAILURE
        }
        Ending::RecordingEnds(outcome) => {
            if !options.quiet {
                report_recording_end(replayer, *outcome);
            }
            outcome.map_or(0, Outcome::exit_status)
        }
        Ending::Interrupted(signal) => exit::of_signal(*signal),
        Ending::OutputClosed(Errno::PIPE) => exit::of_signal(SIGPIPE),
        Ending::OutputClosed(error) => {
            let cause = io::Error::from(*error);
            message::say(format_args!(
                "replay {}: write the program's output: {cause}; check where it is redirected",
                replayer.folder().display()
            ));
            OWN_FAILURE
        }
        Ending::SharesMemory { process } => {
            message::say(format_args!(
                "replay {} --process: process {process} shares writable memory with its child processes, so they \
                 can only be replayed together; leave out --process",
                replayer.folder().display()
            ));
            OWN_FAILURE
        }
        Ending::Diverged(report) => {
            divergence::report(replayer, report, options);
            OWN_FAILURE
        }
    }
}

fn ends_before_crash(recording: &Recording, signal: i32) -> bool {
    recording.ends_early() && is_crash_signal(signal.cast_unsigned())
}

pub(super) fn report_recording_end(replayer: &Replayer, outcome: Option<Outcome>) {
    message::say(format_args!("the recording ends here: {}", why_it_ends(replayer.recording(), outcome)));
}

/// Replays `count` times and compares each output and exit status with those of the first replay.
fn repeat(replayer: &Replayer, options: &ReplayArgs, count: u32) -> Result<(u8, bool)> {
    const UNKNOWN: &str =
        "the cause is unknown, because the trace lacks the inputs; record again, without --order-only";
    let mut first = None;
    for number in 1..=count {
        let mut tap = Tap::new(first.is_none() && !options.quiet);
        let ending = replay_once(replayer, options, Some(&mut tap))?;
        let status = conclude(replayer, &ending, options);
        if !matches_recording(&ending) {
            return Ok((status, false));
        }
        let seen = (status, tap.bytes, tap.hash.finish());
        match first {
            None => first = Some(seen),
            Some(first) if first == seen => {}
            Some((status, bytes, _)) if (status, bytes) != (seen.0, seen.1) => {
                bail!(
                    "replay {number} of {count} differs from the first: exit status {} and {} bytes of output, first \
                     {status} and {bytes}; {UNKNOWN}",
                    seen.0,
                    seen.1
                );
            }
            Some(_) => bail!("replay {number} of {count} differs from the first in its output; {UNKNOWN}"),
        }
    }
    if !options.quiet {
        message::say(format_args!("{count} replays, same output and exit status"));
    }
    Ok((first.map_or(0, |(status, _, _)| status), true))
}

/// Counts and hashes a replay's output, and optionally forwards it to stdout.
struct Tap {
    pass_on: bool,
    bytes: u64,
    hash: DefaultHasher,
}

impl Tap {
    fn new(pass_on: bool) -> Self {
        Self { pass_on, bytes: 0, hash: DefaultHasher::new() }
    }
}

impl Write for Tap {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.bytes += bytes.len() as u64;
        self.hash.write(bytes);
        if self.pass_on {
            io::stdout().write_all(bytes)?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stdout().flush()
    }
}
