//! Shrinks a failing schedule to the preemptions that matter, and finds a passing one that differs in one switch.
//!
//! A replay cannot try another schedule, so each trial is a new recording that follows a script. The next script is always
//! made from the thread runs that a trial really had. `docs/internals/shrinking.md` has the steps.

use super::Decided;
use super::differences;
use super::edits::{self, continued, postponed, preemptions};
use super::recorder::Recorder;
use super::trials::{Observed, Schedule, Stop, Trial, Trials, Verdict};
use super::windows;
use relive_trace::recording::Recording;
use relive_trace::script::ThreadRun;
use std::path::Path;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Instant;

/// The most recordings that an explanation makes.
pub const RUNS_MAX: u64 = 500;
/// No edit is tried after this many, so that the later steps have enough.
const EDITING_RUNS_MAX: u64 = 200;
/// The same for a run with buffered stores, whose windows are shrunk next.
const EDITING_RUNS_WITH_WINDOWS: u64 = 130;
/// The most schedulers that are tried as the cause.
const DOMAINS_MAX: usize = 4;
/// So many random schedules are tried for one that passes, and more if a run of the hunt has passed.
const RANDOM_RUNS: u64 = 24;
const RANDOM_RUNS_AFTER_A_PASS: u64 = 96;
/// Each of the two final schedules is repeated this often. One run in all may end otherwise.
const CONFIRMATIONS: usize = 4;
/// This many of a schedule's last preemptions are tried on their own.
const LAST_PREEMPTIONS: usize = 3;

/// A kind of input that another order of the threads hands out differently.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Overruling {
    /// Random bytes.
    Random,
    /// Readings of clocks.
    Times,
}

/// A failing and a passing run. Dropping it removes their files.
#[derive(Debug)]
pub struct Pair {
    pub(super) failing: Rc<Trial>,
    pub(super) passing: Rc<Trial>,
    /// The index of the thread run after which, or in which, they differ.
    pub(super) last_common: usize,
    /// The preemptions of the hunt's run.
    pub preemptions_before: usize,
    /// Whether each remaining preemption was removed on trial, and the failure with it.
    pub is_minimal: bool,
    /// The passing run has the same preemptions, but no buffered stores.
    pub needs_buffering: bool,
    /// The input by which one and the same schedule fails or passes. The two schedules then explain nothing.
    pub overruled_by: Option<Overruling>,
}

impl Pair {
    /// The process and the ticket of each thread run of the failing run that ends with buffered stores. There
    /// are none unless a trial has shown that the failure needs them.
    #[must_use]
    pub fn buffering_runs(&self) -> Vec<(u32, u64)> {
        let needed = self.failing.thread_runs.iter().filter(|it| self.needs_buffering && it.window.is_some());
        needed.map(|it| (it.process, it.ticket)).collect()
    }

    /// The number of preemptions in the failing run.
    pub fn preemptions(&self) -> usize {
        preemptions(&self.failing.thread_runs).len()
    }
}

/// The result of [`explain`](super::explain).
#[derive(Debug)]
pub enum Shrunk {
    /// The failure depends on the schedule.
    Pair(Pair),
    /// A stall, a variation or an input decides.
    Decided(Box<Decided>),
    /// No trial passed.
    AlwaysFails,
    /// The same schedule gave different results. These inputs differed, as far as relive can see.
    DoesNotRepeat(Vec<String>),
    /// The time was up before a failing and a passing schedule were known.
    OutOfTime,
    /// The run had too many thread runs for a script.
    TooLong,
    /// The user ended the search with this signal.
    Interrupted(i32),
}

impl Shrunk {
    /// The failing and the passing trace, if there are two; and the output of the first, as in [`super::Found::output`].
    pub fn runs(&self) -> Option<([PathBuf; 2], [PathBuf; 2])> {
        let files = match self {
            Self::Pair(pair) => [&pair.failing.files, &pair.passing.files],
            Self::Decided(decided) => [&decided.failing, &decided.passing],
            _ => return None,
        };
        Some((files.map(|files| files.paths().trace()), files[0].paths().output()))
    }
}

/// Shrinks the schedule of the failed run. With `can_pass`, another run of the hunt has passed.
pub(super) fn shrink(recorder: &mut Recorder<'_>, can_pass: bool) -> Result<Shrunk, Stop> {
    let found = recorder.found;
    let Some(log) = &found.thread_runs else { return Ok(Shrunk::TooLong) };
    shrink_log(recorder, log, &found.trace, can_pass)
}

