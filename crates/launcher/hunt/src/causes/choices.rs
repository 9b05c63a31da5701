//! `hunt --why` for an MPI job: finds the match or the completion after which the job always fails.
//!
//! The choices of the failing run are put into an order in which each depends only on earlier ones. A trial repeats the
//! first of them, and makes the others freely. A binary search finds the longest such start with which a trial passes.
//! That trial has made the next choice differently.

use crate::experiments::{self, Experiment, Stop, Trials, Verdict};
use crate::{Catch, HuntError};
use relive_processes::launch::signals::BlockedSignals;
use relive_processes::private_folder;
use relive_session::record::{Plan, job_seed_with_buffering};
use relive_timeline::messages::{Choice, Chosen, Messages, Order};
use relive_trace::control::rank::choices;
use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};
use std::time::Instant;

/// A start of the choices counts as failing after this many trials, and as the decisive one after more.
const TRIALS: u32 = 2;
const FINAL_TRIALS: u32 = 6;
/// Without a passing run nothing can be said, so the search for the first one takes longest.
const FIRST_TRIALS: u32 = 12;

/// A passing run, and its calls. Dropping it removes its files.
pub struct PassingJob {
    trial: experiments::Trial,
    /// The calls.
    pub messages: Messages,
}

impl PassingJob {
    /// Its trace, in the hunt's scratch folder.
    pub fn trace(&self) -> PathBuf {
        self.trial.files.paths().trace()
    }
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
        // Another failure is no evidence either way, as long as it is the rarer one.
        let (mut alike, mut others) = (0, 0);
        while alike < times && others < times {
            match trial(given)? {
                Trial::Passes(common) if common >= given => return Ok(Trial::Passes(common)),
                Trial::Fails => alike += 1,
                _ => others += 1,
            }
        }
        Ok(if alike == times { Trial::Fails } else { Trial::FailsDifferently })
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

/// Writes `choices` of the run with these `messages` into `folder`, which is made anew.
fn write(folder: &Path, messages: &Messages, choices: &[Choice]) -> std::io::Result<()> {
    let mut files: BTreeMap<u32, Vec<u8>> = BTreeMap::new();
    for choice in choices {
        let offset = match choice.chosen {
            Chosen::Match(number) => choices::of_match(number),
            Chosen::Completion(number) => choices::of_completion(number),
        } as usize;
        let bytes = files.entry(messages.calls[choice.call].rank).or_default();
        bytes.resize(bytes.len().max(offset + 4), 0);
        bytes[offset..][..4].copy_from_slice(&(choice.value + 1).to_le_bytes());
    }
    let _ = std::fs::remove_dir_all(folder);
    private_folder::create(folder)?;
    files.into_iter().try_for_each(|(rank, bytes)| private_folder::write(&folder.join(rank.to_string()), bytes))
}

/// Finds the choice that decides the failure of the run with these `messages`, and the passing run that has most in
/// common with that. `read` replays a passing run for its calls.
///
/// # Errors
/// [`HuntError`] if a trial could not be made.
pub fn decide(
    catch: Catch<'_>,
    messages: &Messages,
    deadline: Option<Instant>,
    read: &dyn Fn(&Path) -> Option<Messages>,
) -> Result<(Decision, Option<PassingJob>), HuntError> {
    let (blocked, folder) = (BlockedSignals::new()?, catch.options.scratch.join("choices"));
    let mut trials: Trials<'_> = catch.trials(deadline, &blocked);
    let (choices, mut passing, mut has_passed) = (in_order(messages), None, false);
    let twin =
        |others: &HashMap<_, Choice>, it: &Choice| others.get(&(messages.calls[it.call].rank, it.chosen)).copied();
    let searched = search(choices.len(), |given| {
        write(&folder, messages, &choices[..given])?;
        let plan = Plan { choices: Some(folder.clone().into()), ..Plan::default() };
        let seed = job_seed_with_buffering(catch.found.chaos.seed, trials.count + 1);
        let trial = trials.run(&Experiment { seed, plan, ..Experiment::default() })?;
        has_passed |= trial.verdict == Verdict::Passes;
        let calls = (trial.verdict == Verdict::Passes).then(|| read(&trial.files.paths().trace())).flatten();
        let Some(calls) = calls else {
            return Ok(if trial.verdict == Verdict::Fails { Trial::Fails } else { Trial::FailsDifferently });
        };
        let made = by_place(&calls);
        let common =
            choices.iter().take_while(|it| twin(&made, it).is_some_and(|other| other.value == it.value)).count();
        if common >= given {
            passing = Some(PassingJob { trial, messages: calls });
        }
        Ok(Trial::Passes(common))
    });
    let decision = match searched {
        Ok(Searched::At(index)) => {
            let other = passing.as_ref().and_then(|run| twin(&by_place(&run.messages), &choices[index]));
            other.map_or(Decision::DoesNotRepeat, |other| Decision::Choice(choices[index], other))
        }
        Ok(Searched::NoChoice) => Decision::NoChoice,
        // A trial that has passed counts only if its replay has shown its choices.
        Ok(Searched::AlwaysFails) if !has_passed => Decision::AlwaysFails,
        Ok(Searched::AlwaysFails | Searched::DoesNotRepeat) => Decision::DoesNotRepeat,
        Err(Stop::OutOfTime) => Decision::OutOfTime,
        Err(Stop::Interrupted(_)) => Decision::Interrupted,
        Err(Stop::Error(error)) => return Err(error),
    };
    Ok((decision, passing))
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
    fn a_rare_other_failure_does_not_hide_the_choice() {
        let mut runs = 0;
        let found = search(1, |given| {
            runs += 1;
            Ok::<_, ()>([Trial::Passes(0), if runs % 3 == 0 { Trial::FailsDifferently } else { Trial::Fails }][given])
        });
        assert_eq!(found, Ok(Searched::At(0)));
    }

    #[test]
    fn no_choice_is_named_without_evidence() {
        let with = |trial: fn(usize) -> Trial| search(9, |given| Ok::<_, ()>(trial(given))).unwrap();
        assert_eq!(with(Trial::Passes), Searched::NoChoice);
        assert_eq!(with(|_| Trial::Fails), Searched::AlwaysFails);
        assert_eq!(with(|_| Trial::Passes(0)), Searched::DoesNotRepeat);
    }
}
