//! Random priorities, lowered for every thread that reaches one of a few places. A window that any one of forty workers
//! can close stays open only if all of them stop inside it, which independent choices hardly ever bring about.

use super::Strategy;
use crate::random::{self, Random};
use crate::runnable::{Candidate, Runnable};
use crate::slice::ShrinkingSlices;

#[derive(Debug)]
pub(crate) struct HoldBack {
    slices: ShrinkingSlices,
    salt: u64,
    /// One in this many places holds threads back.
    rarity: u64,
}

impl HoldBack {
    pub(crate) fn new(random: &mut Random) -> Self {
        Self { slices: ShrinkingSlices::default(), salt: random.below(u64::MAX), rarity: 4 << random.below(4) }
    }
}

impl Strategy for HoldBack {
    fn choose(&mut self, _random: &mut Random, runnable: &dyn Runnable) -> Option<Candidate> {
        runnable.highest_priority()
    }

    fn slice_length(&mut self, random: &mut Random) -> u64 {
        self.slices.length(random)
    }

    fn slice_ended(&mut self) {
        self.slices.end_one();
    }

    fn yields_at(&self, _random: &mut Random, place: u64) -> Option<u64> {
        let mut random = Random::new(random::output(place ^ self.salt));
        let steps_max = 1 << random.below(5);
        random.one_in(self.rarity).then(|| random.below(steps_max))
    }
}
