//! `hunt --why` for an MPI job: finds the match or the completion after which the job always fails.
//!
//! The choices of the failing run are put into an order in which each depends only on earlier ones. A trial repeats the
//! first of them, and makes the others freely. A binary search finds the longest such start with which a trial passes.
//! That trial has made the next choice differently.

use super::files::RunFiles;
use super::job::{Job, Progress, RunPlan};
use super::launchers::Launchers;
use super::{Found, HuntError, HuntOptions, Summary, wait};
use relive_processes::launch::signals::BlockedSignals;
use relive_processes::private_folder;
use relive_session::mpi::JobTrace;
use relive_session::record::Plan;
use relive_timeline::messages::{Choice, Chosen, Messages, Order};
use relive_trace::control::rank::choices;
use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// A start of the choices counts as failing after this many trials, and as the decisive one after more.
const TRIALS: u32 = 2;
const FINAL_TRIALS: u32 = 6;
/// Without a passing run nothing can be said, so the search for the first one takes longest.
const FIRST_TRIALS: u32 = 12;
/// A trial counts as hung after this many times the longest passing run, plus the margin.
const JOB_TRIAL_FACTOR: u32 = 4;
const JOB_TRIAL_MARGIN: Duration = Duration::from_secs(3);

/// A run's trace, and its calls.
pub struct Run {
    /// The trace, in the hunt's scratch folder.
    pub trace: PathBuf,
    /// The calls.
    pub messages: Messages,
}

/// What decides the failure.
pub enum Decision {
    /// This choice of the failing run does, and the passing run has made that one in its place.
    Choice(Choice, Choice),
    /// The passing run has made the same choices.
    NoChoice,
    /// No trial has passed.
    AlwaysFails,
    /// The trials have not confirmed any choice.
    DoesNotRepeat,
    /// The time was up, or the search has taken too many runs.
    OutOfTime,
    /// The user has ended the search.
    Interrupted,
}

/// The result of [`decide`].
pub struct Decided {
    /// The verdict.
    pub decision: Decision,
    /// The passing run that has most in common with the failing one.
    pub passing: Option<Run>,
    /// The number of trials.
    pub runs: u64,
}

/// How one trial has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Trial {
    /// With this many of the first choices in common.
    Passes(usize),
    Fails,
    FailsDifferently,
}

#[derive(Debug, PartialEq, Eq)]
enum Searched {
    At(usize),
    NoChoice,
    AlwaysFails,
    DoesNotRepeat,
}

/// Searches among `count` choices. `trial` repeats the given number of them.
fn search<E>(count: usize, mut trial: impl FnMut(usize) -> Result<Trial, E>) -> Result<Searched, E> {
    let mut best_of = |times: u32, given: usize| {
        let mut result = Trial::Fails;
        for _ in 0..times {
            match trial(given)? {
                Trial::Passes(common) if common >= given => return Ok(Trial::Passes(common)),
                Trial::Fails => {}
                _ => result = Trial::FailsDifferently,
            }
        }
        Ok(result)
    };
    let Trial::Passes(mut passes) = best_of(FIRST_TRIALS, 0)? else { return Ok(Searched::AlwaysFails) };
    // The starts that have failed so far, the shortest last.
    let mut failing = vec![count];
    while let Some(&fails) = failing.last() {
        let is_final = fails == passes + 1;
        if fails <= passes {
            failing.pop();
            continue;
        }
        let given = passes + (fails - passes).div_ceil(2);
        match best_of(if is_final { FINAL_TRIALS } else { TRIALS }, given)? {
            Trial::Passes(common) => passes = common,
            Trial::Fails if is_final => return Ok(Searched::At(passes)),
            _ if is_final => return Ok(Searched::DoesNotRepeat),
            _ => failing.push(given),
        }
    }
    Ok(Searched::NoChoice)
}

