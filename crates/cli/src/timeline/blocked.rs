//! Says which threads were blocked when a recording ended, for `relive replay` and `relive hunt`.
//!
//! The report is an addition to what those commands do. If it cannot be made, they say why and keep their exit status.

use super::TimelineArgs;
use super::trace::Trace;
use crate::flags::{Permissions, Trust};
use crate::progress::ReplayBar;
use crate::{embedded, message, output};
use anyhow::Result;
use relive_analyses::logical;
use relive_analyses::timeline::logged_replay;
use relive_session::replay::{Allow, Replayer};
use relive_store::event_log::EventLogs;
use relive_timeline::Timeline;
use relive_timeline::locks::Report;
use relive_timeline::source::Run;
use relive_trace::layout::fatal::is_crash_signal;
use relive_trace::manifest::{Outcome, State};
use relive_trace::recording::Recording;
use std::path::Path;

/// A plain replay logs its events only up to this number, because the log takes time and memory. The log has the system
/// calls too.
const EVENTS_MAX: u64 = 20_000_000;
/// The logical threads of at most this many processes are read, because each takes a replay.
const PROCESSES_MAX: usize = 8;

/// Whether the program may have been ended because it hung.
fn may_have_hung(recording: &Recording) -> bool {
    match recording.manifest.outcome {
        Some(Outcome::Killed(signal)) => !is_crash_signal(signal.into()),
        Some(Outcome::Exited(_)) => recording.cut().is_some(),
        None => true,
    }
}

/// Whether a command that was not asked about hangs leaves them out.
pub(crate) fn is_long(recording: &Recording) -> bool {
    recording.threads().map(|thread| thread.events.max(thread.calls)).sum::<u64>() > EVENTS_MAX
}

/// Whether `relive save` has made the trace while the program went on.
fn is_saved(recording: &Recording) -> bool {
    recording.manifest.outcome.is_none() && recording.manifest.state == State::Complete
}

fn locks_command(replayer: &Replayer) -> String {
    output::command(["relive".as_ref(), "locks".as_ref(), replayer.folder().as_os_str()])
}

/// Makes the replay log its events if the program may have hung. Returns the logs for [`report_program`].
pub(crate) fn prepare_program(replayer: &mut Replayer) -> Option<EventLogs> {
    let recording = replayer.recording();
    if !may_have_hung(recording) || recording.manifest.mpi.is_some() {
        return None;
    }
    if is_long(recording) {
        let command = locks_command(replayer);
        message::say(format_args!("the recording is long, so this replay looks for no deadlock; for that: {command}"));
        return None;
    }
    let logs = EventLogs::create(replayer.folder()).ok()?;
    replayer.log_events(&logs);
    Some(logs)
}

/// Reports on a replay that has reached the end of its recording.
pub(crate) fn report_program(replayer: &Replayer, logs: &EventLogs) {
    let build = || -> Result<Timeline> {
        Ok(Timeline::build(Run { replays: vec![logged_replay(replayer, logs, None)?], ..Run::default() })?)
    };
    let mut timeline = build();
    if let Ok(timeline) = &mut timeline {
        // Nothing says that such a program has hung, and each of its processes would take another replay.
        if is_saved(replayer.recording())
            && !timeline.unfinished().is_empty()
            && !Report::of_blocked_threads(timeline).has_deadlock()
        {
            return message::say(format_args!("to see where its threads waited: {}", locks_command(replayer)));
        }
        add_logical_threads(timeline, replayer.folder(), replayer.allowed());
    }
    print(timeline);
}

/// Replays each process that may have hung once more, if its language has goroutines, tasks or frames of its own.
pub(super) fn add_logical_threads(timeline: &mut Timeline, folder: &Path, allow: Allow) {
    for (index, process) in timeline.unfinished().into_iter().enumerate() {
        if index >= PROCESSES_MAX {
            let why =
                format!("beyond the first {PROCESSES_MAX} processes, relive shows only native threads and frames");
            timeline.set_logical(process.number, Err(why));
            continue;
        }
        let is_secondary = process.is_parent || process.has_ended && index > 0;
        if is_secondary && Report::of_blocked_threads(timeline).has_stuck_threads() {
            break;
        }
        let read = || -> Result<_> {
            let replayer = Replayer::open(&std::fs::canonicalize(folder)?, &embedded::runtime()?, allow)?;
            // Without recorded inputs, another replay would have effects outside.
            let has_inputs = replayer.recording().manifest.environment_recorded;
            let _shown = ReplayBar::of(&replayer, "replaying to see where the threads waited ", false)?;
            Ok(if has_inputs { logical::at_end(replayer, &process)? } else { None })
        };
        if let Some(threads) = read().map_err(|error| error.to_string()).transpose() {
            timeline.set_logical(process.number, threads);
        }
    }
}

/// Reports on a replay of a whole job that has written `logs`.
pub(crate) fn report_job(folder: &Path, allow: Allow, logs: &EventLogs) {
    let build = || {
        let run = Trace::open(folder, allow)?.run(logs, None, None)?;
        Ok(Timeline::build(run)?)
    };
    print(build());
}

/// Replays the trace in `folder`, and reports on that. Returns the report.
pub(crate) fn replay_and_report(folder: &Path, allow: Allow) -> Option<Report> {
    print(timeline(folder, allow))
}

/// Replays the trace in `folder`, and returns the report without printing it. Its verdict is that of `relive locks`.
pub(crate) fn report(folder: &Path, allow: Allow) -> Result<Report> {
    Ok(Report::of_blocked_threads(&timeline(folder, allow)?))
}

fn timeline(folder: &Path, allow: Allow) -> Result<Timeline> {
    let trust = Trust { unconfined: allow.unconfined };
    let permissions = Permissions { other_data: allow.other_data, run_again: allow.run_again, trust };
    let options =
        TimelineArgs { quiet: true, allow_processor: allow.processor, permissions, ..TimelineArgs::default() };
    options.build(folder, false)
}

fn print(timeline: Result<Timeline>) -> Option<Report> {
    let report = timeline.map(|timeline| Report::of_blocked_threads(&timeline));
    let report = report
        .inspect_err(|error| message::say(format_args!("can't tell whether the threads are deadlocked: {error:#}")))
        .ok()?;
    if report.has_waiting_threads() || report.is_cut_short() {
        report.blocked_text().lines().for_each(message::say);
    }
    Some(report)
}
