//! A random walk: at a share of the points, each runnable thread is as likely to run next as another.

use super::Strategy;
use crate::decision::Decision;
use crate::random::Random;
use crate::runnable::{Candidate, Runnable};
use crate::slice;

#[derive(Debug)]
pub(crate) struct Uniform {
    pub(crate) slice_doublings: u64,
    /// The mean number of points from one choice to the next.
    pub(crate) points_per_offer: u64,
}

impl Strategy for Uniform {
    fn choose(&mut self, random: &mut Random, runnable: &dyn Runnable) -> Option<Candidate> {
        runnable.at_random(random)
    }

    fn slice_length(&mut self, random: &mut Random) -> u64 {
        slice::random_length(random, self.slice_doublings)
    }

    fn at_point(&mut self, random: &mut Random, _point: u64) -> Decision {
        if random.one_in(self.points_per_offer) { Decision::Offer } else { Decision::Continue }
    }

    fn switches_at_offers(&self) -> bool {
        true
    }
}
