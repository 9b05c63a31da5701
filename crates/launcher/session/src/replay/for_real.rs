//! Guards and checks a replay that has no inputs, and so runs the program for real.

use super::divergence::Report;
use super::{Ending, ReplayError, Replayer};
use relive_processes::launch::supervise::Outcome;
use relive_store::printed::{Extent, Printed};
use relive_trace::recording::End;
use std::io;

impl Replayer {
    /// Refuses such a replay unless the user has asked for it. Every start of a program passes here.
    ///
    /// # Errors
    /// [`ReplayError::WouldRunAgain`]; [`ReplayError::Unconfined`] for a packed trace that cannot be confined here.
    pub fn check_consent(&self) -> Result<(), ReplayError> {
        if self.recording.manifest.environment_recorded {
            return self.check_confinement();
        }
        if self.allow.run_again {
            return Ok(());
        }
        Err(ReplayError::WouldRunAgain(self.folder.clone()))
    }

    /// A new build is expected to print differently.
    pub(super) fn checks_output(&self) -> bool {
        let manifest = &self.recording.manifest;
        let is_waived = self.rebuilt || self.allow.other_data || manifest.quirks().lacks_sent_data_checks;
        !manifest.environment_recorded && !is_waived
    }

    /// Creates the copies of a program's output, if it is to be checked.
    pub(super) fn printed(&self) -> io::Result<Option<Printed>> {
        if !self.checks_output() {
            return Ok(None);
        }
        Ok(Printed::new(&self.folder, None)?.filter(Printed::is_recorded))
    }

    /// Turns `ending` into a divergence if the program has printed something else than in the recording.
    pub(super) fn check_output(&self, printed: &Printed, ending: Ending) -> Ending {
        let is_whole = self.recording.cut().is_none() && self.recording.manifest.cut_off.is_empty();
        let is_running = |index: &&u32| self.recording.thread(**index).is_some_and(|thread| !thread.finished);
        let has_ended_alone = || self.recording.processes().all(|it| it.threads.iter().filter(is_running).count() <= 1);
        // A process that was killed may have got further in either run, and a shell may or may not report its end.
        let has_kill = || self.recording.processes().any(|process| process.end == End::Live);
        let extent = match ending {
            Ending::AsRecorded(_) if has_kill() => Extent::Start,
            Ending::AsRecorded(Outcome::Exited(_)) if is_whole && has_ended_alone() => Extent::All,
            Ending::AsRecorded(Outcome::Exited(_)) => Extent::StartOfBoth,
            Ending::AsRecorded(_) | Ending::RecordingEnds(_) => Extent::Start,
            _ => return ending,
        };
        self.compare_output(printed, extent).unwrap_or(ending)
    }

    /// The divergence, if this much of the output differs.
    pub(super) fn compare_output(&self, printed: &Printed, extent: Extent) -> Option<Ending> {
        let report = match printed.difference(self.recording.manifest.format, extent) {
            Ok(headline) => Report::of_other_output(&self.recording, headline?),
            // A report without a likely cause does not blame the program.
            Err(error) => {
                let headline = format!("check its output: {error}");
                Report { likely: String::new(), ..Report::of_other_output(&self.recording, headline) }
            }
        };
        Some(Ending::Diverged(Box::new(report)))
    }
}
