//! A random walk in which, from a change point on, all threads but the running one are delayed again and again, as on an
//! overloaded machine. One delay is not enough where the delayed thread holds a lock that the fast one needs on its way, such
//! as an interpreter's.

use super::Strategy;
use super::uniform::Uniform;
use crate::change_points::ChangePoints;
use crate::decision::Decision;
use crate::random::Random;
use crate::runnable::{Candidate, Runnable};

const DELAY_US_MIN: u64 = 1600;
/// The longest delay is thus 25.6 ms.
const DELAY_DOUBLINGS_MAX: u64 = 4;
/// The most that the delays of one process add up to.
const TOTAL_US: u64 = 300_000;
/// A slow thread is delayed at one in this many of its points.
const POINTS_PER_DELAY: u64 = 4;

#[derive(Debug)]
pub(crate) struct SlowThreads {
    walk: Uniform,
    changes: ChangePoints,
    delay_us: u64,
    delays_left: u64,
    running: u32,
    /// The thread that ran at the change point.
    fast: Option<u32>,
}

impl SlowThreads {
    pub(crate) fn new(random: &mut Random, walk: Uniform, changes: ChangePoints) -> Self {
        let delay_us = DELAY_US_MIN << random.below(DELAY_DOUBLINGS_MAX + 1);
        Self { walk, changes, delay_us, delays_left: TOTAL_US / delay_us, running: 0, fast: None }
    }
}

impl Strategy for SlowThreads {
    fn choose(&mut self, random: &mut Random, runnable: &dyn Runnable) -> Option<Candidate> {
        self.walk.choose(random, runnable)
    }

    fn set_running(&mut self, index: u32) {
        self.running = index;
    }

    fn slice_length(&mut self, random: &mut Random) -> u64 {
        self.walk.slice_length(random)
    }

    fn at_point(&mut self, random: &mut Random, point: u64) -> Decision {
        if self.changes.take(point) {
            self.fast = Some(self.running);
        }
        let is_slow = self.fast.is_some_and(|fast| fast != self.running);
        if is_slow && self.delays_left > 0 && random.one_in(POINTS_PER_DELAY) {
            self.delays_left -= 1;
            return Decision::Delay(self.delay_us);
        }
        self.walk.at_point(random, point)
    }

    fn switches_at_offers(&self) -> bool {
        self.walk.switches_at_offers()
    }
}
