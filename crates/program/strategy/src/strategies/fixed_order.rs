//! Random priorities that only the caller lowers, for `hunt --again`. Points draw no random numbers, so a seed gives the
//! same order of the threads in another build of the program.

use super::Strategy;
use crate::decision::Decision;
use crate::random::Random;
use crate::runnable::{Candidate, Runnable};
use crate::slice;

#[derive(Debug)]
pub(crate) struct FixedOrder {
    /// Whether a new or woken thread of a higher priority takes over at once.
    pub(crate) offers: bool,
}

impl Strategy for FixedOrder {
    fn choose(&mut self, _random: &mut Random, runnable: &dyn Runnable) -> Option<Candidate> {
        runnable.highest_priority()
    }

    fn slice_length(&mut self, _random: &mut Random) -> u64 {
        slice::LENGTH_MAX
    }

    fn at_point(&mut self, _random: &mut Random, _point: u64) -> Decision {
        if self.offers { Decision::Offer } else { Decision::Continue }
    }
}
