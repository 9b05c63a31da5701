//! Replays one program under a debugger.

use super::args::ReplayArgs;
use super::divergence;
use super::program::report_recording_end;
use crate::exit::OWN_FAILURE;
use crate::{detector, message};
use anyhow::Result;
use relive_checkpoints::EngineError;
use relive_checkpoints::note::Note;
use relive_checkpoints::race_stops::RaceStops;
use relive_gdb::server::{Listener, Server, Users};
use relive_gdb::{DebugError, ptrace};
use relive_processes::launch::gdb::Debugger;
use relive_session::replay::Replayer;
use relive_store::failure::failed_process;
use relive_timeline::printable;
use std::path::Path;

/// Without `--process`, the debugger gets the first process, which may be only a test runner.
fn name_failed_process(replayer: &Replayer, options: &ReplayArgs) {
    if options.process.is_some() || options.at_race.is_some() || options.quiet {
        return;
    }
    let recording = replayer.recording();
    let pid = |number| recording.process(number).map(|process| process.pid);
    if let Some(failed) = failed_process(recording, replayer.folder()).filter(|failed| pid(failed.number) != pid(0)) {
        let program = printable(failed.program.unwrap_or_default().display().to_string());
        message::say(format_args!(
            "the failure began in process {} ({program}); to debug that one, add --process failed",
            failed.number
        ));
    }
}

fn server<'a>(replayer: &'a Replayer, options: &ReplayArgs) -> Server<'a> {
    let is_named = options.process.as_ref().is_some_and(|choice| choice.parse::<u32>().is_err());
    Server { replayer, checkpoint_bytes: options.checkpoint_memory, stays_before_exec: options.before_exec || is_named }
}

/// Replays under gdb and stops before each access of the race `name`.
pub(super) fn at_race(replayer: Replayer, name: &str, options: &ReplayArgs) -> Result<u8> {
    let search = detector::Settings::allowing(options.allow(), options.quiet);
    let breakpoints = match detector::race_breakpoints(replayer.folder(), name, &search)? {
        Ok(breakpoints) => breakpoints,
        Err(status) => return Ok(status),
    };
    let replayer = match breakpoints.process(replayer.recording()) {
        None => replayer,
        Some(process) => replayer.debugging(process)?,
    };
    debug(&replayer, Some(&breakpoints), options)
}

pub(super) fn debug(replayer: &Replayer, breakpoints: Option<&RaceStops>, options: &ReplayArgs) -> Result<u8> {
    name_failed_process(replayer, options);
    let debugger = Debugger { is_packed: replayer.packed_root().is_some(), ..options.debugger() };
    let server = server(replayer, options);
    let mut has_diverged = false;
    let mut notify = |note| {
        has_diverged |= matches!(note, Note::Diverged(_));
        report_note(replayer, note, options);
    };
    let served = if options.lldb {
        Some(server.serve_lldb(&options.gdb_options, &mut notify))
    } else if server.is_preferred() && !options.ptrace {
        log::debug!("gdb connects to relive's server");
        Some(server.serve_gdb(&debugger, breakpoints, &mut notify))
    } else {
        None
    };
    let is_missed =
        matches!(served, Some(Err(DebugError::Engine(EngineError::RaceMissed)))) && !replayer.recording().is_serial();
    let outcome = match served {
        Some(outcome) if !is_missed => outcome?,
        _ => {
            log::debug!("gdb traces the process itself");
            let remedy = if !replayer.recording().manifest.environment_recorded {
                "record with inputs"
            } else if breakpoints.is_some() {
                "record with --level serial"
            } else if options.process.is_some() {
                "add --before-exec, or choose the process's last program"
            } else {
                "choose a program from `relive ps` with --process"
            };
            if !options.ptrace && !options.quiet {
                message::say(format_args!("gdb uses ptrace here, and cannot run backwards; for that, {remedy}"));
            }
            ptrace::debug(replayer, &debugger, breakpoints, notify)?
        }
    };
    Ok(if has_diverged && outcome.exit_status() == 0 { OWN_FAILURE } else { outcome.exit_status() })
}

pub(super) fn serve(replayer: &Replayer, address: &Path, options: &ReplayArgs) -> Result<u8> {
    let listener = Listener::bind(address)?;
    let ready = |program: &Path| {
        message::say(format_args!(
            "debugging {}; in gdb: target extended-remote {}",
            program.display(),
            listener.address()
        ));
    };
    let mut has_diverged = false;
    name_failed_process(replayer, options);
    let users = if options.serve_any_user { Users::Any } else { Users::Owner };
    server(replayer, options).serve(&listener, users, ready, |note| {
        has_diverged |= matches!(note, Note::Diverged(_));
        report_note(replayer, note, options);
    })?;
    Ok(if has_diverged { OWN_FAILURE } else { 0 })
}

pub(super) fn report_note(replayer: &Replayer, note: Note, options: &ReplayArgs) {
    match note {
        Note::Diverged(report) => divergence::report(replayer, &report, options),
        Note::AtRace(line) => _ = crate::output::print(|out| writeln!(out, "relive: {line}")),
        Note::NonFatal(report) => message::say(format_args!("{}; the replay goes on", report.headline)),
        Note::RecordingEnds(outcome) => report_recording_end(replayer, outcome),
    }
}
