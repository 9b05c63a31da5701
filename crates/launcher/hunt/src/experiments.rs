//! An experiment is a run of the program with a seed and some perturbations. An [`Oracle`] makes it, and [`Trials`] says
//! whether it has failed as the hunt's run did. `docs/internals/hunt.md` has the design.

pub(crate) mod changes;
pub(crate) mod identity;
pub(crate) mod minimise;
pub(crate) mod sequential;

use crate::runs::files::Files;
use crate::runs::script::Given;
use crate::{Found, HuntError};
use identity::{Identity, Usual};
use relive_session::record::{Plan, Steering};
use relive_trace::script::ThreadRun;
use relive_trace::stalls::{Change, Visit};
use std::rc::Rc;
use std::time::{Duration, Instant};

/// The most trials of one search.
pub const RUNS_MAX: u64 = 500;

/// One run. Each entry of its lists is a perturbation: a place, and what happens there.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Experiment {
    pub(crate) seed: u64,
    /// What chooses the rest of the schedule, and how fast the clocks go.
    pub(crate) plan: Plan,
    /// Preemptions and buffered stores.
    pub(crate) script: Vec<ThreadRun>,
    /// Stalls, variations and holds.
    pub(crate) changes: Vec<Change>,
    /// Replaced inputs.
    pub(crate) given: Option<Given>,
    /// If set, the run starts when the wall clock is this far into a second.
    pub(crate) phase: Option<Duration>,
}

impl Experiment {
    pub(crate) fn of(steering: Steering) -> Self {
        Self::default().steered(steering)
    }

    pub(crate) fn steered(&self, steering: Steering) -> Self {
        Self { plan: Plan { steering, ..self.plan.clone() }, ..self.clone() }
    }

    /// The threads take turns, and have these stalls or variations.
    pub(crate) fn with_changes(&self, changes: &[Change]) -> Self {
        let steering = match changes {
            [] => Steering::Plain,
            _ if changes::total(changes).is_zero() => Steering::Variation,
            _ => Steering::Stalls,
        };
        Self { changes: changes.to_vec(), ..self.steered(steering) }
    }

    pub(crate) fn with_script(&self, script: &[ThreadRun]) -> Self {
        Self { script: script.to_vec(), ..self.steered(Steering::Script) }
    }

    pub(crate) fn with_clock_divisor(&self, divisor: u32) -> Self {
        Self { plan: Plan { clock_divisor: Some(divisor), ..self.plan.clone() }, ..self.clone() }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Verdict {
    Fails,
    Passes,
    /// The trial had another failure, or was not made as planned.
    #[default]
    Neither,
}

/// A finished experiment. Dropping it removes its files.
#[derive(Debug, Default)]
pub(crate) struct Trial {
    pub(crate) identity: Identity,
    /// [`Trials`] sets it.
    pub(crate) verdict: Verdict,
    pub(crate) visits: Vec<Visit>,
    pub(crate) thread_runs: Vec<ThreadRun>,
    /// The run had too many thread runs for its log.
    pub(crate) is_too_long: bool,
    pub(crate) files: Files,
}

/// Why there are no more trials.
#[derive(Debug)]
pub(crate) enum Stop {
    Interrupted(i32),
    /// The time or the number of trials is used up.
    OutOfTime,
    Error(HuntError),
}

impl<E: Into<HuntError>> From<E> for Stop {
    fn from(error: E) -> Self {
        Self::Error(error.into())
    }
}

/// Runs the program, or a model of one.
pub(crate) trait Oracle {
    /// The experiments `ahead` are likely to be the next ones.
    fn run(&mut self, experiment: &Experiment, ahead: &[Experiment], deadline: Option<Instant>) -> Result<Trial, Stop>;

    /// How many experiments can go at a time.
    fn width(&self) -> usize {
        1
    }
}

/// The experiments on one failure.
pub(crate) struct Trials<'a> {
    oracle: Box<dyn Oracle + 'a>,
    pub(crate) found: &'a Found,
    usual: Usual,
    /// What is likely to follow the next trial, and the most of those that may go beside it.
    ahead: Vec<Experiment>,
    ahead_max: usize,
    pub(crate) count: u64,
    count_max: u64,
    deadline: Option<Instant>,
    /// How often [`Trials::insist`] must see a verdict.
    pub(crate) repeats: u32,
    /// The first failure that was not the hunt's, in words.
    pub(crate) other_failure: Option<String>,
}

impl<'a> Trials<'a> {
    pub(crate) fn new(oracle: impl Oracle + 'a, found: &'a Found, usual: Usual, deadline: Option<Instant>) -> Self {
        let oracle = Box::new(oracle);
        let (ahead, ahead_max, count_max) = (Vec::new(), usize::MAX, RUNS_MAX);
        Self { oracle, found, usual, ahead, ahead_max, count: 0, count_max, deadline, repeats: 1, other_failure: None }
    }

