//! The runs that shrinking makes. An [`Oracle`] makes each, and says whether it fails as the hunt's run did.

use super::HuntError;
use super::edits::{self, Domain};
use super::files::RunFiles;
use relive_trace::script::ThreadRun;
use std::rc::Rc;
use std::time::Instant;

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
    OutOfTime,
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
    /// The threads take turns, and one is held back before the instruction at `ip`, after `passing` others have gone by.
    Delay {
        ip: u64,
        passing: u32,
    },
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
    /// No edit is tried after this time.
    pub(super) edits_until: Option<Instant>,
    /// Whether a run of the hunt has passed.
    pub(super) can_pass: bool,
    /// The failing trial with the fewest preemptions so far, and the last passing one.
    pub(super) best_failing: Option<Rc<Trial>>,
    pub(super) last_passing: Option<Rc<Trial>>,
    /// The last trial that has not ended like the run whose schedule it followed, and that run, unless it was the hunt's.
    pub(super) surprise: Option<(Rc<Trial>, Option<Rc<Trial>>)>,
}

impl<'a> Trials<'a> {
    pub(super) fn new(oracle: Oracle<'a>, failed_process: u32) -> Self {
        Self {
            oracle,
            failed_process,
            domain: None,
            count: 0,
            edits_until: None,
            can_pass: false,
            best_failing: None,
            last_passing: None,
            surprise: None,
        }
    }

    pub(super) fn follow(&mut self, script: &[ThreadRun]) -> Result<Rc<Trial>, Stop> {
        self.run(Schedule::Script(script))
    }

    pub(super) fn at_random(&mut self) -> Result<Rc<Trial>, Stop> {
        self.run(Schedule::Random)
    }

    pub(super) fn run(&mut self, schedule: Schedule<'_>) -> Result<Rc<Trial>, Stop> {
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
        let mut pairs = schedule.script().iter().zip(&thread_runs).enumerate();
        let identity = |it: &ThreadRun| (it.thread_key, it.preemption, it.waited_ns > 0);
        if let Some((index, (wanted, had))) = pairs.find(|(_, (wanted, had))| identity(wanted) != identity(had)) {
            log::debug!("it has left its script at thread run {index}: {had:x?} in place of {wanted:x?}");
        }
        let trial = Rc::new(Trial { verdict, thread_runs, files });
        let count = |trial: &Trial| edits::preemptions(&trial.thread_runs).len();
        if verdict == Verdict::Passes {
            self.last_passing = Some(Rc::clone(&trial));
        } else if verdict == Verdict::Fails && self.best_failing.as_ref().is_none_or(|best| count(&trial) < count(best))
        {
            self.best_failing = Some(Rc::clone(&trial));
        }
        Ok(trial)
    }
}

impl<'a> Schedule<'a> {
    pub(super) fn script(self) -> &'a [ThreadRun] {
        match self {
            Self::Script(script) => script,
            Self::Random | Self::Delay { .. } => &[],
        }
    }
}
