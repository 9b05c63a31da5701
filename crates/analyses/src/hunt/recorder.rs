//! The oracle of a real shrinking: records the program under a given schedule, and compares its failure with the hunt's.

use super::files::RunFiles;
use super::job::{Job, Progress, RunPlan};
use super::launchers::Launchers;
use super::trials::{Files, Observed, Schedule, Stop, Verdict};
use super::{Failure, Found, HuntOptions, wait};
use relive_host::launch::signals::BlockedSignals;
use relive_host::launch::supervise::Outcome;
use relive_session::record::{Plan, Steering};
use relive_store::failure::failed_process;
use relive_trace::recording::Recording;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// What two failures must have in common besides their kind: the program, how it ended, and the instruction of its crash.
#[derive(Debug, Default, PartialEq, Eq)]
struct Signature(Option<PathBuf>, Option<Outcome>, Option<u64>);

/// The number of the process that failed in `trace`, and how.
fn signature(trace: &Path) -> Option<(u32, Signature)> {
    let recording = Recording::open(trace).ok()?;
    let failed = failed_process(&recording, trace)?;
    let crash = recording.processes().find(|process| process.index == failed.number)?.fatal_signal;
    Some((failed.number, Signature(failed.program, failed.outcome, crash.map(|crash| crash.instruction))))
}

pub(super) struct Recorder<'a> {
    options: &'a HuntOptions<'a>,
    found: &'a Found,
    signature: Signature,
    timeout: Duration,
    launchers: Launchers,
    blocked: BlockedSignals,
    /// The number of the process that failed in the hunt's run.
    pub(super) failed_process: u32,
}

impl<'a> Recorder<'a> {
    pub(super) fn new(options: &'a HuntOptions<'a>, found: &'a Found, timeout: Duration) -> io::Result<Self> {
        let (failed_process, signature) = signature(&found.trace).unwrap_or_default();
        Ok(Self {
            options,
            found,
            signature,
            timeout,
            launchers: Launchers::default(),
            blocked: BlockedSignals::new()?,
            failed_process,
        })
    }

    /// Makes trial number `run`.
    pub(super) fn record(&mut self, run: u64, schedule: Schedule<'_>) -> Result<Observed, Stop> {
        let steering = match schedule {
            Schedule::Script(_) => Steering::Script,
            Schedule::Random => Steering::OtherSeed(self.options.seed.wrapping_add(run - 1)),
        };
        let plan = RunPlan {
            run,
            files: RunFiles(self.options.scratch.join(format!("trial-{run}"))),
            seed: self.found.chaos.seed,
            plan: Plan { steering, ..Plan::default() },
            timeout: self.timeout,
            script: schedule.script(),
        };
        let mut job = Job::start(self.options, &plan, &mut self.launchers, &self.blocked)?;
        let verdict = loop {
            if let Some(signal) = wait(std::slice::from_ref(&job), &self.blocked) {
                return Err(Stop::Interrupted(signal));
            }
            match job.advance(self.options, &mut self.launchers, &self.blocked)? {
                Progress::Failed(failure) => break self.judge(failure, &plan.files.trace()),
                Progress::Passed => break Verdict::Passes,
                Progress::Busy | Progress::Analysed(..) => {}
            }
        };
        Ok(Observed { verdict, log: job.thread_runs()?, files: Files(Some(plan.files)) })
    }

    fn judge(&self, failure: Failure, trace: &Path) -> Verdict {
        let is_same = failure == self.found.failure && signature(trace).unwrap_or_default().1 == self.signature;
        if is_same { Verdict::Fails } else { Verdict::FailsDifferently }
    }
}
