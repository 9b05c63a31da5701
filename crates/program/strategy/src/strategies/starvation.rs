//! A random walk that holds the running thread back at each change point, even if no other one can run. This exposes
//! programs that rely on sleeps and timeouts.

use super::Strategy;
use super::uniform::Uniform;
use crate::change_points::ChangePoints;
use crate::decision::Decision;
use crate::random::Random;
use crate::runnable::{Candidate, Runnable};

const DELAY_US_MIN: u64 = 100;
/// The longest delay is thus 25.6 ms.
const DELAY_DOUBLINGS_MAX: u64 = 8;

#[derive(Debug)]
pub(crate) struct Starvation {
    pub(crate) walk: Uniform,
    pub(crate) changes: ChangePoints,
}

impl Strategy for Starvation {
    fn choose(&mut self, random: &mut Random, runnable: &dyn Runnable) -> Option<Candidate> {
        self.walk.choose(random, runnable)
    }

    fn slice_length(&mut self, random: &mut Random) -> u64 {
        self.walk.slice_length(random)
    }

    fn at_point(&mut self, random: &mut Random, point: u64) -> Decision {
        if self.changes.take(point) {
            return Decision::Delay(DELAY_US_MIN << random.below(DELAY_DOUBLINGS_MAX + 1));
        }
        self.walk.at_point(random, point)
    }

    fn switches_at_offers(&self) -> bool {
        self.walk.switches_at_offers()
    }
}
