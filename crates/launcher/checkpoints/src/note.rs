//! What a replay that the user controls has to report. Such a replay is never ended for running too long.

use relive_processes::launch::supervise::Outcome;
use relive_processes::procfs;
use relive_session::replay::Allow;
use relive_session::replay::divergence::Report;
use relive_session::replay::ending::Run;
use relive_session::replay::watchdog::{Stuck, Verdict, Watchdog};
use relive_trace::control::TurnSlot;
use std::sync::atomic::Ordering::Acquire;

/// Something to report to the user while the replay stays alive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Note {
    /// The replay has diverged.
    Diverged(Box<Report>),
    /// The replay halts at a race of a parallel recording. This line belongs on standard output, where it also is with ptrace.
    AtRace(String),
    /// A non-fatal divergence; the replay continues.
    NonFatal(Box<Report>),
    /// Every recorded event has run. In the recording the process was killed at this point.
    RecordingEnds(Option<Outcome>),
}

/// Returns a note if the replay has reached its end or is blocked. A spinning thread does not count as stuck here,
/// because the user may have stopped it or a debugger may be slowing it down.
pub fn poll_watchdog(run: &Run<'_>, watch: &mut Watchdog) -> Option<Note> {
    let is_stopped = |slot: &TurnSlot| {
        let (pid, tid) = (slot.pid.load(Acquire), slot.tid.load(Acquire));
        tid != 0 && procfs::thread_state(pid, tid).is_some_and(|state| matches!(state.letter, 't' | 'T'))
    };
    if run.shared.turns().iter().any(is_stopped) {
        return None;
    }
    match run.verdict(watch) {
        Verdict::AtEnd if let Some(report) = run.missing_crash() => Some(Note::Diverged(Box::new(report))),
        Verdict::AtEnd => Some(Note::RecordingEnds(run.recorded())),
        Verdict::Stuck(stuck @ (Stuck::AllWait { .. } | Stuck::Sleeps { .. })) => {
            Some(Note::Diverged(Box::new(run.report_context().stuck(stuck))))
        }
        Verdict::Stuck(_) | Verdict::Going => None,
    }
}

impl Note {
    /// The report, if the replay has left the recorded run in a way that the user has not allowed.
    pub fn into_divergence(self, allow: Allow) -> Option<Box<Report>> {
        match self {
            Self::Diverged(report) => Some(report),
            Self::NonFatal(report) if !allow.other_data => Some(report),
            _ => None,
        }
    }
}
