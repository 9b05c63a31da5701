//! Records the program under a given schedule, and says whether it fails as the hunt's run did.

use super::edits::{self, Domain};
use super::job::{Job, Progress, RunPlan, TRACE};
use super::{Failure, Found, HuntError, HuntOptions, wait};
use relive_host::launch::signals::BlockedSignals;
use relive_host::launch::supervise::Outcome;
use relive_session::record::{Plan, Steering};
use relive_store::failure::failed_process;
use relive_trace::recording::Recording;
use relive_trace::script::Turn;
use std::fs;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Fails,
    Passes,
    FailsDifferently,
}

/// A finished run. Dropping it removes its files.
#[derive(Debug)]
pub(super) struct Trial {
    pub(super) verdict: Verdict,
    /// The turns of the scheduler under study.
    pub(super) turns: Vec<Turn>,
    pub(super) folder: PathBuf,
}

impl Drop for Trial {
    fn drop(&mut self) {
        // The caller removes the whole scratch folder later, and reports it if that fails.
        let _ = fs::remove_dir_all(&self.folder);
    }
}

/// Why there are no more trials.
#[derive(Debug)]
pub(super) enum Stop {
    Interrupted(i32),
    Error(HuntError),
}

impl<E: Into<HuntError>> From<E> for Stop {
    fn from(error: E) -> Self {
        Self::Error(error.into())
    }
}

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

pub(super) struct Trials<'a> {
    options: &'a HuntOptions<'a>,
    found: &'a Found,
    signature: Signature,
    timeout: Duration,
    blocked: BlockedSignals,
    on_run: &'a mut dyn FnMut(),
    /// The number of the process that failed in the hunt's run.
    pub(super) failed_process: u32,
    /// The scheduler under study. The others follow an empty script.
    pub(super) domain: Domain,
    pub(super) count: u64,
}

impl<'a> Trials<'a> {
    pub(super) fn new(
        options: &'a HuntOptions<'a>,
        found: &'a Found,
        timeout: Duration,
        on_run: &'a mut dyn FnMut(),
    ) -> std::io::Result<Self> {
        let (failed_process, signature) = signature(&found.trace).unwrap_or_default();
        Ok(Self {
            options,
            found,
            signature,
            timeout,
            blocked: BlockedSignals::new()?,
            on_run,
            failed_process,
            domain: None,
            count: 0,
        })
    }

    pub(super) fn follow(&mut self, script: &[Turn]) -> Result<Rc<Trial>, Stop> {
        self.run(Steering::Script, script)
    }

    /// A run under one of the hunt's strategies.
    pub(super) fn at_random(&mut self) -> Result<Rc<Trial>, Stop> {
        self.run(Steering::OtherSeed(self.options.seed.wrapping_add(self.count)), &[])
    }

    fn run(&mut self, steering: Steering, script: &[Turn]) -> Result<Rc<Trial>, Stop> {
        self.count += 1;
        let folder = self.options.scratch.join(format!("trial-{}", self.count));
        let plan = Plan { steering, ..Plan::default() };
        let plan =
            RunPlan { run: self.count, folder, seed: self.found.chaos.seed, plan, timeout: self.timeout, script };
        let mut job = Job::start(self.options, &plan, &self.blocked)?;
        let mut verdict = loop {
            if let Some(signal) = wait(std::slice::from_ref(&job), &self.blocked) {
                return Err(Stop::Interrupted(signal));
            }
            match job.advance(self.options, &self.blocked)? {
                Progress::Failed(failure) => break self.judge(failure, &plan.folder.join(TRACE)),
                Progress::Passed => break Verdict::Passes,
                Progress::Busy | Progress::Analysed(..) => {}
            }
        };
        let log = job.turns()?;
        // Nothing can be built on a run whose schedule is unknown.
        if log.is_none() {
            verdict = Verdict::FailsDifferently;
        }
        let turns = edits::by_domain(&log.unwrap_or_default()).remove(&self.domain).unwrap_or_default();
        let size = |turns: &[Turn]| format!("{} turns, {} preemptions", turns.len(), edits::preemptions(turns).len());
        log::debug!("trial {}: {verdict:?} with {}; its script has {}", self.count, size(&turns), size(script));
        (self.on_run)();
        Ok(Rc::new(Trial { verdict, turns, folder: plan.folder }))
    }

    fn judge(&self, failure: Failure, trace: &Path) -> Verdict {
        let is_same = failure == self.found.failure && signature(trace).unwrap_or_default().1 == self.signature;
        if is_same { Verdict::Fails } else { Verdict::FailsDifferently }
    }
}
