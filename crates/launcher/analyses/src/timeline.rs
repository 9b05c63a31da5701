//! Collects event logs by replaying, and describes them to `relive-timeline` with what the trace knows.

pub mod decisive_switch;

use crate::races::saved::SavedRaces;
use relive_session::replay::{Ending, Policy, ReplayError, Replayer};
use relive_store::event_log::EventLogs;
use relive_store::process_tree::{self, Member, Origin};
use relive_store::recorded_paths::RecordedPaths;
use relive_timeline::source;
use relive_trace::manifest::Hang;
use relive_trace::recording::End;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

/// Gives `relive-timeline` the recorded paths of a trace's files.
#[derive(Debug)]
struct Paths(RecordedPaths);

impl source::RecordedPaths for Paths {
    fn recorded(&self, now: &Path) -> Option<PathBuf> {
        self.0.path(now)
    }
}

/// Replays without output, and writes the event log of this trace or rank into `logs`.
///
/// # Errors
/// As [`Replayer::run`].
pub fn collect_events(replayer: &mut Replayer, logs: &EventLogs) -> Result<Ending, ReplayError> {
    replayer.log_events(logs);
    replayer.instrument_mut().flags |= relive_trace::control::flag::SILENT;
    // The derived order does not keep the clocks of mutexes, by which the log recognises a new mutex at an old address.
    let mut ending = replayer.run_in_order(&Policy::Timestamps, replayer.recording().manifest.environment_recorded)?;
    if matches!(ending, Ending::Diverged(_)) && replayer.recording().manifest.environment_recorded {
        ending = replayer.run_in_order(&Policy::Timestamps, false)?;
    }
    Ok(ending)
}

/// The event log of this trace or rank in `logs`, with the threads and processes that it refers to.
///
/// # Errors
/// If the log cannot be read.
pub fn logged_replay(replayer: &Replayer, logs: &EventLogs, races: Option<&SavedRaces>) -> io::Result<source::Replay> {
    let (recording, manifest) = (replayer.recording(), &replayer.recording().manifest);
    let rank = manifest.mpi.as_ref().map(|rank| rank.rank);
    let mut mpi = relive_trace::mpi::write_plans(recording.threads());
    let threads = recording.threads().filter_map(|thread| {
        let (name, process) = (recording.name(thread.index), recording.process_of(thread.index)?.index);
        Some((thread.index, source::Thread { name, process, mpi: mpi.remove(&thread.index).unwrap_or_default() }))
    });
    let members = process_tree::members(recording, replayer.folder());
    let members: BTreeMap<u32, &Member> = members.iter().map(|member| (member.index, member)).collect();
    let processes = recording.processes().map(|process| {
        let has_crashed = process.fatal_signal.is_some_and(|fatal| fatal.is_crash());
        let has_ended = has_crashed || matches!(process.end, End::Exited { .. } | End::Executed { .. });
        let member = members.get(&process.index);
        let name = member.map_or_default(|member| member.name());
        let forked_from = member.and_then(|it| if let Origin::Fork(parent) = it.origin { Some(parent) } else { None });
        let has_failed = has_crashed || matches!(process.end, End::Exited { code: 1.., .. });
        (process.index, source::Process { pid: process.pid, name, has_ended, has_failed, forked_from })
    });
    Ok(source::Replay {
        log: source::read_log(&logs.log(rank.unwrap_or(0)))?,
        has_succeeded: recording.manifest.outcome == Some(relive_trace::manifest::Outcome::Exited(0)),
        gaps: source::Gaps {
            lacks_syscalls: !manifest.environment_recorded && rank.is_none(),
            lacks_processes: manifest.lost_processes > 0,
        },
        rank,
        // Self-contained ranks are replayed one after the other.
        clock: if manifest.environment_recorded { None } else { logs.clock(rank.unwrap_or(0)) },
        threads: threads.collect(),
        processes: processes.collect(),
        recorded_paths: Some(Box::new(Paths(replayer.recorded()))),
        marks: races
            .into_iter()
            .flat_map(SavedRaces::accesses)
            .chain(decisive_switch::read(replayer.folder()))
            .collect(),
        has_deadlocked: rank.is_none() && manifest.chaos.as_ref().is_some_and(|it| it.hang == Some(Hang::Deadlock)),
    })
}
