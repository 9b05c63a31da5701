//! The strategy of `replay --one-at-a-time` and of the gdb server: threads take turns, and nothing is random.

use super::Strategy;
use crate::random::Random;
use crate::runnable::{Candidate, Runnable};

/// Only a thread that spins gains from a preemption in a replay, so the slices are long.
const SLICE_TICKS: u64 = 1 << 18;

#[derive(Debug)]
pub(crate) struct Driven;

impl Strategy for Driven {
    fn choose(&mut self, _random: &mut Random, runnable: &dyn Runnable) -> Option<Candidate> {
        runnable.longest_waiting()
    }

    fn slice_length(&mut self, _random: &mut Random) -> u64 {
        SLICE_TICKS
    }
}