    pub(crate) fn one_at_a_time(self) -> Self {
        Self { ahead_max: 0, ..self }
    }

    /// How many trials can go at a time.
    pub(crate) fn width(&self) -> usize {
        (self.oracle.width() - 1).min(self.ahead_max) + 1
    }

    /// Names the experiments that are likely to follow the next one, so that they can go beside it. That changes no result.
    pub(crate) fn expect(&mut self, ahead: impl IntoIterator<Item = Experiment>) {
        self.ahead = ahead.into_iter().take(self.width() - 1).collect();
    }

    pub(crate) fn run(&mut self, experiment: &Experiment) -> Result<Trial, Stop> {
        let ahead = std::mem::take(&mut self.ahead);
        if self.count >= self.count_max || self.deadline.is_some_and(|deadline| Instant::now() >= deadline) {
            return Err(Stop::OutOfTime);
        }
        self.count += 1;
        let mut trial = self.oracle.run(experiment, &ahead, self.deadline)?;
        if trial.identity.failure.is_none() {
            trial.verdict = Verdict::Passes;
            self.usual.add(&trial.identity);
        } else if trial.identity.is_like(&self.found.identity, &self.usual) {
            trial.verdict = Verdict::Fails;
        } else if self.other_failure.is_none() && !trial.identity.is_timeout() {
            // A trial has less time than a run of the hunt.
            self.other_failure = Some(trial.identity.describe(&self.usual));
        }
        let Experiment { plan, script, changes, .. } = experiment;
        let planned = (plan.steering, script.len(), changes.len(), changes.first());
        let Identity { failure, origin, .. } = &trial.identity;
        log::debug!("trial {} with {planned:?}: {failure:?} in {origin:?}: {:?}", self.count, trial.verdict);
        Ok(trial)
    }

    /// Returns a trial that has `verdict` only if chance is an unlikely reason for that.
    pub(crate) fn insist(&mut self, experiment: &Experiment, verdict: Verdict) -> Result<Trial, Stop> {
        for _ in 1..self.repeats {
            let trial = self.run(experiment)?;
            if trial.verdict != verdict {
                return Ok(trial);
            }
        }
        self.run(experiment)
    }

    /// The first trial that has `verdict`, of at most `attempts`.
    pub(crate) fn first(
        &mut self,
        attempts: u32,
        of: &Experiment,
        verdict: Verdict,
    ) -> Result<Option<Rc<Trial>>, Stop> {
        for _ in 0..attempts {
            let trial = self.run(of)?;
            if trial.verdict == verdict {
                return Ok(Some(Rc::new(trial)));
            }
        }
        Ok(None)
    }

    pub(crate) fn has(&mut self, experiment: &Experiment, verdict: Verdict) -> Result<bool, Stop> {
        Ok(self.run(experiment)?.verdict == verdict)
    }

    /// Gives `step` a `share` of the time that is left, and at most `runs` trials. Returns `None` if it needs more.
    pub(crate) fn within<T>(
        &mut self,
        share: f64,
        runs: u64,
        step: impl FnOnce(&mut Self) -> Result<T, Stop>,
    ) -> Result<Option<T>, Stop> {
        let whole = (self.deadline, self.count_max);
        let now = Instant::now();
        self.deadline = self.deadline.map(|end| now + end.saturating_duration_since(now).mul_f64(share));
        self.count_max = self.count_max.min(self.count + runs);
        let result = step(self);
        (self.deadline, self.count_max) = whole;
        if matches!(result, Err(Stop::OutOfTime)) { Ok(None) } else { result.map(Some) }
    }
}
