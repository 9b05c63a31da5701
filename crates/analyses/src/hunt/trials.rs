//! The runs that shrinking makes. An [`Oracle`] makes each, and says whether it fails as the hunt's run did.

use super::HuntError;
use super::edits::{self, Domain};
use super::files::RunFiles;
use relive_trace::script::ThreadRun;
use std::rc::Rc;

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
    /// The thread runs of the scheduler under study.
    pub(super) thread_runs: Vec<ThreadRun>,
    pub(super) files: Files,
}

/// The files of a trial. Dropping it removes them. A model has none.
#[derive(Debug, Default)]
pub(super) struct Files(pub(super) Option<RunFiles>);

impl Files {
    pub(super) fn paths(&self) -> RunFiles {
        self.0.clone().unwrap_or_default()
    }
}

impl Drop for Files {
    fn drop(&mut self) {
        if let Some(files) = &self.0 {
            files.remove();
        }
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

/// The schedule that a trial is to have.
#[derive(Clone, Copy, Debug)]
pub(super) enum Schedule<'a> {
    Script(&'a [ThreadRun]),
    /// One of the hunt's strategies chooses it.
    Random,
}

/// What a run has shown.
pub(super) struct Observed {
    pub(super) verdict: Verdict,
    /// The thread runs of all its schedulers. `None` if they were too many.
    pub(super) log: Option<Vec<ThreadRun>>,
    pub(super) files: Files,
}

/// Runs the program, or a model of one. It gets the number of the trial, from 1.
pub(super) type Oracle<'a> = &'a mut dyn FnMut(u64, Schedule<'_>) -> Result<Observed, Stop>;

pub(super) struct Trials<'a> {
    oracle: Oracle<'a>,
    /// The number of the process that failed in the hunt's run.
    pub(super) failed_process: u32,
    /// The scheduler under study. The others follow an empty script.
    pub(super) domain: Domain,
    pub(super) count: u64,
}

impl<'a> Trials<'a> {
    pub(super) fn new(oracle: Oracle<'a>, failed_process: u32) -> Self {
        Self { oracle, failed_process, domain: None, count: 0 }
    }

    pub(super) fn follow(&mut self, script: &[ThreadRun]) -> Result<Rc<Trial>, Stop> {
        self.run(Schedule::Script(script))
    }

    pub(super) fn at_random(&mut self) -> Result<Rc<Trial>, Stop> {
        self.run(Schedule::Random)
    }

    fn run(&mut self, schedule: Schedule<'_>) -> Result<Rc<Trial>, Stop> {
        self.count += 1;
        let Observed { verdict, log, files } = (self.oracle)(self.count, schedule)?;
        // Nothing can be built on a run whose schedule is unknown.
        let verdict = if log.is_some() { verdict } else { Verdict::FailsDifferently };
        let thread_runs = edits::by_domain(&log.unwrap_or_default()).remove(&self.domain).unwrap_or_default();
        let size = |thread_runs: &[ThreadRun]| {
            format!("{} thread runs, {} preemptions", thread_runs.len(), edits::preemptions(thread_runs).len())
        };
        log::debug!(
            "trial {}: {verdict:?} with {}; its script has {}",
            self.count,
            size(&thread_runs),
            size(schedule.script())
        );
        Ok(Rc::new(Trial { verdict, thread_runs, files }))
    }
}

impl<'a> Schedule<'a> {
    pub(super) fn script(self) -> &'a [ThreadRun] {
        match self {
            Self::Script(script) => script,
            Self::Random => &[],
        }
    }
}
