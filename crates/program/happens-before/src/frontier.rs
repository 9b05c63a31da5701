//! Finds the first races: those that no other race can have influenced.
//!
//! A replay repeats the order of synchronisation, not the order of racing accesses. It matches the recorded execution
//! up to the first race. Anything later may be a consequence of that race, so a later race may be infeasible.
//!
//! Following Netzer & Miller 1991 (*Improving the accuracy of data race detection*), a race *affects* another if one of
//! its accesses happened before one of the other's. A race that no other race affects is a first race. Races can affect
//! each other cyclically (two threads write x and y in opposite orders). Such races form a *partition*, and a partition
//! that nothing outside affects contains at least one race that really happened. [`Precedence::First`] thus means that
//! only races of the same partition affect this race. All other races are [`Precedence::Later`].
//!
//! The granularity is the segment: two accesses in the same segment count as unordered. Only the races passed to
//! [`Frontier::add`] are considered. These are not all racing pairs, only those with no covering access between them,
//! which is what the detectors report.
//!
//! Computing partitions needs all pairs of racing segments. If there are too many, the *race frontier* (`RecPlay` 2003)
//! decides instead. The frontier is the first racing segment of each thread, and a race is later if one of these
//! segments happened before it. The only possible error is that a race in a cycle is classified as later.

mod partitions;

use crate::clock::Clock;
use crate::epoch::Epoch;
use alloc::collections::{BTreeMap, BTreeSet};

/// Whether another race may have influenced a race.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Precedence {
    /// No race outside this race's partition happened before either of its accesses, so the race is certain.
    First,
    /// The race comes after a first race and may be a consequence of it.
    Later,
}

/// The number of distinct pairs kept. Beyond it, only the race frontier is used.
const PAIRS_MAX: usize = 1 << 16;
/// The same holds once the calls of [`Frontier::classify`] have visited this many pairs in all.
const VISITS_MAX: usize = 1 << 19;

/// The races reported so far.
#[derive(Debug)]
pub struct Frontier {
    pairs: BTreeSet<(Epoch, Epoch)>,
    pairs_max: usize,
    clocks: BTreeMap<Epoch, Clock>,
    visits: usize,
    /// True once the pairs or their visits have exceeded their limit.
    overflowed: bool,
    /// The first racing segment of each thread.
    first: BTreeMap<u32, Epoch>,
}

impl Default for Frontier {
    fn default() -> Self {
        Self::with_limit(PAIRS_MAX)
    }
}

/// The classification of all races into first and later ones.
#[derive(Debug)]
pub struct Order<'a> {
    frontier: &'a Frontier,
    /// The pairs that belong to first partitions.
    firsts: BTreeSet<(Epoch, Epoch)>,
}

impl Frontier {
    /// Creates a frontier without races.
    pub fn new() -> Self {
        Self::default()
    }

    /// Like [`Frontier::new`], with a different limit on the number of pairs.
    pub(crate) fn with_limit(pairs_max: usize) -> Self {
        Self {
            pairs: BTreeSet::new(),
            pairs_max,
            clocks: BTreeMap::new(),
            visits: 0,
            overflowed: false,
            first: BTreeMap::new(),
        }
    }

    /// Records a race between two segments.
    pub fn add(&mut self, older: &Clock, newer: &Clock) {
        for epoch in [older.epoch(), newer.epoch()] {
            let first = self.first.entry(epoch.thread()).or_insert(epoch);
            *first = epoch.min(*first);
        }
        if self.overflowed || !self.pairs.insert((older.epoch(), newer.epoch())) {
            return;
        }
        for clock in [older, newer] {
            self.clocks.entry(clock.epoch()).or_insert_with(|| clock.clone());
        }
        if self.pairs.len() > self.pairs_max {
            self.overflow();
        }
    }

    fn overflow(&mut self) {
        self.overflowed = true;
        self.pairs.clear();
        self.clocks.clear();
    }

    /// Classifies a race by those that are known so far. The total cost is bounded, so this may follow each new race.
    pub fn classify(&mut self, older: &Clock, newer: &Clock) -> Precedence {
        self.visits += self.pairs.len();
        if self.visits > VISITS_MAX {
            self.overflow();
        }
        self.order().precedence(older, newer)
    }

    /// The race frontier: the first racing segment of each thread that has one.
    pub fn segments(&self) -> impl Iterator<Item = Epoch> {
        self.first.values().copied()
    }

    /// True if a racing segment of the frontier happened before the segment with `clock`.
    pub fn is_before(&self, clock: &Clock) -> bool {
        self.first.values().any(|&first| first != clock.epoch() && clock.happens_after(first))
    }

    /// Finds the first partitions. The cost is linear in the number of pairs and in racing segments times threads.
    pub fn order(&self) -> Order<'_> {
        Order { frontier: self, firsts: partitions::first_partitions(&self.pairs, &self.clocks) }
    }
}

impl Order<'_> {
    /// Classifies a race that was passed to [`Frontier::add`], given the clocks of its segments.
    pub fn precedence(&self, older: &Clock, newer: &Clock) -> Precedence {
        let pair = (older.epoch(), newer.epoch());
        let unaffected = || !self.frontier.is_before(older) && !self.frontier.is_before(newer);
        if self.firsts.contains(&pair) || self.frontier.overflowed && unaffected() {
            Precedence::First
        } else {
            Precedence::Later
        }
    }
}
