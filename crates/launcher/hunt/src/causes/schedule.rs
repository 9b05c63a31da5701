//! Shrinks a failing schedule to the preemptions that matter, and finds a passing one that differs in one switch.
//!
//! A replay cannot try another schedule, so each trial is a new recording that follows a script. The next script is always
//! made from the thread runs that a trial really had.

use super::edits::{self, Domain, continued, postponed, preemptions};
use super::{CAREFUL_REPEATS, CLEAR_PREEMPTIONS, Cause, Clarity, Explanation, Limits, Pair, SLOW_RUN};
use super::{differences, inputs, windows};
use crate::experiments::minimise::{least, minimise};
use crate::experiments::sequential::{Evidence, sides};
use crate::experiments::{Experiment, RUNS_MAX, Stop, Trial, Trials, Verdict};
use crate::runs::script::Given;
use relive_session::record::Steering;
use relive_trace::recording::Recording;
use relive_trace::script::{ThreadRun, source};
use std::ops::Range;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

/// The edits get this many trials and this share of the time. The rest is for the passing run and the test.
const EDITING_RUNS: u64 = 160;
const EDITING_SHARE: f64 = 2.0 / 3.0;
/// The most schedulers that are tried as the cause, and the attempts for each.
const DOMAINS_MAX: usize = 4;
const ATTEMPTS: usize = 3;
/// So many random schedules are tried for another verdict, and more if a run of the hunt has had it.
const RANDOM_RUNS: u64 = 24;
const RANDOM_RUNS_IF_SEEN: u64 = 96;
/// The most further runs that are shrunk in the hope of fewer preemptions.
const RESTARTS: u64 = 4;
const PLACES_MAX: usize = 12;
/// A thread is held back at up to [`PLACES_MAX`] places, each time for as long as a run takes, plus this.
const DELAY_MIN: Duration = Duration::from_millis(20);
/// The most of the run's time that counts towards that delay.
const DELAY_MAX: Duration = Duration::from_millis(200);

/// The schedule that a failure needs.
#[derive(Debug)]
pub struct BySchedule {
    /// The preemptions of the failing run.
    pub preemptions: usize,
    /// Those of the hunt's run.
    pub preemptions_before: usize,
    /// Whether each remaining preemption was removed on trial, and the failure with it.
    pub is_minimal: bool,
    /// The passing run has the same preemptions, but no buffered stores.
    pub needs_buffering: bool,
}

impl Pair {
    /// The thread run after which, or in which, the two schedules differ: its index in the failing and the passing one.
    pub(crate) fn last_common(&self) -> [usize; 2] {
        edits::last_common(&self.failing.thread_runs, &self.passing.thread_runs).expect("the schedule is the cause")
    }

    /// The process and the ticket of each thread run of the failing run that ends with buffered stores. There
    /// are none unless a trial has shown that the failure needs them.
    pub fn buffering_runs(&self) -> Vec<(u32, u64)> {
        let is_needed = matches!(&self.cause, Cause::Schedule(it) if it.needs_buffering);
        let needed = self.failing.thread_runs.iter().filter(|it| is_needed && it.window.is_some());
        needed.map(|it| (it.process, it.ticket)).collect()
    }
}

fn count(trial: &Trial) -> usize {
    preemptions(&trial.thread_runs).len()
}

pub(super) fn explain(trials: &mut Trials<'_>, limits: Limits) -> Result<Explanation, Stop> {
    if limits.times_decide {
        return Ok(Explanation::NONE);
    }
    let found = trials.found;
    let Some(log) = &found.thread_runs else { return Ok(Explanation::TooLong) };
    let mut shrinker = Shrinker::new(trials, log, limits);
    // A script repeats only the stalls at points. Otherwise a strategy may find the same failure without any.
    let is_scripted = found.made.iter().all(|made| made.visit.location.ip != 0);
    let own = if is_scripted { shrinker.shrink(trials, log, &found.trace)? } else { Explanation::NONE };
    let has_preemptions = matches!(&own, Explanation::Pair(pair) if count(&pair.failing) > 0);
    if has_preemptions || found.made.iter().all(|made| made.visit.location.ticket.is_none()) && is_scripted {
        return Ok(own);
    }
    if let Some(other) = shrinker.by_other_seeds(trials, log, 1..RANDOM_RUNS_IF_SEEN + 1)? {
        return Ok(other);
    }
    if is_scripted { Ok(own) } else { shrinker.shrink(trials, log, &found.trace) }
}

