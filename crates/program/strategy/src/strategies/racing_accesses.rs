//! Random priorities, lowered at the instructions that raced in earlier runs. This opens windows of two instructions.

use super::Strategy;
use crate::decision::Decision;
use crate::random::Random;
use crate::runnable::{Candidate, Runnable};
use crate::slice;

#[derive(Debug)]
pub(crate) struct RacingAccesses {
    pub(crate) slice_doublings: u64,
    /// A thread yields at its n-th named access with the probability `1 / (n + hits_offset)`.
    pub(crate) hits_offset: u64,
}

impl Strategy for RacingAccesses {
    fn choose(&mut self, _random: &mut Random, runnable: &dyn Runnable) -> Option<Candidate> {
        runnable.highest_priority()
    }

    fn slice_length(&mut self, random: &mut Random) -> u64 {
        slice::random_length(random, self.slice_doublings)
    }

    fn at_access(&mut self, random: &mut Random, hits: u64) -> Option<Decision> {
        // Early hits are the likeliest, because a bug that needs a late one also needs the right one.
        let yields = random.one_in(hits.saturating_add(self.hits_offset));
        Some(if yields { Decision::Yield } else { Decision::Continue })
    }
}
