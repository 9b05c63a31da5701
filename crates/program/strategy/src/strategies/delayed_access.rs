//! One thread sleeps before a named instruction while the others go on, as in `RaceFuzzer` (Sen 2008). If only the order
//! of two critical sections has kept an access from racing, it races now.

use super::Strategy;
use crate::decision::Decision;
use crate::random::Random;
use crate::runnable::{Candidate, Runnable};
use crate::slice;

#[derive(Debug)]
pub(crate) struct DelayedAccess {
    /// How many arrivals pass before the one that sleeps. `None` after that one.
    pub(crate) passing: Option<u32>,
    pub(crate) delay_us: u64,
}

impl Strategy for DelayedAccess {
    fn choose(&mut self, _random: &mut Random, runnable: &dyn Runnable) -> Option<Candidate> {
        runnable.longest_waiting()
    }

    fn slice_length(&mut self, _random: &mut Random) -> u64 {
        slice::LENGTH_MAX
    }

    fn at_point(&mut self, _random: &mut Random, _point: u64) -> Decision {
        Decision::Continue
    }

    fn at_access(&mut self, _random: &mut Random, _hits: u64) -> Option<Decision> {
        let sleeps = self.passing == Some(0);
        self.passing = self.passing.and_then(|passing| passing.checked_sub(1));
        Some(if sleeps { Decision::Delay(self.delay_us) } else { Decision::Continue })
    }
}
