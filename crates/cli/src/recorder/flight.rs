//! The settings of `record --keep-last`, and its messages while the program runs.

use super::args::RecordArgs;
use crate::message;
use relive_dump::describe;
use relive_mpi::Member;
use relive_session::record::flight::{FlightOptions, Incident, MARK_INTERVAL, Notice};
use relive_trace::control::flight::Obstacle;

pub(super) fn options(options: &RecordArgs, member: Option<&Member>) -> FlightOptions {
    FlightOptions {
        mark_interval: options.mark_every.unwrap_or(MARK_INTERVAL),
        keep_last: options.keep_last,
        // A job needs the line once, and `--keep-last` has no parallel way.
        reports_turns: !options.quiet && options.keep_last.is_none() && member.is_none_or(|it| it.rank == 0),
        report,
    }
}

/// The messages about a failure come even with `--quiet`.
fn report(notice: &Notice) {
    message::say(match notice {
        Notice::TakesTurns(cores) => format!(
            "threads that could keep {cores} cores busy take turns on one, and so take up to {cores} times as long; \
             --parallel lets them run at once, and replays them if they have no data races"
        ),
        Notice::Saved(incident, Ok((folder, None))) => {
            format!("{}; saved to {}, and the recording goes on", what(*incident), folder.display())
        }
        Notice::Saved(incident, Ok((folder, Some(stale)))) => {
            format!("{}; saved to {}, but {}", what(*incident), folder.display(), describe::staleness(*stale))
        }
        Notice::Saved(incident, Err(error)) => format!("{}, which could not be saved: {error}", what(*incident)),
        Notice::TooMany(incident, count) => format!(
            "{}, which was not saved: {count} saved traces are beside this one already; move or remove some",
            what(*incident)
        ),
        Notice::UnrecordedCrash => "a process crashed while it was not recorded, so no trace has that crash".to_owned(),
        Notice::LateCrash => "a process crashed near the end of the trace; `relive ps` shows which".to_owned(),
        Notice::Interrupted(reason) => format!(
            "the recording was interrupted: {}; the program goes on, and the recording resumes when it can",
            describe::stop_reason(*reason)
        ),
        Notice::Resumed => "the recording has resumed, without what happened before".to_owned(),
        Notice::Obstacle(Obstacle::GuardedSharedMemory) => {
            "a snapshot lacks the shared memory under guard pages, so a replay may diverge if they are removed"
                .to_owned()
        }
        Notice::Obstacle(Obstacle::Files) => {
            no_snapshots("check the free space and the limits on files, and that the process has /proc")
        }
        Notice::Obstacle(Obstacle::SharingChild) => {
            no_snapshots("a child that it made with CLONE_VM shares its memory")
        }
        Notice::Obstacle(Obstacle::InheritingWait) => {
            no_snapshots("a thread waits for a lock with priority inheritance")
        }
        Notice::SnapshotsFail => no_snapshots("it may be waiting in vfork, or be short of memory"),
    });
}

fn no_snapshots(detail: &str) -> String {
    format!("a process cannot take snapshots, so the trace grows until it can; {detail}")
}

fn what(incident: Incident) -> String {
    match incident {
        Incident::Crash => "a process crashed".to_owned(),
        Incident::LateFailure => "a process failed soon after it had handled a crash signal".to_owned(),
        Incident::SlowHandler(pid) => format!("process {pid} seems stuck in its handler of a crash signal"),
        Incident::Deadlock(pid) => format!("all threads of process {pid} wait for each other"),
    }
}
