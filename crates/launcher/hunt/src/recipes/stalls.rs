//! Describes a stall or a variation for a recipe, and plans it again at the same visit of another build.

use super::file::{Effect, Further, Stall};
use super::visits::{Visits, is_alike, place_of};
use super::{Again, Aimer, Reach, Run};
use crate::experiments::Experiment;
use crate::generators::log::periodic_threads;
use crate::{HuntOptions, Made};
use fastrand::Rng;
use relive_processes::launch::Runtime;
use relive_session::record::{Plan, Steering};
use relive_timeline::printable;
use relive_trace::stalls::{Action, Change, NEXT_INTERACTION, NEXT_WAKE_UP, Visit};
use std::collections::BTreeSet;
use std::time::Duration;

const MILLISECOND: u64 = 1_000_000;
/// The time that another thread gets to act on a stall.
const MARGIN_MS: u32 = 30;
/// Any second ends within this time, by the coarse clock too.
const SECOND_NS: u64 = 1100 * MILLISECOND;
/// A visit without a line is taken to be one of this many of the likeliest, if its neighbour is there.
const LIKELIEST: usize = 4;
/// A neighbour is at most this many visits of the same thread away.
const NEIGHBOURS: usize = 6;
/// The numbers of misses after which the targets are found anew. The runs in between may have begun with the old ones.
const AIMS_ANEW_AFTER: [u64; 3] = [1, 8, 16];

/// Describes what a failed run has `made`, by the same visit of a `plain` run. Returns the program's name too.
pub(super) fn describe(made: &[Made], effect: Effect, plain: Run<'_>, runtime: &Runtime) -> Option<(String, Stall)> {
    let (first, later) = made.split_first()?;
    // A recipe has one variation.
    let later = if first.stall().is_some() { later } else { &[] };
    let (program, at, near) = Visits::of(plain, runtime).name(&first.visit)?;
    let further = |made: &Made| {
        let kind = if made.change.place == NEXT_WAKE_UP { Further::AtWakeUp } else { Further::AtInteraction };
        kind(with_margin(made.visit.length_ns()))
    };
    Some((program, Stall { at, near, effect, then: later.iter().map(further).collect() }))
}

/// The visits that may be that of `recipe`, the likeliest first, and where that is now.
fn find_targets(recipe: &Stall, program: &str, visits: &Visits<'_>) -> (Vec<Visit>, String) {
    let is_variation = matches!(recipe.effect, Effect::ShortRead(_) | Effect::OrderOfEntries(_));
    let on_line = visits.on_line(program, &recipe.at, |visit| !is_variation && is_alike(&Visit::default(), visit));
    on_line.unwrap_or_else(|| {
        let mut targets = visits.like(program, &recipe.at);
        let place = printable(format!("{program} {}", recipe.at.activity));
        let near = recipe.near.as_ref().and_then(|near| visits.on_line(program, near, |_| true));
        let Some((found, line)) = near else { return (targets, place) };
        targets.truncate(if found.is_empty() { 0 } else { LIKELIEST });
        (targets, format!("{place}, near {line}"))
    })
}

/// In milliseconds. `--why` has cut the stall to the least that will do, which is too little on a busier machine.
pub(super) fn with_margin(length_ns: u64) -> u32 {
    (length_ns / 4 * 5 / MILLISECOND) as u32 + MARGIN_MS
}

/// The waits of a run that have lasted until their limits, except those of threads that only wake up at regular times.
#[derive(Debug)]
pub(super) struct Sleeps(Vec<Visit>);

impl Sleeps {
    pub(super) fn among(visits: &[Visit]) -> Self {
        let periodic = periodic_threads(visits);
        Self(visits.iter().filter(|it| it.has_expired() && !periodic.contains(&it.location.thread)).copied().collect())
    }

    /// A stall at `visit` that outlasts the sleeps which the other threads are in then. A wrong fix lengthens those.
    pub(super) fn outlasting_ms(&self, visit: &Visit) -> u32 {
        let margin_ns = u64::from(MARGIN_MS) * MILLISECOND;
        let mut places = BTreeSet::new();
        let mut end_ns = visit.start_ns;
        for sleep in self.0.iter().filter(|sleep| sleep.end_ns > visit.start_ns) {
            // A loop of sleeps counts as one.
            let start_ns = if places.contains(&sleep.place) { end_ns } else { visit.start_ns };
            if sleep.start_ns < start_ns + margin_ns {
                places.insert(sleep.place);
                end_ns = end_ns.max(sleep.end_ns);
            }
        }
        with_margin(end_ns - visit.start_ns)
    }
}

#[derive(Debug)]
pub(super) struct Staller {
    recipe: Stall,
    program: String,
    runtime: Runtime,
    /// The visits of the run in which the targets were found.
    visits: Vec<Visit>,
    /// Those that may be the recipe's, the likeliest first, and where that is.
    targets: Vec<Visit>,
    place: String,
    /// How many runs have been aimed at them in turns, and how many of all runs have got to one.
    turns: usize,
    reached: u64,
    runs: u64,
    /// The runs that have passed before the first one got there.
    misses: u64,
    max_stall_ns: u64,
    random: Rng,
}

