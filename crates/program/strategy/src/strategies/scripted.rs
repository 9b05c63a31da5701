//! The strategy of a recording that follows a script. The script sets the [priorities](crate::priority::scripted) and makes
//! the preemptions, so a thread is otherwise switched out only if it seems to spin.

use super::Strategy;
use crate::decision::Decision;
use crate::random::Random;
use crate::runnable::{Candidate, Runnable};
use crate::slice;

#[derive(Debug)]
pub(crate) struct Scripted;

impl Strategy for Scripted {
    fn choose(&mut self, _random: &mut Random, runnable: &dyn Runnable) -> Option<Candidate> {
        runnable.highest_priority()
    }

    fn slice_length(&mut self, _random: &mut Random) -> u64 {
        slice::SCRIPTED_LENGTH
    }

    fn at_point(&mut self, _random: &mut Random, _point: u64) -> Decision {
        Decision::Continue
    }
}
