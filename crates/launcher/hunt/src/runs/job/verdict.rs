//! Reads how a recorded run has ended, and whether that says anything about the program.

use super::{Job, Progress};
use crate::{Failure, HuntError, HuntOptions, NoTest};
use relive_mpi::JobTrace;
use relive_processes::launch::supervise::Outcome;
use relive_runners::KnownSigns;
use relive_store::trouble::Finished;
use relive_trace::interference;
use relive_trace::job::{rank_folder, ranks_in};
use relive_trace::manifest::{self, Chaos, Hang, Manifest, State};
use std::{fs, io};

/// The exit status for a failure of relive itself.
const OWN_FAILURE: u8 = 125;

impl Job {
    /// How the run ended, and its strategy. `None` if the trace is incomplete.
    fn read_ending(&mut self) -> Option<(manifest::Outcome, Chaos)> {
        let trace = self.files.trace();
        self.manifest = Manifest::read(&trace).ok();
        match &self.manifest {
            Some(manifest) if manifest.state == State::Complete => manifest.outcome.zip(manifest.chaos.clone()),
            Some(_) => None,
            None => JobTrace::open(&trace).ok()?.ending_under_chaos(),
        }
    }

    /// The finished recording, or that of each rank.
    fn finished(&self) -> Vec<Finished> {
        let trace = self.files.trace();
        if let Some(manifest) = self.manifest.clone() {
            return vec![Finished { folder: trace, manifest }];
        }
        let ranks = ranks_in(&trace).into_iter().map(|rank| rank_folder(&trace, rank));
        ranks.filter_map(|folder| Some(Finished { manifest: Manifest::read(&folder).ok()?, folder })).collect()
    }

    /// What the first interference of this kind was in the finished recording.
    pub(crate) fn interference(&self, kind: interference::Kind) -> Option<String> {
        self.finished().iter().find_map(|finished| finished.interference(kind))
    }

    /// A call that relive has refused. That includes a probe, because only a native run shows whether it has mattered.
    pub(crate) fn refusal(&self) -> Option<String> {
        self.interference(interference::Kind::RefusedCall).or_else(|| self.interference(interference::Kind::Probe))
    }

    /// Reads how the program ended from the manifest, because the recorder's exit status may be its own.
    pub(super) fn judge_recording(&mut self, recorder: Outcome) -> Result<Option<Failure>, HuntError> {
        let Some((outcome, chaos)) = self.read_ending() else {
            let message = self.own_lines()?.pop();
            let message = message.unwrap_or_else(|| "record a run: the recorder ended without a trace".to_owned());
            // After an incomplete trace the recorder still exits with the program's status.
            let status = if recorder.exit_status() > OWN_FAILURE { recorder.exit_status() } else { OWN_FAILURE };
            return Err(HuntError::Record { status, message });
        };
        self.chaos = chaos;
        Ok(match (self.chaos.hang, outcome) {
            (Some(Hang::Deadlock), _) => Some(Failure::Deadlock),
            (Some(Hang::Timeout), _) => Some(Failure::Timeout),
            (None, manifest::Outcome::Exited(0)) => None,
            (None, _) => Some(Failure::Ended(outcome.into())),
        })
    }

    /// The lines that the recorder and the runtime have printed.
    pub(crate) fn own_lines(&self) -> io::Result<Vec<String>> {
        let [_, stderr] = self.files.output();
        let said = fs::read(stderr)?;
        let said = String::from_utf8_lossy(&said);
        Ok(said.lines().filter_map(|line| Some(line.strip_prefix("relive: ")?.to_owned())).collect())
    }

    /// Refuses a verdict that says nothing about the program: no test has run, a program could not be recorded, relive
    /// itself was in trouble, or a passing run was not recorded to its end.
    pub(crate) fn check_verdict(
        &self,
        progress: &Progress,
        options: &HuntOptions<'_>,
        signs: &KnownSigns,
    ) -> Result<(), HuntError> {
        if self.is_native || !matches!(progress, Progress::Passed | Progress::Failed(_)) {
            return Ok(());
        }
        let finished = self.finished();
        if let Some(why) = finished.iter().find_map(|it| it.interference(interference::Kind::Sanitizer)) {
            return Err(HuntError::NotRecordable(why));
        }
        if matches!(progress, Progress::Failed(_))
            && let Some(why) = finished.iter().find_map(Finished::own_trouble)
        {
            return Err(HuntError::OwnTrouble { run: self.run, why });
        }
        let status = match *progress {
            Progress::Passed => 0,
            Progress::Failed(Failure::Ended(outcome @ Outcome::Exited(_))) => outcome.exit_status(),
            _ => return Ok(()),
        };
        if !options.allows_no_tests {
            let by_processes = self.manifest.as_ref().and_then(|manifest| NoTest::in_manifest(manifest, status));
            if let Some(no_test) =
                NoTest::in_output(&self.files.output(), &self.files.trace(), options.command, status, signs)?
                    .or(by_processes)
            {
                return Err(HuntError::NoTest(no_test));
            }
        }
        if matches!(progress, Progress::Passed) && finished.iter().any(Finished::is_partial) {
            let mut said = self.own_lines()?;
            let line = said.iter().position(|line| line.starts_with("recording ")).map(|at| said.remove(at));
            let why = line.or(said.pop()).unwrap_or_else(|| "`relive record --chaos` shows why".to_owned());
            return Err(HuntError::Partial { run: self.run, why });
        }
        Ok(())
    }
}