impl Staller {
    pub(super) fn new(recipe: Stall, plain: Run<'_>, again: Again<'_>, options: &HuntOptions<'_>) -> Self {
        let program = again.recipe.program.clone();
        let (targets, place) = find_targets(&recipe, &program, &Visits::of(plain, again.runtime));
        Self {
            recipe,
            program,
            runtime: again.runtime.clone(),
            visits: plain.visits.to_vec(),
            targets,
            place,
            turns: 0,
            reached: 0,
            runs: 0,
            misses: 0,
            max_stall_ns: options.max_stall.as_nanos() as u64,
            random: Rng::with_seed(options.seed),
        }
    }

    /// Whether `run` was held up at a target. In an interpreter, the same number may count another line's visit in this run,
    /// so a replay checks the first success.
    fn has_reached(&self, run: Run<'_>) -> bool {
        let Some(changed) = run.visits.iter().find(|visit| visit.change == Some(0)) else { return false };
        let is_target = self.targets.iter().any(|it| (it.place, it.number) == (changed.place, changed.number));
        match &self.recipe.at.place {
            Some(wanted) if is_target && self.reached == 0 => place_of(run, &self.runtime, changed)
                .is_some_and(|now| wanted.is_same_line(&now) || wanted.is_same_function(&now)),
            _ => is_target,
        }
    }

    /// Takes the targets from a later run. The first one after an edit often does more, such as filling a cache.
    fn aim_anew(&mut self, run: Run<'_>) {
        let (targets, place) = find_targets(&self.recipe, &self.program, &Visits::of(run, &self.runtime));
        log::debug!("{} aimed runs have missed their visit; the last has {} targets", self.misses, targets.len());
        if !targets.is_empty() {
            self.visits = run.visits.to_vec();
            self.targets = targets;
            self.place = place;
            self.turns = 0;
        }
    }

    fn neighbour(&mut self, target: &Visit) -> Option<Visit> {
        let own = self.visits.iter().filter(|it| it.location.thread == target.location.thread && is_alike(target, it));
        let own: Vec<&Visit> = own.collect();
        let index = own.iter().position(|it| *it == target)?;
        Some(*own[self.random.usize(index.saturating_sub(NEIGHBOURS)..own.len().min(index + NEIGHBOURS + 1))])
    }

    /// The recipe's changes at `visit`. The last stall takes at least `least_ns`.
    fn plan(&self, visit: &Visit, least_ns: u64) -> Experiment {
        let stall = |milliseconds: u32| Action::Stall(u64::from(milliseconds) * MILLISECOND);
        let (steering, action) = match self.recipe.effect {
            Effect::Milliseconds(length) => (Steering::Stalls, stall(length)),
            Effect::EndOfSecond => (Steering::Stalls, Action::EndSecond(SECOND_NS)),
            Effect::EndOfDay => (Steering::Variation, Action::EndSecond(SECOND_NS)),
            Effect::ShortRead(bytes) => (Steering::Variation, Action::ShortRead(bytes.into())),
            Effect::OrderOfEntries(count) => (Steering::Variation, Action::Reorder(count.into())),
        };
        let mut changes = vec![visit.with(action)];
        changes.extend(self.recipe.then.iter().map(|further| match *further {
            Further::AtWakeUp(length) => Change { place: NEXT_WAKE_UP, number: 0, action: stall(length) },
            Further::AtInteraction(length) => Change { place: NEXT_INTERACTION, number: 0, action: stall(length) },
        }));
        if let Some(Change { action: Action::Stall(length_ns), .. }) = changes.last_mut() {
            *length_ns = least_ns.max(*length_ns);
        }
        let midnight = Duration::from_nanos(visit.start_ns.saturating_sub(self.visits[0].start_ns) + SECOND_NS / 2);
        let day_ends_after = (self.recipe.effect == Effect::EndOfDay).then_some(midnight);
        Experiment { plan: Plan { steering, day_ends_after, ..Plan::default() }, changes, ..Experiment::default() }
    }
}

impl Aimer for Staller {
    fn next(&mut self) -> Option<Experiment> {
        let likeliest = *self.targets.first()?;
        self.runs += 1;
        let visit = match self.runs % 6 {
            2 => likeliest,
            3 | 5 if self.turns >= self.targets.len() => self.neighbour(&likeliest)?,
            _ => {
                self.turns += 1;
                self.targets[(self.turns - 1) % self.targets.len()]
            }
        };
        // A limit that the plain run did not use up is outlasted only as far as in any hunt.
        let least_ns = if self.runs % 12 == 8 { self.max_stall_ns } else { 0 };
        let outlasting_ns = u64::from(Sleeps::among(&self.visits).outlasting_ms(&visit)) * MILLISECOND;
        Some(self.plan(&visit, if self.runs == 1 { 0 } else { least_ns.max(outlasting_ns) }))
    }

    fn learn(&mut self, run: Run<'_>) {
        if self.has_reached(run) {
            self.reached += 1;
        } else if self.reached == 0 {
            self.misses += 1;
            if AIMS_ANEW_AFTER.contains(&self.misses) {
                self.aim_anew(run);
            }
        }
    }

    fn reach(&self) -> Vec<Reach> {
        let untried = self.targets.len().saturating_sub(self.turns);
        vec![Reach { place: self.place.clone(), exists: !self.targets.is_empty(), runs: self.reached, untried }]
    }
}
