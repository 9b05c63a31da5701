//! `relive replay` of a trace of the library level.

use super::args::ReplayArgs;
use super::divergence;
use crate::exit::OWN_FAILURE;
use crate::{embedded, message, missing, output};
use anyhow::{Context, Result, bail};
use relive_library_session::{Divergence, LibraryTrace, Output, Replay, Verdict, debug};
use relive_processes::launch::signals;
use relive_tape::header::Kind;
use relive_tape::rpc::{self, Record};
use relive_trace::manifest::Outcome;
use std::path::Path;

/// Replays the trace in `folder` and returns the recorded exit status.
pub(super) fn run(folder: &Path, options: &ReplayArgs) -> Result<u8> {
    check(folder, options)?;
    let trace = LibraryTrace::open(folder)?;
    trace.check_processors()?;
    let runtime = embedded::library_level_runtime()?;
    let parts = trace.select(options.part.as_deref())?;
    let replay = Replay {
        trace: &trace,
        parts,
        runtime: &runtime,
        idle_timeout: options.idle_timeout,
        allows_other_data: options.permissions.other_data,
        checks_output: !options.permissions.other_data && !options.allow_rebuilt,
    };
    message::say(
        "replaying at the library level: files, sockets and all else that the program does not declare are real",
    );
    if !options.quiet {
        let records = trace.of_kind(Kind::Processor).flat_map(|tape| rpc::decode(&tape.records));
        missing::warn_of_unrecorded(records.filter(|record| matches!(record, Ok(Record::Unrecorded(_)))).count() as u64);
    }
    if options.gdb {
        let debugger = options.debugger();
        let process = options
            .process
            .as_deref()
            .map(str::parse)
            .transpose()
            .context("at the library level, --process takes a number")?;
        return Ok(debug(&replay, process, &debugger, &|divergence| report(folder, divergence, options))?.exit_status());
    }
    repeat(&replay, options)
}

fn check(folder: &Path, options: &ReplayArgs) -> Result<()> {
    let flags = [
        (!options.rank.is_empty(), "--rank"),
        (options.lldb, "--lldb"),
        (options.dbi, "--dbi"),
        (options.one_at_a_time, "--one-at-a-time"),
        (options.at_race.is_some(), "--at-race"),
        (options.serve.is_some(), "--serve"),
        (options.process.is_some() && !options.gdb, "--process without --gdb"),
    ];
    match flags.into_iter().find(|(is_given, _)| *is_given) {
        Some((_, flag)) => {
            bail!("replay {}: {flag} does not work at the library level; leave it out", folder.display())
        }
        None => Ok(()),
    }
}

/// Replays once, or as often as `--repeat` says.
fn repeat(replay: &Replay<'_>, options: &ReplayArgs) -> Result<u8> {
    let (count, mut first) = (options.repeat.unwrap_or(1), None);
    for number in 1..=count {
        let is_hidden = options.quiet || number > 1;
        let replayed = replay.run(Output { is_captured: options.repeat.is_some(), is_hidden })?;
        if !is_hidden {
            output::print(|out| out.write_all(&replayed.output))?;
        }
        if !is_hidden && let Some(warning) = replayed.warning {
            message::say(warning);
        }
        match replayed.verdict {
            Verdict::Interrupted(signal) => return Ok(128 + signal as u8),
            Verdict::Diverged(divergence) => {
                report(replay.trace.folder(), &divergence, options);
                return Ok(OWN_FAILURE);
            }
            Verdict::RecordingEnds(_) if let Some(why) = replay.parts.iter().find_map(|part| part.stopped.as_ref()) => {
                message::say(format_args!("the recording ends here: {why}"));
                return Ok(OWN_FAILURE);
            }
            Verdict::RecordingEnds(why) if !is_hidden => message::say(format_args!("the recording ends here: {why}")),
            Verdict::AsRecorded if !is_hidden => report_crashes(replay),
            _ => {}
        }
        if *first.get_or_insert_with(|| replayed.output.clone()) != replayed.output {
            bail!(
                "replay {number} of {count} differs from the first in its output; the program prints or takes input outside \
                 of what it declares"
            );
        }
    }
    if options.repeat.is_some() && !options.quiet {
        message::say(format_args!("{count} replays, same output and exit status"));
    }
    Ok(LibraryTrace::exit_status(&replay.parts))
}

fn report_crashes(replay: &Replay<'_>) {
    for part in &replay.parts {
        if let Some(Outcome::Killed(signal)) = part.outcome {
            message::say(format_args!("killed by {}, as recorded", signals::name(signal.into())));
        }
    }
}

fn report(folder: &Path, found: &Divergence, options: &ReplayArgs) {
    message::say(format_args!("replay {} diverged: {}", folder.display(), found.headline));
    divergence::details(&found.waits, options);
    let slow = if found.waits.is_empty() { "" } else { "; if the replay is only slow, raise --idle-timeout" };
    message::say(format_args!(
        "likely cause: the program or its input has changed, or it shares state or reads a clock without declaring it{slow}"
    ));
    if options.gdb {
        return;
    }
    let part = options.part.as_ref().map(|part| format!("--part={part}"));
    let (purpose, flag) = if found.is_of_output {
        ("replay without this check", "--allow-other-data")
    } else {
        ("look at it in gdb", "--gdb")
    };
    let flags: Vec<&str> = [flag].into_iter().chain(part.as_deref()).collect();
    message::say(format_args!("to {purpose}: {}", divergence::replay_command(folder, &flags, options)));
}