/// Shrinks other runs with the same failure, if the first one has kept many preemptions. Each of those may be needed only
/// because it shapes the data on which a later one does harm, and another run may reach the bug with a single one.
pub(super) fn of_simpler_run(trials: &mut Trials<'_>, limits: Limits) -> Result<Explanation, Stop> {
    if !limits.has_many_preemptions || trials.found.elapsed >= SLOW_RUN {
        return Ok(Explanation::NONE);
    }
    let Some(log) = &trials.found.thread_runs else { return Ok(Explanation::NONE) };
    for restart in 0..RESTARTS {
        let first = RANDOM_RUNS_IF_SEEN + 1 + restart * RANDOM_RUNS;
        trials.repeats = 1;
        match Shrinker::new(trials, log, limits).by_other_seeds(trials, log, first..first + RANDOM_RUNS)? {
            Some(other) if other.clarity(trials) == Clarity::Clear => return Ok(other),
            Some(_) => {}
            // The failure is too rare for this.
            None => break,
        }
    }
    Ok(Explanation::NONE)
}

/// Explains another run with the same failure, if the trials cannot follow the schedule of the hunt's. A script does not
/// place signals, for example. A trial that follows it and passes shows that the schedule is not the cause.
pub(super) fn of_another_run(trials: &mut Trials<'_>, limits: Limits) -> Result<Explanation, Stop> {
    let Some(log) = &trials.found.thread_runs else { return Ok(Explanation::NONE) };
    let mut shrinker = Shrinker::new(trials, log, limits);
    if shrinker.repeat(trials, log)?.is_some() || !shrinker.has_left_script {
        return Ok(Explanation::NONE);
    }
    let steps = RANDOM_RUNS_IF_SEEN + 1..2 * RANDOM_RUNS_IF_SEEN + 1;
    Ok(shrinker.by_other_seeds(trials, log, steps)?.unwrap_or(Explanation::NONE))
}

/// Makes the trials for one scheduler. The others follow an empty script.
#[derive(Default)]
pub(super) struct Shrinker {
    base: Experiment,
    domain: Domain,
    can_pass: bool,
    last_passing: Option<Rc<Trial>>,
    /// A trial that was to repeat a whole schedule has had another one.
    has_left_script: bool,
    /// The last trial that has not ended like the run whose schedule it followed, and that run, unless it was the hunt's.
    surprise: Option<(Rc<Trial>, Option<Rc<Trial>>)>,
}

impl Shrinker {
    /// `log` is that of the hunt's run.
    fn new(trials: &Trials<'_>, log: &[ThreadRun], limits: Limits) -> Self {
        let found = trials.found;
        let given = edits::nearest_process(log, found.process)
            .map(|key| Given::of(&found.inputs, key, (0..source::COUNT).collect()));
        Self { base: Experiment { given, ..found.with_inputs(&[]) }, can_pass: limits.can_pass, ..Self::default() }
    }

    /// Shrinks the first run that fails, of those whose seeds lie these `steps` after the failed run's.
    fn by_other_seeds(
        &mut self,
        trials: &mut Trials<'_>,
        log: &[ThreadRun],
        steps: Range<u64>,
    ) -> Result<Option<Explanation>, Stop> {
        if log.iter().all(|it| it.thread_key == it.process_key) {
            return Ok(None);
        }
        let seed = trials.found.chaos.seed;
        for step in steps.clone() {
            let with_seed = |step| self.base.steered(Steering::OtherSeed(seed.wrapping_add(step)));
            trials.expect((step + 1..steps.end).map(with_seed));
            let other = trials.run(&with_seed(step))?;
            if other.verdict == Verdict::Fails && !other.is_too_long {
                return self.shrink(trials, &other.thread_runs, &other.files.paths().trace()).map(Some);
            }
        }
        Ok(None)
    }

