//! Finds the stalls or the variation that a failure needs, and the latest and the shortest stall that will do.

use super::hints::{self, index_of};
use super::{CAREFUL_REPEATS, Cause, Explanation, Limits};
use crate::Made;
use crate::experiments::changes::total;
use crate::experiments::minimise::{least, minimise};
use crate::experiments::sequential::{Evidence, sides};
use crate::experiments::{Experiment, RUNS_MAX, Stop, Trial, Trials, Verdict};
use relive_trace::script::source;
use relive_trace::stalls::{Action, Change, Kind, Visit};
use std::rc::Rc;
use std::time::Duration;

/// The shortest stall is known to a tenth of its length, or to this.
const PRECISION_NS: u64 = 1_000_000;
/// Not every run makes the same visits, so a trial gets this many runs to reach its changes.
const ATTEMPTS: u32 = 3;
/// Load seldom slows the other threads by more.
const LENGTHENING: u32 = 4;

/// The stalls or the variation that a failure needs. All visits are those of the failing run.
#[derive(Debug)]
pub struct ByChanges {
    /// Those changes. There is at least one.
    pub made: Vec<Made>,
    /// The changes have brought the failure about only in some trials, so they have not been minimised.
    pub needs_luck: bool,
    /// How many times more slowly the clocks of both runs went.
    pub clock_divisor: Option<u32>,
    /// The length of the last stall in the passing run.
    pub passes_with: Duration,
    /// A wait of another thread that has expired during that stall.
    pub wait: Option<Visit>,
    /// A call of another process that has overtaken the stalled one.
    pub overtaking: Option<Visit>,
    /// Without either: what another thread has done meanwhile.
    pub other_work: Option<Visit>,
    /// A comparison of two schedules may show the cause better.
    pub(super) may_be_preemption: bool,
}

/// Makes a trial. It has no verdict unless it has had one of its changes.
pub(super) fn trial(trials: &mut Trials<'_>, experiment: &Experiment) -> Result<Rc<Trial>, Stop> {
    let changes = &experiment.changes;
    for _ in 0..ATTEMPTS {
        let trial = trials.run(experiment)?;
        if changes.is_empty() || !Made::among(&trial.visits, changes).is_empty() {
            return Ok(Rc::new(trial));
        }
    }
    Ok(Rc::default())
}

pub(super) fn explain(trials: &mut Trials<'_>, limits: Limits) -> Result<Explanation, Stop> {
    let as_it_was = |made: &Made| match made.change.action {
        Action::EndSecond(_) => Change { action: Action::Stall(made.visit.length_ns()), ..made.change },
        _ => made.change,
    };
    let changes: Vec<Change> = trials.found.made.iter().map(as_it_was).collect();
    if changes.is_empty() {
        return Ok(Explanation::NONE);
    }
    explain_by(trials, &trials.found.with_inputs(&[source::RANDOM]), changes, limits.max_stall)
}

pub(super) fn explain_by(
    trials: &mut Trials<'_>,
    base: &Experiment,
    changes: Vec<Change>,
    max_stall: Duration,
) -> Result<Explanation, Stop> {
    let test = |trials: &mut Trials<'_>, changes: &[Change], earlier: Option<&Evidence>| {
        trials.compare_by(earlier, sides(&base.with_changes(changes), &base.with_changes(&[])), trial)
    };
    let Some(evidence) = test(trials, &changes, None)? else { return Ok(Explanation::NONE) };
    let mut whole = Remainder { base, changes, evidence };
    if whole.evidence.tally.needs_luck()
        && trials.within(0.5, RUNS_MAX, |it| whole.lengthen(it, max_stall))? != Some(true)
    {
        return Ok(whole.finish(0));
    }
    let least_repeats = whole.evidence.tally.repeats();
    for repeats in [least_repeats, least_repeats + CAREFUL_REPEATS - 1] {
        trials.repeats = repeats;
        let mut rest = whole.clone();
        let tested = trials.within(1.0, RUNS_MAX, |trials| {
            rest.reduce(trials)?;
            if rest.changes == whole.changes {
                Ok(Some(whole.evidence.clone()))
            } else {
                test(trials, &rest.changes, Some(&whole.evidence))
            }
        })?;
        match tested {
            Some(Some(evidence)) if !evidence.tally.needs_luck() => rest.evidence = evidence,
            Some(_) => continue,
            None => rest.evidence.is_confirmed &= rest.changes == whole.changes,
        }
        let mut too_short_ns = 0;
        trials.within(1.0, RUNS_MAX, |trials| rest.shorten(trials, &mut too_short_ns))?;
        let usual = &whole.evidence.passing.visits;
        return Ok(rest.finish_beside(usual, too_short_ns));
    }
    Ok(whole.finish(0))
}