/// Looks for the same failure under the other strategies, and shrinks that. A script repeats only the stalls at points.
pub(super) fn shrink_another(recorder: &mut Recorder<'_>) -> Result<Option<Pair>, Stop> {
    for run in 1..=RANDOM_RUNS_AFTER_A_PASS {
        if let Observed { verdict: Verdict::Fails, log: Some(log), files } = recorder.record(run, Schedule::Random)? {
            let shrunk = shrink_log(recorder, &log, &files.paths().trace(), true)?;
            return Ok(if let Shrunk::Pair(pair) = shrunk { Some(pair) } else { None });
        }
    }
    Ok(None)
}

fn shrink_log(recorder: &mut Recorder<'_>, log: &[ThreadRun], trace: &Path, can_pass: bool) -> Result<Shrunk, Stop> {
    let Recorder { deadline, failed_process, .. } = *recorder;
    let mut oracle = |run, schedule: Schedule<'_>| recorder.record(run, schedule);
    let mut trials = Trials::new(&mut oracle, failed_process);
    // The rest of the time is for the passing run and the confirmations.
    let now = Instant::now();
    trials.edits_until = deadline.map(|deadline| now + deadline.saturating_duration_since(now) * 2 / 3);
    trials.can_pass = can_pass;
    match search(&mut trials, log) {
        Ok(Shrunk::DoesNotRepeat(_)) => {
            Ok(Shrunk::DoesNotRepeat(inputs_behind(&trials, trace, log).unwrap_or_default()))
        }
        Err(Stop::OutOfTime) => Ok(unconfirmed(&trials, log).map_or(Shrunk::OutOfTime, Shrunk::Pair)),
        other => other,
    }
}

/// The inputs that differ between the last surprising trial and its model. `trace` and `log` are those of the hunt's run.
fn inputs_behind(trials: &Trials<'_>, trace: &Path, log: &[ThreadRun]) -> Option<Vec<String>> {
    let (trial, model) = trials.surprise.as_ref()?;
    let open = |trial: &Trial| Recording::open(&trial.files.paths().trace()).ok();
    let process = |thread_runs: &[ThreadRun]| thread_runs.first().map_or(trials.failed_process, |it| it.process);
    let (recording, number) = match model {
        Some(model) => (open(model)?, process(&model.thread_runs)),
        None => {
            (Recording::open(trace).ok()?, process(&edits::by_domain(log).remove(&trials.domain).unwrap_or_default()))
        }
    };
    Some(differences::between([(&recording, number), (&open(trial)?, process(&trial.thread_runs))]))
}

/// The best that the trials have shown so far.
fn unconfirmed(trials: &Trials<'_>, log: &[ThreadRun]) -> Option<Pair> {
    let (failing, passing) = trials.best_failing.clone().zip(trials.last_passing.clone())?;
    let last_common = edits::last_common(&failing.thread_runs, &passing.thread_runs)?;
    let preemptions_before = preemptions(edits::by_domain(log).get(&trials.domain)?).len();
    // Until an edit has kept the failure, the two runs may differ by chance.
    if preemptions(&failing.thread_runs).len() >= preemptions_before && preemptions_before != 1 {
        return None;
    }
    Some(Pair {
        failing,
        passing,
        last_common,
        preemptions_before,
        is_minimal: false,
        needs_buffering: false,
        overruled_by: None,
    })
}

/// Whether there are runs and time left for another edit.
fn may_edit(trials: &Trials<'_>) -> bool {
    let has_windows =
        trials.best_failing.as_ref().is_some_and(|it| it.thread_runs.iter().any(|run| run.window.is_some()));
    let most = if has_windows { EDITING_RUNS_WITH_WINDOWS } else { EDITING_RUNS_MAX };
    trials.count < most && trials.edits_until.is_none_or(|end| Instant::now() < end)
}