/// The choices of the ranks' first threads, in the order in which they can be made.
fn in_order(messages: &Messages) -> Vec<Choice> {
    let Ok(order) = Order::of(messages, 0) else { return Vec::new() };
    let time = |call: usize| {
        let call = &messages.calls[call];
        let step = call.begin.unwrap_or(Order::END);
        (order.stretch_of(call.rank, step), step)
    };
    let mut latest = HashMap::new();
    let mut timed = Vec::new();
    for choice in messages.choices.iter().filter(|choice| messages.calls[choice.call].thread == 0) {
        let message = choice.message.map(|index| &messages.all[index]);
        let sent = message.and_then(|message| message.send).map(|side| time(side.started));
        // An earlier receive that is left free could take the message.
        let latest = latest.entry((messages.calls[choice.call].rank, message.map(|it| it.tag))).or_default();
        *latest = time(choice.call).max(sent.unwrap_or_default()).max(*latest);
        timed.push((*latest, *choice));
    }
    timed.sort_by_key(|&(time, _)| time);
    timed.into_iter().map(|(_, choice)| choice).collect()
}

fn by_place(messages: &Messages) -> HashMap<(u32, Chosen), Choice> {
    let own = messages.choices.iter().filter(|choice| messages.calls[choice.call].thread == 0);
    own.map(|choice| ((messages.calls[choice.call].rank, choice.chosen), *choice)).collect()
}

fn failed_rank(trace: &Path) -> Option<u32> {
    Some(JobTrace::open(trace).ok()?.failed_first()?.0)
}

/// Why the trials end early.
enum Stop {
    Decided(Decision),
    Error(HuntError),
}

impl<E: Into<HuntError>> From<E> for Stop {
    fn from(error: E) -> Self {
        Self::Error(error.into())
    }
}

/// What [`decide`] works with.
pub struct Question<'a> {
    /// The hunt.
    pub options: &'a HuntOptions<'a>,
    /// Its failed run.
    pub found: &'a Found,
    /// The calls of that run.
    pub messages: &'a Messages,
    /// Its passing runs.
    pub summary: &'a Summary,
    /// No trial goes on beyond this time.
    pub deadline: Option<Instant>,
    /// Replays a passing run for its calls.
    pub read: &'a dyn Fn(&Path) -> Option<Messages>,
    /// Is called after each trial.
    pub on_trial: &'a dyn Fn(),
}

struct Trials<'a> {
    question: &'a Question<'a>,
    choices: Vec<Choice>,
    blocked: BlockedSignals,
    runs: u64,
    longest_run: Option<Duration>,
    passing: Option<Run>,
}