    /// Keeps only the thread runs of the scheduler under study.
    fn study(&mut self, mut trial: Trial) -> Rc<Trial> {
        trial.thread_runs = edits::by_domain(&trial.thread_runs).remove(&self.domain).unwrap_or_default();
        // Nothing can be built on a run whose schedule is unknown.
        trial.verdict = if trial.is_too_long { Verdict::Neither } else { trial.verdict };
        let trial = Rc::new(trial);
        if trial.verdict == Verdict::Passes {
            self.last_passing = Some(Rc::clone(&trial));
        }
        trial
    }

    /// Makes a trial with `script`, in the hope of `verdict`.
    pub(super) fn follow(
        &mut self,
        trials: &mut Trials<'_>,
        script: &[ThreadRun],
        verdict: Verdict,
    ) -> Result<Rc<Trial>, Stop> {
        let trial = trials.insist(&self.base.with_script(script), verdict)?;
        Ok(self.study(trial))
    }

    /// Replaces `best` by the run of `script` if that keeps its verdict, and returns whether it has.
    pub(super) fn replace(
        &mut self,
        trials: &mut Trials<'_>,
        best: &mut Rc<Trial>,
        script: &[ThreadRun],
    ) -> Result<bool, Stop> {
        let trial = self.follow(trials, script, best.verdict)?;
        let is_kept = trial.verdict == best.verdict;
        if is_kept {
            *best = trial;
        }
        Ok(is_kept)
    }