fn search(trials: &mut Trials<'_>, log: &[ThreadRun]) -> Result<Shrunk, Stop> {
    let Some(repeated) = repeat(trials, log)? else { return Ok(Shrunk::DoesNotRepeat(Vec::new())) };
    let preemptions_before = preemptions(&repeated.thread_runs).len();
    let plain = trials.follow(&[])?;
    let mut failing = if plain.verdict == Verdict::Fails { Rc::clone(&plain) } else { minimise(trials, repeated)? };
    let is_minimal = may_edit(trials);
    let mut passing = None;
    if !windows::windows(&failing.thread_runs).is_empty() {
        let thinned = windows::thin(trials, failing)?;
        failing = windows::shrink(trials, thinned)?;
        let fenced = windows::with_fences(trials, &failing)?;
        match fenced.verdict {
            Verdict::Fails => failing = fenced,
            Verdict::Passes => passing = Some(fenced),
            Verdict::FailsDifferently => {}
        }
    }
    let needs_buffering = passing.is_some();
    if passing.is_none() {
        passing = without_one_preemption(trials, &failing)?;
    }
    if passing.is_none() && plain.verdict == Verdict::Passes {
        let (shortest, shorter) = shortest_prefix(trials, Rc::clone(&failing))?;
        failing = shortest;
        passing = Some(shorter.filter(|trial| trial.verdict == Verdict::Passes).unwrap_or(plain));
    }
    let passing = if let Some(passing) = passing {
        passing
    } else {
        let Some(random) = passing_at_random(trials)? else { return Ok(Shrunk::AlwaysFails) };
        minimise(trials, random)?
    };
    let Some(last_common) = edits::last_common(&failing.thread_runs, &passing.thread_runs) else {
        return Ok(Shrunk::DoesNotRepeat(Vec::new()));
    };
    let mut surprises = 0;
    for trial in [&failing, &passing].repeat(CONFIRMATIONS) {
        let again = match trials.follow(&trial.thread_runs) {
            Err(Stop::OutOfTime) => break,
            again => again?,
        };
        if again.verdict != trial.verdict {
            surprises += 1;
            trials.surprise = Some((again, Some(Rc::clone(trial))));
        }
    }
    if surprises > 1 {
        return Ok(Shrunk::DoesNotRepeat(Vec::new()));
    }
    Ok(Shrunk::Pair(Pair {
        failing,
        passing,
        last_common,
        preemptions_before,
        is_minimal,
        needs_buffering,
        overruled_by: None,
    }))
}

/// Finds the scheduler whose thread runs alone bring the failure about, and makes it the one under study.
fn repeat(trials: &mut Trials<'_>, log: &[ThreadRun]) -> Result<Option<Rc<Trial>>, Stop> {
    const ATTEMPTS: usize = 3;
    let mut domains: Vec<_> = edits::by_domain(log).into_iter().collect();
    domains.retain(|(_, thread_runs)| {
        thread_runs.iter().any(|thread_run| thread_run.thread_key != thread_runs[0].thread_key)
    });
    domains.sort_by_key(|(_, thread_runs)| {
        thread_runs.iter().map(|thread_run| thread_run.process.abs_diff(trials.failed_process)).min()
    });
    domains.resize_with(domains.len().clamp(1, DOMAINS_MAX), Default::default);
    for (domain, thread_runs) in domains {
        trials.domain = domain;
        for _ in 0..ATTEMPTS {
            let trial = trials.follow(&thread_runs)?;
            if trial.verdict == Verdict::Fails {
                return Ok(Some(trial));
            }
            trials.surprise = Some((trial, None));
        }
    }
    Ok(None)
}

fn passing_at_random(trials: &mut Trials<'_>) -> Result<Option<Rc<Trial>>, Stop> {
    for _ in 0..if trials.can_pass { RANDOM_RUNS_AFTER_A_PASS } else { RANDOM_RUNS } {
        let trial = trials.at_random()?;
        if trial.verdict == Verdict::Passes {
            return Ok(Some(trial));
        }
        // A program with one thread has one schedule.
        if trial.thread_runs.is_empty() && trials.count > 2 * CONFIRMATIONS as u64 {
            break;
        }
    }
    Ok(None)
}

/// Bisects for a prefix of the schedule that keeps its verdict, which the empty one does not. Also returns the run of the
/// prefix with one thread run less, unless that is empty.
fn shortest_prefix(trials: &mut Trials<'_>, mut best: Rc<Trial>) -> Result<(Rc<Trial>, Option<Rc<Trial>>), Stop> {
    let thread_runs = best.thread_runs.clone();
    let mut lengths = 0..thread_runs.len();
    let mut shorter = None;
    while lengths.len() > 1 {
        let middle = lengths.start.midpoint(lengths.end);
        let trial = trials.follow(&thread_runs[..middle])?;
        if trial.verdict == best.verdict {
            lengths.end = middle;
            best = trial;
        } else {
            lengths.start = middle;
            shorter = Some(trial);
        }
    }
    Ok((best, shorter))
}

