//! Finds lock-order inversions: cycles of nested locks that another schedule could turn into a deadlock.
//!
//! The graph has an edge from each lock to those taken while it is held. A cycle counts only if no two of its steps
//! hold a common lock that excludes the other. If two steps are in one thread it is only a possible inversion: it can
//! deadlock if another run gives them to different threads, as a pool of workers may.

use super::{Inversion, Nesting, Object, Stack};
use crate::holds::{Hold, Holds};
use crate::model::{Event, Kind, Timeline};
use rustc_hash::FxHashMap;
use std::collections::BTreeSet;

/// How many ways of nesting the same two locks are kept, and how many of those may be in one thread.
const WITNESSES_MAX: usize = 32;
const WITNESSES_OF_THREAD_MAX: usize = 8;
/// Only this many of the locks that a thread holds are considered: the oldest, and the newest.
const HELD_MAX: usize = 16;
/// The search takes the short cycles first. It ends after this many steps or reports.
const CYCLE_LENGTHS: [usize; 4] = [2, 3, 4, 64];
const STEPS_MAX: u32 = 5_000_000;
const REPORTS_MAX: usize = 50;

/// A lock, and whether it is held for reading.
type Held = (u32, bool);

/// One way in which a thread took a lock while it held another.
struct Witness {
    track: u32,
    /// The two lock events.
    outer: Hold,
    inner: Hold,
    all_held: Vec<Held>,
}

pub(super) struct Found {
    pub(super) inversions: Vec<Inversion>,
    pub(super) possible: Vec<Inversion>,
    pub(super) is_exhaustive: bool,
}

fn held(hold: Hold) -> Held {
    (hold.object, hold.kind == Kind::ReadLock)
}

fn excludes(one: Held, other: Held) -> bool {
    one.0 == other.0 && !(one.1 && other.1)
}

/// The witnesses of each pair of an outer and an inner lock, by ascending track.
fn nestings(timeline: &Timeline) -> FxHashMap<(u32, u32), Vec<Witness>> {
    let mut all: FxHashMap<(u32, u32), Vec<Witness>> = FxHashMap::default();
    let mut outers: Vec<Hold> = Vec::new();
    let mut all_held = Vec::new();
    let mut holds_of_tracks = vec![Holds::default(); timeline.tracks.len()];
    for (event, Event { track, object, site, kind, may_fail, .. }) in (0..).zip(timeline.events.iter()) {
        let holds = &mut holds_of_tracks[track as usize];
        if kind.takes() && !may_fail && !holds.0.is_empty() {
            let (old, new) = holds.0.split_at((HELD_MAX / 2).min(holds.0.len()));
            outers.clear();
            outers.extend(old.iter().chain(new.iter().rev().take(HELD_MAX / 2)));
            all_held.clear();
            all_held.extend(outers.iter().copied().map(held));
            for &outer in &outers {
                let known = all.entry((outer.object, object)).or_default();
                let end = known.partition_point(|it| it.track <= track);
                let own = &known[known.partition_point(|it| it.track < track)..end];
                let is_same = |it: &Witness| it.all_held == all_held && it.inner.kind == kind;
                if end < WITNESSES_MAX && own.len() < WITNESSES_OF_THREAD_MAX && !own.iter().any(is_same) {
                    let inner = Hold { event, object, site, kind };
                    known.truncate(WITNESSES_MAX - 1);
                    // Most pairs have one witness.
                    known.reserve_exact(1);
                    known.insert(end, Witness { track, outer, inner, all_held: all_held.clone() });
                }
            }
        }
        holds.apply(timeline, event);
    }
    all
}

/// The pairs that may lie on a cycle, sorted. Where the program keeps one lock order, none is left.
fn on_cycles(pairs: impl Iterator<Item = (u32, u32)>) -> Vec<(u32, u32)> {
    let mut pairs: Vec<(u32, u32)> = pairs.collect();
    for _direction in 0..2 {
        for pair in &mut pairs {
            *pair = (pair.1, pair.0);
        }
        pairs.sort_unstable();
        let mut incoming: FxHashMap<u32, u32> = FxHashMap::default();
        for pair in &pairs {
            *incoming.entry(pair.1).or_default() += 1;
        }
        let mut sources: Vec<u32> = pairs.iter().map(|pair| pair.0).filter(|it| !incoming.contains_key(it)).collect();
        sources.dedup();
        while let Some(source) = sources.pop() {
            for &(_, to) in starting_at(&pairs, source) {
                let count = incoming.entry(to).or_default();
                *count -= 1;
                sources.extend((*count == 0).then_some(to));
            }
        }
        pairs.retain(|pair| incoming.get(&pair.0).is_some_and(|&count| count > 0));
    }
    pairs
}