    /// The same for the first of `experiments` that does so with fewer preemptions.
    fn improve(
        &mut self,
        trials: &mut Trials<'_>,
        best: &mut Rc<Trial>,
        experiments: &[Experiment],
    ) -> Result<bool, Stop> {
        for (index, experiment) in experiments.iter().enumerate() {
            trials.expect(experiments[index + 1..].iter().cloned());
            let trial = self.study(trials.insist(experiment, best.verdict)?);
            if trial.verdict == best.verdict && count(&trial) < count(best) {
                *best = trial;
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// `log` and `trace` are those of a run with the failure.
    fn shrink(&mut self, trials: &mut Trials<'_>, log: &[ThreadRun], trace: &Path) -> Result<Explanation, Stop> {
        let start = trials.count;
        let repeated = self.repeat(trials, log)?;
        for repeats in [1, CAREFUL_REPEATS] {
            trials.repeats = repeats;
            if let Some(repeated) = &repeated
                && trials.count - start < EDITING_RUNS / 2
                && let Some(explanation) = self.attempt(trials, repeated)?
            {
                return Ok(explanation);
            }
        }
        trials.repeats = 1;
        Ok(Explanation::DoesNotRepeat(self.inputs_behind(trials.found.process, trace, log).unwrap_or_default()))
    }

    /// Finds the scheduler whose thread runs alone bring the failure about, and makes it the one under study.
    fn repeat(&mut self, trials: &mut Trials<'_>, log: &[ThreadRun]) -> Result<Option<Rc<Trial>>, Stop> {
        let mut domains: Vec<_> = edits::by_domain(log).into_iter().collect();
        domains.retain(|(_, runs)| runs.iter().any(|it| it.thread_key != runs[0].thread_key));
        domains.sort_by_key(|(_, runs)| runs.iter().map(|it| it.process.abs_diff(trials.found.process)).min());
        domains.resize_with(domains.len().clamp(1, DOMAINS_MAX), Default::default);
        for (domain, thread_runs) in domains {
            self.domain = domain;
            for _ in 0..ATTEMPTS {
                let trial = self.follow(trials, &thread_runs, Verdict::Fails)?;
                if trial.verdict == Verdict::Fails {
                    return Ok(Some(trial));
                }
                self.has_left_script |= edits::last_common(&thread_runs, &trial.thread_runs).is_some();
                self.surprise = Some((trial, None));
            }
        }
        Ok(None)
    }

    /// The inputs that differ between the last surprising trial and its model, or else the run of `trace` and `log`.
    fn inputs_behind(&self, failed_process: u32, trace: &Path, log: &[ThreadRun]) -> Option<Vec<String>> {
        let (trial, model) = self.surprise.as_ref()?;
        let open = |trial: &Trial| Recording::open(&trial.files.paths().trace()).ok();
        let process = |thread_runs: &[ThreadRun]| thread_runs.first().map_or(failed_process, |it| it.process);
        let (recording, number) = match model {
            Some(model) => (open(model)?, process(&model.thread_runs)),
            None => {
                (Recording::open(trace).ok()?, process(&edits::by_domain(log).remove(&self.domain).unwrap_or_default()))
            }
        };
        Some(differences::between([(&recording, number), (&open(trial)?, process(&trial.thread_runs))]))
    }

    /// `None` if the test refutes the result.
    fn attempt(&mut self, trials: &mut Trials<'_>, repeated: &Rc<Trial>) -> Result<Option<Explanation>, Stop> {
        let plain = self.follow(trials, &[], Verdict::Fails)?;
        let mut failing = Rc::clone(if plain.verdict == Verdict::Fails { &plain } else { repeated });
        let is_minimal = if plain.verdict == Verdict::Fails {
            if let Some(explanation) = inputs::by_durations(trials, &self.base.with_script(&[]), Verdict::Fails)? {
                return Ok(Some(explanation));
            }
            true
        } else {
            trials.within(EDITING_SHARE, EDITING_RUNS, |trials| self.reduce(trials, &mut failing))?.is_some()
        };
        let sought = trials.within(1.0, RUNS_MAX, |trials| self.passing_beside(trials, &mut failing, plain))?;
        let ((passing, needs_buffering), has_time) = match (sought, self.last_passing.clone()) {
            (Some(Some(found)), _) => (found, true),
            (Some(None), _) => return Ok(Some(Explanation::AlwaysFails)),
            // Until an edit has kept the failure, the two runs may differ by chance.
            (None, Some(last)) if count(&failing) < count(repeated) || count(repeated) == 1 => ((last, false), false),
            (None, _) => return Err(Stop::OutOfTime),
        };
        if edits::last_common(&failing.thread_runs, &passing.thread_runs).is_none() {
            return Ok(None);
        }
        let mut evidence = Evidence::unconfirmed(failing, passing);
        match trials.within(1.0, RUNS_MAX * u64::from(has_time), |trials| self.test(trials, &evidence))? {
            Some(None) => return Ok(None),
            tested => evidence.is_confirmed = tested.flatten().is_some_and(|it| it.is_confirmed),
        }
        let preemptions = count(&evidence.failing);
        if !needs_buffering
            && let Some(overruled) = inputs::overrule(trials, &self.base, &evidence.passing, preemptions)?
        {
            return Ok(Some(overruled));
        }
        let cause = BySchedule { preemptions, preemptions_before: count(repeated), is_minimal, needs_buffering };
        Ok(Some(Explanation::of(evidence, Cause::Schedule(cause))))
    }

    fn test(&mut self, trials: &mut Trials<'_>, runs: &Evidence) -> Result<Option<Evidence>, Stop> {
        let [with, without] = [&runs.failing, &runs.passing].map(|model| self.base.with_script(&model.thread_runs));
        trials.compare_by(None, sides(&with, &without), |trials, experiment| {
            let model = if *experiment == with { &runs.failing } else { &runs.passing };
            let again = self.study(trials.run(experiment)?);
            if again.verdict != model.verdict {
                self.surprise = Some((Rc::clone(&again), Some(Rc::clone(model))));
            }
            Ok(again)
        })
    }

    /// Finds a passing run that is as like `failing` as possible, and says whether it only lacks the buffered stores.
    fn passing_beside(
        &mut self,
        trials: &mut Trials<'_>,
        failing: &mut Rc<Trial>,
        plain: Rc<Trial>,
    ) -> Result<Option<(Rc<Trial>, bool)>, Stop> {
        if let Some(fenced) = windows::shrink(self, trials, failing)? {
            return Ok(Some((fenced, true)));
        }
        for edit in [continued, postponed] {
            for &index in preemptions(&failing.thread_runs).iter().rev().take(CLEAR_PREEMPTIONS) {
                let trial = self.follow(trials, &edit(&failing.thread_runs, &[index]), Verdict::Fails)?;
                if trial.verdict == Verdict::Passes {
                    return Ok(Some((trial, false)));
                }
            }
        }
        if plain.verdict == Verdict::Passes {
            self.last_passing = Some(plain);
            self.shorten(trials, failing)?;
            return Ok(self.last_passing.clone().map(|passing| (passing, false)));
        }
        for seed in 0..if self.can_pass { RANDOM_RUNS_IF_SEEN } else { RANDOM_RUNS } {
            trials.expect((seed + 1..).map(|seed| self.base.steered(Steering::OtherSeed(seed))));
            let mut random = self.study(trials.run(&self.base.steered(Steering::OtherSeed(seed)))?);
            if random.verdict == Verdict::Passes {
                trials.within(EDITING_SHARE, EDITING_RUNS, |trials| self.reduce(trials, &mut random))?;
                return Ok(Some((random, false)));
            } else if random.thread_runs.is_empty() && seed > ATTEMPTS as u64 {
                // A program with one thread has one schedule.
                break;
            }
        }
        Ok(None)
    }

    /// Bisects for a prefix of the schedule that keeps its verdict, which the empty one does not.
    fn shorten(&mut self, trials: &mut Trials<'_>, best: &mut Rc<Trial>) -> Result<(), Stop> {
        let whole = Rc::clone(best);
        self.bisect(trials, best, whole.thread_runs.len().saturating_sub(1), |last| whole.thread_runs[..=last].to_vec())
    }

    /// Replaces `best` by the run of the `script` with the least number below `most` that keeps its verdict.
    pub(super) fn bisect(
        &mut self,
        trials: &mut Trials<'_>,
        best: &mut Rc<Trial>,
        most: usize,
        script: impl Fn(usize) -> Vec<ThreadRun>,
    ) -> Result<(), Stop> {
        let base = self.base.clone();
        least(trials, most, |at| base.with_script(&script(at)), |trials, _, it| self.replace(trials, best, &it.script))
            .map(drop)
    }

    /// Removes preemptions until the removal of any single one changes the verdict.
    fn reduce(&mut self, trials: &mut Trials<'_>, best: &mut Rc<Trial>) -> Result<(), Stop> {
        self.shorten(trials, best)?;
        // Most bugs need only the last few preemptions of that prefix.
        for kept in 1..=CLEAR_PREEMPTIONS {
            let (runs, all) = (&best.thread_runs, preemptions(&best.thread_runs));
            let Some(first @ 1..) = all.len().checked_sub(kept) else { break };
            let alone = all[first..].iter().map(|&index| runs[index]).collect();
            let scripts = [continued(runs, &all[..first]), runs[all[first]..].to_vec(), alone];
            self.improve(trials, best, &scripts.map(|script| self.base.with_script(&script)))?;
        }
        if count(best) > CLEAR_PREEMPTIONS {
            self.improve(trials, best, &self.delays(best, trials.found.elapsed))?;
        }
        minimise(count(best), |group| {
            let group = &preemptions(&best.thread_runs)[group];
            let scripts = [continued, postponed].map(|edit| self.base.with_script(&edit(&best.thread_runs, group)));
            self.improve(trials, best, &scripts)?;
            Ok(count(best))
        })
    }

    /// The runs that have only one of the last preemptions of `run`, in whichever thread gets there first or second. In
    /// a runtime that hands work to its threads, as Go's does, an edit sends the same work to another thread.
    fn delays(&self, run: &Trial, run_time: Duration) -> Vec<Experiment> {
        let mut places = Vec::new();
        for preemption in run.thread_runs.iter().rev().filter_map(|thread_run| thread_run.preemption) {
            if places.len() < PLACES_MAX && !places.contains(&preemption.ip) {
                places.push(preemption.ip);
            }
        }
        let delay = |passing, ip| {
            let mut experiment =
                self.base.steered(Steering::Delay { passing, time: run_time.min(DELAY_MAX) + DELAY_MIN });
            experiment.plan.accesses = vec![ip];
            experiment
        };
        [0, 1].into_iter().flat_map(|passing| places.iter().map(move |&ip| delay(passing, ip))).collect()
    }
}