/// Replaces `best` by the run of the first script that keeps its verdict with fewer preemptions.
fn improve(trials: &mut Trials<'_>, best: &mut Rc<Trial>, scripts: &[Vec<ThreadRun>]) -> Result<bool, Stop> {
    for script in scripts {
        if !may_edit(trials) {
            break;
        }
        let trial = trials.follow(script)?;
        if trial.verdict == best.verdict && preemptions(&trial.thread_runs).len() < preemptions(&best.thread_runs).len()
        {
            *best = trial;
            return Ok(true);
        }
    }
    Ok(false)
}

/// Removes preemptions by delta debugging, until the removal of any single one changes the verdict.
fn minimise(trials: &mut Trials<'_>, start: Rc<Trial>) -> Result<Rc<Trial>, Stop> {
    let (mut best, _) = shortest_prefix(trials, start)?;
    // Most bugs need only the last few preemptions of that prefix.
    for kept in 1..=LAST_PREEMPTIONS {
        let all = preemptions(&best.thread_runs);
        let Some(first @ 1..) = all.len().checked_sub(kept) else { break };
        let alone = all[first..].iter().map(|&index| best.thread_runs[index]).collect();
        let scripts = [continued(&best.thread_runs, &all[..first]), best.thread_runs[all[first]..].to_vec(), alone];
        improve(trials, &mut best, &scripts)?;
    }
    by_one_delay(trials, &mut best)?;
    let mut size = usize::MAX;
    loop {
        size = (size.min(preemptions(&best.thread_runs).len()) / 2).max(1);
        let has_improved = remove_groups(trials, &mut best, size)?;
        if size == 1 && !has_improved {
            return Ok(best);
        }
    }
}

/// Looks for a run with only one of the last preemptions of `best`, in whichever thread gets there first or second. In a
/// runtime that hands work to its threads, as Go's does, an edit sends the same work to another thread.
fn by_one_delay(trials: &mut Trials<'_>, best: &mut Rc<Trial>) -> Result<(), Stop> {
    const PLACES_MAX: usize = 12;
    let count = preemptions(&best.thread_runs).len();
    let mut places = Vec::new();
    for preemption in best.thread_runs.iter().rev().filter_map(|thread_run| thread_run.preemption) {
        if places.len() < PLACES_MAX && !places.contains(&preemption.ip) {
            places.push(preemption.ip);
        }
    }
    for (passing, &ip) in [0, 1].into_iter().flat_map(|passing| places.iter().map(move |ip| (passing, ip))) {
        if count <= LAST_PREEMPTIONS || !may_edit(trials) {
            break;
        }
        let trial = trials.run(Schedule::Delay { ip, passing })?;
        if trial.verdict == best.verdict && preemptions(&trial.thread_runs).len() < count {
            *best = trial;
            break;
        }
    }
    Ok(())
}

/// Tries to remove each group of `size` consecutive preemptions. Returns whether any was removed.
fn remove_groups(trials: &mut Trials<'_>, best: &mut Rc<Trial>, size: usize) -> Result<bool, Stop> {
    let mut has_improved = false;
    let mut index = 0;
    while may_edit(trials)
        && let Some(group) = preemptions(&best.thread_runs).chunks(size).nth(index)
    {
        let scripts = [continued(&best.thread_runs, group), postponed(&best.thread_runs, group)];
        if improve(trials, best, &scripts)? {
            has_improved = true;
        } else {
            index += 1;
        }
    }
    Ok(has_improved)
}

/// A run that passes because it lacks one of the last preemptions of `run`.
fn without_one_preemption(trials: &mut Trials<'_>, run: &Trial) -> Result<Option<Rc<Trial>>, Stop> {
    for edit in [continued, postponed] {
        for &index in preemptions(&run.thread_runs).iter().rev().take(LAST_PREEMPTIONS) {
            let trial = trials.follow(&edit(&run.thread_runs, &[index]))?;
            if trial.verdict == Verdict::Passes {
                return Ok(Some(trial));
            }
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests;
