//! Preempts threads just after a load has passed one of their stores, and lets the others run for a while.
//!
//! A thread finds such a place by single steps, which are slow. So it looks mostly where it has seldom looked, and the
//! run's [budget](crate::budget) pays for each search.

use super::Strategy;
use crate::random::{self, Random};
use crate::runnable::{Candidate, Runnable};
use crate::{Decision, Probe, slice};

/// The n-th occasion at a place is taken with the probability `EAGERNESS / (EAGERNESS + n)`.
const EAGERNESS: u64 = 6;
/// Half of the windows are followed by a yield, at one of the next so many points.
const POINTS_TO_YIELD_MAX: u64 = 3;
/// Yields become rarer in a long run: their mean distance grows by one after this many points.
const SLOWING_POINTS: u64 = 64;
const CALM_SCALES: u64 = 7;
const PLACES: usize = 512;

#[derive(Debug)]
pub(crate) struct DelayedStores {
    slice_doublings: u64,
    points_per_yield: u64,
    /// The occasions that pass without a switch. The others need time to act on what they cannot see yet.
    calm: u64,
    /// The thread that runs after a window yields at this point from now, as inside a critical section that both have
    /// entered. With 0 it does not.
    points_to_yield: u64,
    occasions: [u16; PLACES],
}

impl DelayedStores {
    pub(crate) fn new(random: &mut Random) -> Self {
        Self {
            slice_doublings: random.below(4),
            points_per_yield: 4 << random.below(5),
            calm: 0,
            points_to_yield: 0,
            occasions: [0; PLACES],
        }
    }
}

impl Strategy for DelayedStores {
    fn choose(&mut self, _random: &mut Random, runnable: &dyn Runnable) -> Option<Candidate> {
        runnable.highest_priority()
    }

    fn slice_length(&mut self, random: &mut Random) -> u64 {
        slice::random_length(random, self.slice_doublings)
    }

    fn at_point(&mut self, random: &mut Random, point: u64) -> Decision {
        let is_due = self.points_to_yield == 1;
        self.points_to_yield = self.points_to_yield.saturating_sub(1);
        if is_due || self.calm == 0 && random.one_in(self.points_per_yield + point / SLOWING_POINTS) {
            Decision::Yield
        } else {
            Decision::Continue
        }
    }

    fn probe(&mut self, random: &mut Random, place: u64) -> Option<Probe> {
        if self.calm > 0 {
            self.calm -= 1;
            return None;
        }
        let occasions = &mut self.occasions[random::output(place) as usize % PLACES];
        *occasions = occasions.saturating_add(1);

        if random.below(EAGERNESS + u64::from(*occasions)) >= EAGERNESS {
            return None;
        }
        self.calm = (1 << random.below(CALM_SCALES)) - 1;
        self.points_to_yield = if random.one_in(2) { 1 + random.below(POINTS_TO_YIELD_MAX) } else { 0 };
        let [stores, loads] = [3, 4].map(|doublings| 1 << random.below(doublings));
        Some(Probe { passed_stores: random.below(stores), loads: 1 + random.below(2 * loads) })
    }
}
