//! The strategy of an ordinary recording: threads take turns, in slices of random length. The slices grow, so a short
//! program gets varied schedules and a long one pays for few switches.

use super::Strategy;
use crate::random::Random;
use crate::runnable::{Candidate, Runnable};
use crate::slice;

const SLICES_PER_DOUBLING: u64 = 4;

#[derive(Debug)]
pub(crate) struct RoundRobin {
    slices_ended: u64,
}

impl RoundRobin {
    pub(crate) const NEW: Self = Self { slices_ended: 0 };
}

impl Strategy for RoundRobin {
    fn choose(&mut self, _random: &mut Random, runnable: &dyn Runnable) -> Option<Candidate> {
        runnable.longest_waiting()
    }

    fn slice_length(&mut self, random: &mut Random) -> u64 {
        slice::random_length(random, self.slices_ended / SLICES_PER_DOUBLING)
    }

    fn slice_ended(&mut self) {
        self.slices_ended += 1;
    }
}
