//! The threads that can run, as a strategy sees them. The run queue lends them as an iterator, so nothing is copied.

use crate::random::Random;

/// A thread that can run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Candidate {
    /// Its index in the run queue.
    pub index: u32,
    /// When it joined the end of the queue. Later arrivals have greater numbers.
    pub arrival: u64,
    /// Its [priority](crate::priority).
    pub priority: u64,
}

/// The ways to pick a candidate. Each gives `None` if no thread can run.
pub(crate) trait Runnable {
    fn best_by(&self, rank: &dyn Fn(&Candidate) -> (u8, u64)) -> Option<Candidate>;

    fn longest_waiting(&self) -> Option<Candidate>;
    fn highest_priority(&self) -> Option<Candidate>;
    fn at_random(&self, random: &mut Random) -> Option<Candidate>;
}

impl<I: Iterator<Item = Candidate> + Clone> Runnable for I {
    fn best_by(&self, rank: &dyn Fn(&Candidate) -> (u8, u64)) -> Option<Candidate> {
        self.clone().max_by_key(rank)
    }

    fn longest_waiting(&self) -> Option<Candidate> {
        self.clone().min_by_key(|candidate| candidate.arrival)
    }

    fn highest_priority(&self) -> Option<Candidate> {
        self.clone().max_by_key(|candidate| candidate.priority)
    }

    fn at_random(&self, random: &mut Random) -> Option<Candidate> {
        let count = self.clone().count().max(1);
        self.clone().nth(random.below(count as u64) as usize)
    }
}