impl Trials<'_> {
    fn place(&self, choice: &Choice) -> (u32, Chosen) {
        (self.question.messages.calls[choice.call].rank, choice.chosen)
    }

    /// Writes the first choices into a new folder, and returns that.
    fn write(&self, given: usize) -> std::io::Result<PathBuf> {
        let mut files: BTreeMap<u32, Vec<u8>> = BTreeMap::new();
        for choice in &self.choices[..given] {
            let offset = match choice.chosen {
                Chosen::Match(number) => choices::of_match(number),
                Chosen::Completion(number) => choices::of_completion(number),
            } as usize;
            let bytes = files.entry(self.place(choice).0).or_default();
            bytes.resize(bytes.len().max(offset + 4), 0);
            bytes[offset..][..4].copy_from_slice(&(choice.value + 1).to_le_bytes());
        }
        let folder = std::path::absolute(self.question.options.scratch.join("choices"))?;
        let _ = std::fs::remove_dir_all(&folder);
        private_folder::create(&folder)?;
        files.into_iter().try_for_each(|(rank, bytes)| private_folder::write(&folder.join(rank.to_string()), bytes))?;
        Ok(folder)
    }

    fn run(&mut self, given: usize) -> Result<Trial, Stop> {
        let Question { options, found, deadline, .. } = *self.question;
        self.runs += 1;
        let plan = RunPlan {
            run: self.runs,
            files: RunFiles(options.scratch.join(format!("trial-{}", self.runs))),
            seed: relive_session::record::job_seed_with_buffering(found.chaos.seed, self.runs),
            plan: Plan { choices: Some(self.write(given)?.into()), ..Plan::default() },
            timeout: self
                .longest_run
                .map_or(options.timeout, |longest| options.timeout.min(longest * JOB_TRIAL_FACTOR + JOB_TRIAL_MARGIN)),
            script: &[],
            given: None,
            changes: None,
        };
        let launchers = &mut Launchers::default();
        let mut job = Job::start(options, &plan, launchers, &self.blocked)?;
        let failure = loop {
            if wait(std::slice::from_ref(&job), &self.blocked).is_some() {
                return Err(Stop::Decided(Decision::Interrupted));
            }
            if self.runs > super::RUNS_MAX || deadline.is_some_and(|deadline| Instant::now() >= deadline) {
                return Err(Stop::Decided(Decision::OutOfTime));
            }
            match job.advance(options, launchers, &self.blocked)? {
                Progress::Failed(failure) => break Some(failure),
                Progress::Passed => break None,
                Progress::Busy | Progress::Analysed(..) => {}
            }
        };
        (self.question.on_trial)();
        let trace = plan.files.trace();
        if let Some(failure) = failure {
            let is_same = failure == found.failure && failed_rank(&trace) == failed_rank(&found.trace);
            job.remove_files();
            return Ok(if is_same { Trial::Fails } else { Trial::FailsDifferently });
        }
        self.longest_run = self.longest_run.max(Some(job.elapsed()));
        let messages = (self.question.read)(&trace).ok_or(Stop::Decided(Decision::DoesNotRepeat))?;
        let made = by_place(&messages);
        let common = self
            .choices
            .iter()
            .take_while(|it| made.get(&self.place(it)).is_some_and(|other| other.value == it.value))
            .count();
        if common >= given {
            self.passing = Some(Run { trace, messages });
        }
        Ok(Trial::Passes(common))
    }
}

/// Finds the choice that decides the failure.
///
/// # Errors
/// [`HuntError`] if a trial could not be made.
pub fn decide(question: &Question<'_>) -> Result<Decided, HuntError> {
    let mut trials = Trials {
        question,
        choices: in_order(question.messages),
        blocked: BlockedSignals::new()?,
        runs: 0,
        longest_run: question.summary.longest_run(),
        passing: None,
    };
    let decision = match search(trials.choices.len(), |given| trials.run(given)) {
        Ok(Searched::At(index)) => {
            let choice = trials.choices[index];
            let other = trials.passing.as_ref().and_then(|run| by_place(&run.messages).remove(&trials.place(&choice)));
            other.map_or(Decision::DoesNotRepeat, |other| Decision::Choice(choice, other))
        }
        Ok(Searched::NoChoice) => Decision::NoChoice,
        Ok(Searched::AlwaysFails) => Decision::AlwaysFails,
        Ok(Searched::DoesNotRepeat) => Decision::DoesNotRepeat,
        Err(Stop::Decided(decision)) => decision,
        Err(Stop::Error(error)) => return Err(error),
    };
    Ok(Decided { decision, passing: trials.passing, runs: trials.runs })
}

#[cfg(test)]
mod tests {
    use super::{Searched, Trial, search};

    #[test]
    fn the_decisive_choice_is_found_although_free_trials_fail_too() {
        for decisive in 0..40 {
            let mut runs = 0;
            let found = search(40, |given| {
                runs += 1;
                Ok::<_, ()>(if given > decisive || runs % 4 != 0 { Trial::Fails } else { Trial::Passes(given) })
            });
            assert_eq!(found, Ok(Searched::At(decisive)));
        }
    }

    #[test]
    fn no_choice_is_named_without_evidence() {
        let with = |trial: fn(usize) -> Trial| search(9, |given| Ok::<_, ()>(trial(given))).unwrap();
        assert_eq!(with(Trial::Passes), Searched::NoChoice);
        assert_eq!(with(|_| Trial::Fails), Searched::AlwaysFails);
        assert_eq!(with(|_| Trial::Passes(0)), Searched::DoesNotRepeat);
    }
}
