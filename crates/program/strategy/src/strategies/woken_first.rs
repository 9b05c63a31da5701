//! A random walk in which a thread that has woken another one often sleeps. A mere switch would not do in a runtime: the
//! woken thread may compile code first, or sleep briefly before it takes over a goroutine or a task.

use super::Strategy;
use super::uniform::Uniform;
use crate::decision::Decision;
use crate::random::{self, Random};
use crate::runnable::{Candidate, Runnable};

const DELAY_US_MIN: u64 = 500;
/// The longest delay is thus 4 ms.
const DELAY_DOUBLINGS_MAX: u64 = 3;
/// The most that the delays of one process add up to.
const TOTAL_US: u64 = 300_000;
/// The n-th wake-up at a place has a delay with the probability `EAGERNESS / (EAGERNESS + n)`.
const EAGERNESS: u64 = 4;
const PLACES: usize = 512;

#[derive(Debug)]
pub(crate) struct WokenFirst {
    walk: Uniform,
    delay_us: u64,
    delays_left: u64,
    wake_ups: [u16; PLACES],
}

impl WokenFirst {
    pub(crate) fn new(random: &mut Random, walk: Uniform) -> Self {
        let delay_us = DELAY_US_MIN << random.below(DELAY_DOUBLINGS_MAX + 1);
        Self { walk, delay_us, delays_left: TOTAL_US / delay_us, wake_ups: [0; PLACES] }
    }
}

impl Strategy for WokenFirst {
    fn choose(&mut self, random: &mut Random, runnable: &dyn Runnable) -> Option<Candidate> {
        self.walk.choose(random, runnable)
    }

    fn slice_length(&mut self, random: &mut Random) -> u64 {
        self.walk.slice_length(random)
    }

    fn at_point(&mut self, random: &mut Random, point: u64) -> Decision {
        self.walk.at_point(random, point)
    }

    fn after_wake(&mut self, random: &mut Random, place: u64) -> Option<Decision> {
        let count = &mut self.wake_ups[random::output(place) as usize % PLACES];
        *count = count.saturating_add(1);
        if random.below(EAGERNESS + u64::from(*count)) >= EAGERNESS {
            return None;
        }
        self.delays_left = self.delays_left.checked_sub(1)?;
        Some(Decision::Delay(self.delay_us))
    }

    fn switches_at_offers(&self) -> bool {
        self.walk.switches_at_offers()
    }
}
