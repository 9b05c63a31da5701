//! Probabilistic concurrency testing (PCT; Burckhardt et al. 2010).
//!
//! Threads get random priorities, and the runnable thread with the highest one runs. At `d - 1` random change points
//! the running thread's priority is lowered. A bug has depth `d` if `d` orderings between steps bring it about. In a
//! program with `n` threads and `k` points, PCT finds such a bug with a probability of at least `1 / (n * k^(d - 1))`.
//!
//! The proof of that bound does not cover two things here. A lowered thread always goes below those lowered before it,
//! and not to a random place among them. And the end of a slice lowers a thread too, because it may be spinning.

use super::Strategy;
use crate::change_points::ChangePoints;
use crate::decision::Decision;
use crate::random::Random;
use crate::runnable::{Candidate, Runnable};
use crate::slice;

#[derive(Debug)]
pub(crate) struct Pct {
    pub(crate) slice_doublings: u64,
    pub(crate) changes: ChangePoints,
}

impl Strategy for Pct {
    fn choose(&mut self, _random: &mut Random, runnable: &dyn Runnable) -> Option<Candidate> {
        runnable.highest_priority()
    }

    fn slice_length(&mut self, random: &mut Random) -> u64 {
        slice::random_length(random, self.slice_doublings)
    }

    fn at_point(&mut self, _random: &mut Random, point: u64) -> Decision {
        if self.changes.take(point) { Decision::Yield } else { Decision::Offer }
    }

    fn yields_rarely(&self) -> bool {
        true
    }
}
