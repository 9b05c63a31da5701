//! Detects a recorded crash that the replay fails to repeat.
//!
//! The runtime checks each crash that does happen. This module finds a process that crashed in the recording, but has
//! replayed all its records and is still alive.

use super::ending::Run;
use crate::replay::divergence::Report;
use relive_processes::launch::supervise::Outcome;
use relive_processes::procfs;
use relive_store::process_tree;
use relive_trace::layout::NONE;
use relive_trace::layout::fatal::{FatalSignal, is_crash_signal};
use relive_trace::recording::{End, Process, Recording};
use std::sync::atomic::Ordering::Acquire;

/// The crash that ended `process` in the recording. The thread is [`NONE`] if the trace has only the exit status.
fn recorded_crash(recording: &Recording, process: &Process) -> Option<FatalSignal> {
    if let Some(fatal) = process.fatal_signal {
        return fatal.is_crash().then_some(fatal);
    }
    if process.end != End::Live {
        return None;
    }
    let is_first = process_tree::is_of_first_process(recording, process);
    let signal = match (is_first, recording.manifest.outcome) {
        (true, Some(relive_trace::manifest::Outcome::Killed(signal))) => signal.into(),
        (true, _) => return None,
        (false, _) => match process_tree::outcome(recording, process)? {
            Outcome::Killed(signal) => signal.cast_unsigned(),
            Outcome::Exited(_) => return None,
        },
    };
    is_crash_signal(signal).then_some(FatalSignal { signal, thread: NONE, instruction: 0 })
}

/// For each process image, the signal of a crash whose thread is unknown, or 0.
pub(super) fn unlocated(recording: &Recording) -> Vec<u32> {
    let crash = |index| recorded_crash(recording, recording.process(index)?).filter(|crash| !crash.is_crash());
    let count = if recording.ends_early() { 0 } else { recording.process_count() };
    (0..count).map(|index| crash(index).map_or(0, |crash| crash.signal)).collect()
}

impl Run<'_> {
    /// Finds a process that is due to crash and has not.
    fn overdue_crash(&self) -> Option<(&Process, FatalSignal)> {
        let (recording, turns) = (self.replayer.recording(), self.shared.turns());
        // The race detector needs only the recorded events. A recording that ends early does not reach the crash.
        if self.replayer.instrument.races.is_some() || recording.ends_early() {
            return None;
        }
        let is_overdue = |process: &&Process| {
            let slots = || process.threads.iter().map(|&thread| (thread, &turns[thread as usize]));
            let total = |thread| recording.thread(thread).map_or(0, |thread| thread.events);
            slots().all(|(thread, slot)| slot.events.load(Acquire) >= total(thread))
                && slots().all(|(_, slot)| slot.has_crashed.load(Acquire) == 0)
                && slots()
                    .any(|(_, slot)| procfs::thread_state(slot.pid.load(Acquire), slot.tid.load(Acquire)).is_some())
        };
        let mut overdue = self.replayer.selection.processes(recording).filter(is_overdue);
        overdue.find_map(|process| Some((process, recorded_crash(recording, process)?)))
    }

    /// Whether some process is still due to crash.
    pub fn awaits_crash(&self) -> bool {
        self.overdue_crash().is_some()
    }

    /// The report of a crash that did not recur. Call this only when the replay cannot go on.
    pub fn missing_crash(&self) -> Option<Report> {
        self.overdue_crash().map(|(process, crash)| self.report_context().missing_crash(process, crash))
    }
}