fn starting_at(pairs: &[(u32, u32)], from: u32) -> &[(u32, u32)] {
    &pairs[pairs.partition_point(|pair| pair.0 < from)..pairs.partition_point(|pair| pair.0 <= from)]
}

struct Search<'a> {
    timeline: &'a Timeline,
    witnesses: &'a FxHashMap<(u32, u32), Vec<Witness>>,
    pairs: &'a [(u32, u32)],
    path: Vec<&'a Witness>,
    steps: u32,
    /// Whether several steps of a cycle may be in one thread.
    shares_threads: bool,
    /// The places of each cycle that has been reported. The same lines with other locks are the same finding.
    seen: BTreeSet<BTreeSet<(u32, u32)>>,
    found: Vec<Inversion>,
}

impl<'a> Search<'a> {
    fn is_over(&self) -> bool {
        self.steps > STEPS_MAX || self.found.len() >= REPORTS_MAX
    }

    /// Returns the cycles that no earlier run has found, and whether those are all.
    fn run(&mut self) -> (Vec<Inversion>, bool) {
        self.steps = 0;
        for length_max in CYCLE_LENGTHS {
            for outgoing in self.pairs.chunk_by(|one, other| one.0 == other.0) {
                self.extend(outgoing[0].0, outgoing[0].0, length_max);
            }
        }
        let is_exhaustive = !self.is_over();
        (std::mem::take(&mut self.found), is_exhaustive)
    }

    /// Extends the path, which has reached the lock `at`, towards `first`, the smallest lock of its cycle.
    fn extend(&mut self, first: u32, at: u32, length_max: usize) {
        let witnesses = self.witnesses;
        let waits_for = |one: &Witness, next: &Witness| excludes(held(one.inner), held(next.outer));
        for pair in starting_at(self.pairs, at).iter().filter(|pair| pair.1 >= first) {
            for witness in &witnesses[pair] {
                self.steps += 1;
                if self.is_over() {
                    return;
                }
                let is_concurrent = |other: &&Witness| {
                    let has_guard =
                        other.all_held.iter().any(|&one| witness.all_held.iter().any(|&it| excludes(one, it)));
                    (self.shares_threads || other.track != witness.track) && !has_guard
                };
                if !self.path.iter().all(is_concurrent)
                    || self.path.last().is_some_and(|last| !waits_for(last, witness))
                {
                    continue;
                }
                self.path.push(witness);
                if pair.1 == first && waits_for(witness, self.path[0]) {
                    self.report();
                } else if pair.1 != first && self.path.len() < length_max {
                    self.extend(first, pair.1, length_max);
                }
                self.path.pop();
            }
        }
    }

    fn report(&mut self) {
        let timeline = self.timeline;
        let place = |hold: Hold| timeline.names.place_index(hold.site);
        if self.seen.insert(self.path.iter().map(|it| (place(it.outer), place(it.inner))).collect()) {
            let nesting = |it: &&'a Witness| Nesting {
                thread: timeline.track_name(it.track),
                holds: Object::of(timeline, it.outer.object),
                held_since: Stack::of(timeline, it.outer.event),
                takes: Object::of(timeline, it.inner.object),
                stack: Stack::of(timeline, it.inner.event),
            };
            self.found.push(Inversion { steps: self.path.iter().map(nesting).collect() });
        }
    }
}

pub(super) fn inversions(timeline: &Timeline) -> Found {
    let witnesses = &nestings(timeline);
    let pairs = &on_cycles(witnesses.keys().copied());
    let (path, seen, found) = Default::default();
    let mut search = Search { timeline, witnesses, pairs, path, steps: 0, shares_threads: false, seen, found };
    let (inversions, is_exhaustive) = search.run();
    if !is_exhaustive {
        return Found { inversions, possible: Vec::new(), is_exhaustive };
    }
    search.shares_threads = true;
    let (possible, is_exhaustive) = search.run();
    Found { inversions, possible, is_exhaustive }
}
