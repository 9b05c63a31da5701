//! Random priorities, lowered at random around the operations on a few objects. Threads thus pass all else without a switch,
//! and meet at one channel or queue. This follows the selective random walk of Zhao et al. (2025).

use super::Strategy;
use crate::random::{self, Random};
use crate::runnable::{Candidate, Runnable};
use crate::slice::ShrinkingSlices;

#[derive(Debug)]
pub(crate) struct FewObjects {
    slices: ShrinkingSlices,
    salt: u64,
    /// One in this many objects is chosen.
    rarity: u64,
    /// An object is taken to have 2 to this power bytes.
    size_bits: u64,
}

impl FewObjects {
    pub(crate) fn new(random: &mut Random) -> Self {
        Self {
            slices: ShrinkingSlices::default(),
            salt: random.below(u64::MAX),
            rarity: 2 << random.below(3),
            size_bits: 3 + 3 * random.below(3),
        }
    }
}

impl Strategy for FewObjects {
    fn choose(&mut self, _random: &mut Random, runnable: &dyn Runnable) -> Option<Candidate> {
        runnable.highest_priority()
    }

    fn slice_length(&mut self, random: &mut Random) -> u64 {
        self.slices.length(random)
    }

    fn slice_ended(&mut self) {
        self.slices.end_one();
    }

    fn yields_at(&self, random: &mut Random, place: u64) -> Option<u64> {
        const LATE_STEPS: u64 = 24;
        if !random::output(place >> self.size_bits ^ self.salt).is_multiple_of(self.rarity) {
            return None;
        }
        match random.below(8) {
            0 => Some(0),
            1 | 2 => Some(1),
            3 => Some(2 + random.below(LATE_STEPS)),
            _ => None,
        }
    }
}
