//! `hunt --why`: finds the perturbations that a failure needs.
//!
//! Each step looks for an experiment of one kind that repeats the failure, minimises it, and tests what remains against
//! the same experiment without that. The kind of the remainder is the verdict.

mod changes;
pub mod choices;
mod differences;
pub(crate) mod edits;
mod hints;
mod inputs;
mod new_stalls;
mod schedule;
mod second;
#[cfg(test)]
mod tests;
mod windows;

use crate::experiments::sequential::Evidence;
use crate::experiments::{RUNS_MAX, Stop, Trial, Trials, Verdict};
use crate::{Catch, HuntError, Made};
pub use changes::ByChanges;
pub use inputs::{ByInput, Source};
use relive_processes::launch::signals::BlockedSignals;
pub use schedule::BySchedule;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::{Duration, Instant};

/// One stall is easier to understand than more preemptions than this.
const CLEAR_PREEMPTIONS: usize = 3;
/// With longer runs, a stall that explains the failure is not worth a hundred more trials.
const SLOW_RUN: Duration = Duration::from_secs(2);
/// If the test refutes what the minimiser has proposed, that starts again, and each verdict must come this often.
const CAREFUL_REPEATS: u32 = 3;

type Step = fn(&mut Trials<'_>, Limits) -> Result<Explanation, Stop>;

/// The steps, each with its share of the time that is left, and the least clarity of an earlier result that makes it
/// needless. Those come first that the fewest trials refute.
const STEPS: [(Step, f64, Clarity); 9] = [
    (inputs::of_failed_process, 1.0, Clarity::Clear),
    (second::explain, 0.5, Clarity::Clear),
    (changes::explain, 1.0, Clarity::Clear),
    (inputs::of_other_processes, 0.5, Clarity::Clear),
    (inputs::of_wall_clock, 0.5, Clarity::Clear),
    (schedule::explain, 1.0, Clarity::Clear),
    (new_stalls::explain, 1.0, Clarity::Sufficient),
    (schedule::of_simpler_run, 0.5, Clarity::Clear),
    (schedule::of_another_run, 0.5, Clarity::NoCause),
];

/// What the steps know of the hunt.
#[derive(Clone, Copy, Debug)]
struct Limits {
    max_stall: Duration,
    /// Whether one of its runs has passed.
    can_pass: bool,
    /// Whether the times of the failed run make it fail under every schedule.
    times_decide: bool,
    /// Whether a shrunk schedule has kept more than [`CLEAR_PREEMPTIONS`].
    has_many_preemptions: bool,
}

impl Limits {
    fn new(max_stall: Duration, can_pass: bool) -> Self {
        Self { max_stall, can_pass, times_decide: false, has_many_preemptions: false }
    }
}

/// What decides a failure.
#[derive(Debug)]
pub enum Cause {
    /// Preemptions, buffered stores, or the order of the threads.
    Schedule(BySchedule),
    /// Stalls, or a variation.
    Changes(Box<ByChanges>),
    /// The end of a second during this stall.
    EndOfSecond(Made),
    /// A reading of a clock, or random bytes.
    Input(Box<ByInput>),
}

impl Cause {
    fn is_durations(&self) -> bool {
        matches!(self, Self::Input(input) if input.source == Source::Durations)
    }

    fn has_many_preemptions(&self) -> bool {
        matches!(self, Self::Schedule(it) if !it.needs_buffering && it.preemptions > CLEAR_PREEMPTIONS)
    }
}

/// A failing and a passing run that were planned alike but for the cause. Dropping it removes their files.
#[derive(Debug)]
pub struct Pair {
    /// That cause.
    pub cause: Cause,
    /// Otherwise the time was up before enough trials had been made.
    pub is_confirmed: bool,
    pub(crate) failing: Rc<Trial>,
    pub(crate) passing: Rc<Trial>,
}

impl Pair {
    /// The failing and the passing trace.
    pub fn traces(&self) -> [PathBuf; 2] {
        [&self.failing, &self.passing].map(|trial| trial.files.paths().trace())
    }
}

/// The result of [`explain`].
#[derive(Debug)]
pub enum Explanation {
    /// The cause.
    Pair(Box<Pair>),
    /// No trial passed.
    AlwaysFails,
    /// The same experiment gave different results. These inputs differed, as far as relive can see.
    DoesNotRepeat(Vec<String>),
    /// The time or the trials were used up before a failing and a passing run were known.
    OutOfTime,
    /// The run had too many thread runs for a script.
    TooLong,
    /// The user ended the search.
    Interrupted,
}

impl Explanation {
    const NONE: Self = Self::DoesNotRepeat(Vec::new());

    fn of(Evidence { failing, passing, is_confirmed, .. }: Evidence, cause: Cause) -> Self {
        let has_passed = passing.verdict == Verdict::Passes;
        if has_passed { Self::Pair(Box::new(Pair { cause, is_confirmed, failing, passing })) } else { Self::NONE }
    }

    /// How much it tells the user about `trials`' failure. No further step could improve on the greatest.
    fn clarity(&self, trials: &Trials<'_>) -> Clarity {
        let Self::Pair(pair) = self else {
            let is_silent = matches!(self, Self::DoesNotRepeat(inputs) if inputs.is_empty());
            return if is_silent { Clarity::Nothing } else { Clarity::NoCause };
        };
        let was_stalled = !trials.found.made.is_empty();
        match &pair.cause {
            cause if cause.has_many_preemptions() => Clarity::Vague,
            Cause::Schedule(it) if it.preemptions == 0 && was_stalled => Clarity::Vague,
            cause if cause.is_durations() => Clarity::Vague,
            Cause::Changes(it) if it.may_be_preemption && trials.found.elapsed < SLOW_RUN => Clarity::Sufficient,
            _ if !pair.is_confirmed => Clarity::Sufficient,
            _ => Clarity::Clear,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Clarity {
    Nothing,
    NoCause,
    /// A stall may explain the failure better.
    Vague,
    /// Only a comparison of two schedules may.
    Sufficient,
    Clear,
}

/// Explains the failure of a hunt that has logged its thread runs. Also describes another failure, if a trial had one.
///
/// # Errors
/// [`HuntError`] if a run could not be made.
pub fn explain(catch: Catch<'_>, deadline: Option<Instant>) -> Result<(Explanation, Option<String>), HuntError> {
    let blocked = BlockedSignals::new()?;
    let mut trials = catch.trials(deadline, &blocked);
    let limits = Limits::new(catch.options.max_stall, catch.summary.passed > 0);
    Ok((search(&mut trials, limits)?, trials.other_failure))
}

fn search(trials: &mut Trials<'_>, mut limits: Limits) -> Result<Explanation, HuntError> {
    let mut best = Explanation::NONE;
    for (step, share, enough) in STEPS {
        let clarity = best.clarity(trials);
        if clarity >= enough {
            break;
        }
        trials.repeats = 1;
        let next = match trials.within(share, RUNS_MAX, |trials| step(trials, limits)) {
            Ok(Some(next)) => next,
            Ok(None) if share < 1.0 => continue,
            Ok(None) | Err(Stop::OutOfTime) => Explanation::OutOfTime,
            Err(Stop::Interrupted(_)) => return Ok(Explanation::Interrupted),
            Err(Stop::Error(_)) if clarity > Clarity::NoCause => break,
            Err(Stop::Error(error)) => return Err(error),
        };
        if let Explanation::Pair(pair) = &next {
            limits.times_decide |= pair.cause.is_durations();
            limits.has_many_preemptions |= pair.cause.has_many_preemptions();
        }
        if next.clarity(trials) > clarity {
            best = next;
        }
    }
    Ok(best)
}