/// The changes that are left, with a run that has had them.
#[derive(Clone)]
pub(super) struct Remainder<'a> {
    pub(super) base: &'a Experiment,
    pub(super) changes: Vec<Change>,
    pub(super) evidence: Evidence,
}

impl Remainder<'_> {
    fn made(&self) -> Vec<Made> {
        Made::among(&self.evidence.failing.visits, &self.changes)
    }

    /// The change that does `action` at the visit of `made`, if the passing run makes that visit too. Every trial that
    /// reaches a visit after the failure would fail.
    fn at(&self, made: &Made, action: Action) -> Option<Change> {
        index_of(&self.evidence.passing.visits, &made.visit).map(|_| made.visit.with(action))
    }

    /// Takes `changes` in place of the present ones if they fail too. Otherwise returns their run.
    fn replace(&mut self, trials: &mut Trials<'_>, changes: Vec<Change>) -> Result<Option<Rc<Trial>>, Stop> {
        let mut last = Rc::default();
        for _ in 0..trials.repeats {
            last = trial(trials, &self.base.with_changes(&changes))?;
            if last.verdict != Verdict::Fails {
                return Ok(Some(last));
            }
        }
        (self.changes, self.evidence.failing) = (changes, last);
        Ok(None)
    }

    /// Tries one long stall in place of stalls that may be only just long enough. Returns whether that needs no luck.
    fn lengthen(&mut self, trials: &mut Trials<'_>, max_stall: Duration) -> Result<bool, Stop> {
        let action = Action::Stall(max_stall.min(total(&self.changes) * LENGTHENING).as_nanos() as u64);
        let stalls = self.made().into_iter().filter(|made| made.stall().is_some());
        let changes: Vec<Change> = stalls.filter_map(|made| self.at(&made, action)).take(ATTEMPTS as usize).collect();
        for long in changes.into_iter().map(|change| self.base.with_changes(&[change])) {
            if trial(trials, &long)?.verdict != Verdict::Fails {
                continue;
            }
            let tested = trials.compare_by(Some(&self.evidence), sides(&long, &self.base.with_changes(&[])), trial)?;
            if let Some(evidence) = tested.filter(|it| it.is_confirmed && !it.tally.needs_luck()) {
                (self.changes, self.evidence) = (long.changes, evidence);
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn reduce(&mut self, trials: &mut Trials<'_>) -> Result<(), Stop> {
        self.merge(trials)?;
        let count = self.changes.len();
        minimise(count, |group| {
            let (made, mut rest) = (self.made(), self.changes.clone());
            rest.drain(group.clone());
            // A stall of a series follows the one before it, unless it gets a place of its own.
            let next = made.iter().find(|made| made.visit.change == Some(group.end as u64));
            let placed = next.and_then(|next| self.at(next, next.change.action));
            if let Some(placed) = placed {
                rest[group.start] = placed;
            }
            if !rest.is_empty() && (placed.is_some() || group.start == rest.len()) {
                self.replace(trials, rest)?;
            }
            Ok(self.changes.len())
        })?;
        if self.changes.len() < count {
            self.merge(trials)?;
        }
        self.postpone(trials)
    }

    /// Tries one stall in place of several that only add up.
    fn merge(&mut self, trials: &mut Trials<'_>) -> Result<(), Stop> {
        let (&[first, .., last], length_ns @ 1..) = (&self.made()[..], total(&self.changes).as_nanos() as u64) else {
            return Ok(());
        };
        for made in [first, last] {
            if let (Some(change), 2..) = (self.at(&made, Action::Stall(length_ns)), self.changes.len()) {
                self.replace(trials, vec![change])?;
            }
        }
        Ok(())
    }

    /// Bisects for the thread's last visit at which its one stall still does harm. That lies just before the late work.
    pub(super) fn postpone(&mut self, trials: &mut Trials<'_>) -> Result<(), Stop> {
        let (&[made], passing) = (&self.made()[..], Rc::clone(&self.evidence.passing)) else { return Ok(()) };
        let Some(index) = made.stall().and(index_of(&passing.visits, &made.visit)) else { return Ok(()) };
        let is_clock = |kind| matches!(kind, Kind::WallClock | Kind::OtherClock);
        let may_stall = |&Visit { kind, number, .. }: &Visit| match kind {
            // The later visits to a runtime's own locks differ from run to run.
            Kind::Point => number == 0,
            Kind::Wait | Kind::Input | Kind::StreamRead | Kind::FolderRead => false,
            // A stall at a clock holds up the whole process.
            _ => !is_clock(kind) || is_clock(made.visit.kind) || made.visit.location.ticket.is_none(),
        };
        let is_own = |it: &Visit| it.location.thread == passing.visits[index].location.thread;
        let later: Vec<&Visit> = passing.visits[index + 1..].iter().filter(|it| is_own(it) && may_stall(it)).collect();
        let base = self.base;
        let moved = |at: usize| base.with_changes(&[later[at].with(made.change.action)]);
        least(trials, later.len(), moved, |trials, _, it| Ok(self.replace(trials, it.changes.clone())?.is_some()))
            .map(drop)
    }

    /// Bisects for the shortest length of the last stall, and takes a run with a shorter one as the passing run.
    fn shorten(&mut self, trials: &mut Trials<'_>, too_short_ns: &mut u64) -> Result<(), Stop> {
        let whole = self.changes.clone();
        let Some((&last @ Change { action: Action::Stall(length_ns), .. }, others)) = whole.split_last() else {
            return Ok(());
        };
        let shorter = |&length_ns: &u64| {
            length_ns.checked_sub(PRECISION_NS.max(length_ns / 10)).filter(|&it| it > PRECISION_NS / 2)
        };
        let mut lengths_ns: Vec<u64> = std::iter::successors(shorter(&length_ns), shorter).collect();
        lengths_ns.reverse();
        let base = self.base;
        let cut = |at: usize| {
            base.with_changes(&[others, &[Change { action: Action::Stall(lengths_ns[at]), ..last }]].concat())
        };
        let is_enough = |trials: &mut Trials<'_>, at: usize, cut: &Experiment| {
            let Some(trial) = self.replace(trials, cut.changes.clone())? else { return Ok(true) };
            if trial.verdict == Verdict::Passes {
                (*too_short_ns, self.evidence.passing) = (lengths_ns[at], trial);
            }
            Ok(false)
        };
        least(trials, lengths_ns.len(), cut, is_enough).map(drop)
    }

    fn finish(self, too_short_ns: u64) -> Explanation {
        let passing = Rc::clone(&self.evidence.passing);
        self.finish_beside(&passing.visits, too_short_ns)
    }

    /// `usual` are the visits of a run without changes.
    fn finish_beside(self, usual: &[Visit], too_short_ns: u64) -> Explanation {
        let (made, visits) = (self.made(), &self.evidence.failing.visits);
        let stall = made.last().filter(|last| last.stall().is_some()).map(|last| last.visit);
        let wait = stall.and_then(|stall| hints::expired_wait(visits, &stall, too_short_ns));
        let overtaking = stall.and_then(|stall| hints::overtaking_call(visits, usual, &stall));
        let needs_luck = self.evidence.tally.needs_luck();
        let cause = ByChanges {
            may_be_preemption: overtaking.is_none() && hints::only_switch(visits, &made, wait, needs_luck),
            other_work: stall.filter(|_| wait.or(overtaking).is_none()).and_then(|it| hints::other_work(visits, &it)),
            made,
            needs_luck,
            clock_divisor: self.base.plan.clock_divisor,
            passes_with: Duration::from_nanos(too_short_ns),
            wait,
            overtaking,
        };
        Explanation::of(self.evidence, Cause::Changes(Box::new(cause)))
    }
}
