//! Brings about a chosen order of racing accesses, as RFF does for the pairs of a store and a load (Wolff et al. 2024).
//!
//! The named accesses are pairs. Every thread that reaches the second of a pair is held back until another one has
//! made the first, however far apart they are. A hold gives way when no other thread can run, or when the others seem
//! to spin.

use super::Strategy;
use crate::random::Random;
use crate::runnable::{Candidate, Runnable};
use crate::{Decision, Planned, slice};

/// The most pairs.
const PAIRS_MAX: usize = 3;
/// Threads share their state if their indices are equal modulo this.
const THREADS: usize = 256;
const CHOICES_PER_SLICE: u64 = 128;
/// The slices after which a hold gives way: few in most runs, and many in one of `PATIENT_RARITY`.
const SHORT_PATIENCE: u64 = 8;
const LONG_PATIENCE: u64 = 256;
const PATIENT_RARITY: u64 = 4;

#[derive(Debug)]
pub(crate) struct RaceOrder {
    /// A bit for each pair whose first access is still to come.
    open: u8,
    /// By thread: the pairs for which it is held.
    held: [u8; THREADS],
    running: usize,
    /// How many arrivals at a second access pass first.
    passing: u64,
    /// The second access follows the first at once; otherwise the first thread goes on for a while.
    is_adjacent: bool,
    /// A first access counts even if no thread waits for it yet.
    counts_early: bool,
    /// The slices that the others may still use up.
    patience: u64,
    choices: u64,
    /// The thread that is to run next.
    released: Option<usize>,
}

impl RaceOrder {
    pub(crate) fn new(random: &mut Random) -> Self {
        let passing_max = if random.one_in(3) { 2 << random.below(4) } else { 1 };
        Self {
            open: u8::MAX,
            held: [0; THREADS],
            running: 0,
            passing: random.below(passing_max),
            is_adjacent: !random.one_in(3),
            counts_early: random.one_in(2),
            patience: if random.one_in(PATIENT_RARITY) { LONG_PATIENCE } else { SHORT_PATIENCE },
            released: None,
            choices: 0,
        }
    }

    fn is_held(&self, index: u32) -> bool {
        self.held[index as usize % THREADS] & self.open != 0
    }
}

impl Strategy for RaceOrder {
    fn choose(&mut self, _random: &mut Random, runnable: &dyn Runnable) -> Option<Candidate> {
        // A thread that spins with `sched_yield` or `pause` never uses up a slice.
        self.choices += 1;
        if self.choices.is_multiple_of(CHOICES_PER_SLICE) {
            self.lose_patience();
        }
        let released = self.released.take();
        let chosen = runnable.best_by(&|it| {
            (
                u8::from(Some(it.index as usize % THREADS) == released) * 2 + u8::from(!self.is_held(it.index)),
                it.priority,
            )
        })?;
        self.held[chosen.index as usize % THREADS] = 0;
        Some(chosen)
    }

    fn set_running(&mut self, index: u32) {
        self.running = index as usize % THREADS;
    }

    fn slice_length(&mut self, random: &mut Random) -> u64 {
        slice::random_length(random, if self.patience == 0 { 4 } else { u64::MAX })
    }

    fn slice_ended(&mut self) {
        self.lose_patience();
    }

    fn at_pair(&mut self, named: u64) -> Option<Planned> {
        let pairs = |side: usize| {
            (0..PAIRS_MAX).fold(0, |all, pair| all | ((named >> (2 * pair + side)) as u8 & 1) << pair) & self.open
        };
        let (first_of, mut second_of) = (pairs(0), pairs(1));
        let waiting = self.held.iter().position(|&pairs| pairs & first_of != 0);
        // An instruction that races with itself is the first access of the second thread that reaches it.
        second_of &= !waiting.map_or(0, |thread| self.held[thread] & first_of);
        if second_of != 0 && self.passing == 0 {
            self.held[self.running] = second_of;
            return Some(Planned::new(Decision::Yield, 0));
        }
        self.passing -= u64::from(second_of != 0);
        if waiting.is_some() || self.counts_early && self.passing == 0 && second_of == 0 {
            self.open &= !first_of;
            if self.is_adjacent && first_of != 0 {
                self.released = waiting;
                return Some(Planned::new(Decision::Yield, 1));
            }
        }
        Some(Planned::new(Decision::Continue, 0))
    }
}

impl RaceOrder {
    fn lose_patience(&mut self) {
        if self.held.iter().any(|&pairs| pairs & self.open != 0) {
            self.patience = self.patience.saturating_sub(1);
        }
        if self.patience == 0 {
            self.open = 0;
        }
    }
}
