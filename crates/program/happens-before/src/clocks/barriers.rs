//! Clocks of barriers, one per generation.
//!
//! A fast thread may arrive in the next generation before a slow thread has departed from this one, and the slow thread
//! must not acquire that arrival. A departure therefore belongs to the generation in which its thread arrived.

use super::objects::accumulate;
use crate::clock::Clock;
use crate::mix::Table;
use alloc::vec::Vec;
use core::ops::Range;

/// All barriers in use.
#[derive(Debug, Default)]
pub(super) struct Barriers {
    all: Table<Barrier>,
}

/// The generations of one barrier that some thread has yet to depart from, oldest first.
#[derive(Debug, Default)]
struct Barrier {
    generations: Vec<Generation>,
}

#[derive(Debug, Default)]
struct Generation {
    /// The merged clock of all arrivals.
    released: Option<Clock>,
    arrived: u32,
    /// The threads that have yet to depart.
    inside: Vec<u32>,
    complete: bool,
}

impl Barriers {
    pub(super) fn arrive(&mut self, thread: u32, key: u64, parties: Option<u32>, clock: &Clock) {
        let generations = &mut self.all.entry(key).or_default().generations;
        // A thread that was cancelled while waiting never departs.
        for generation in generations.iter_mut() {
            generation.inside.retain(|&inside| inside != thread);
        }
        generations.retain(|generation| !generation.complete || !generation.inside.is_empty());
        if generations.last().is_none_or(|generation| generation.complete) {
            generations.push(Generation::default());
        }
        if let Some(generation) = generations.last_mut() {
            accumulate(&mut generation.released, clock);
            generation.inside.push(thread);
            generation.arrived += 1;
            generation.complete = parties == Some(generation.arrived);
        }
    }

    /// Returns the merged clock of the generation in which `thread` arrived, or `None` if it did not arrive.
    pub(super) fn depart(&mut self, thread: u32, key: u64) -> Option<Clock> {
        let generations = &mut self.all.get_mut(&key)?.generations;
        let index = generations.iter().position(|generation| generation.inside.contains(&thread))?;
        let generation = &mut generations[index];
        generation.inside.retain(|&inside| inside != thread);
        generation.complete = true;
        let released = generation.released.clone();
        if generation.inside.is_empty() {
            generations.remove(index);
        }
        if generations.is_empty() {
            self.all.remove(&key);
        }
        released
    }

    pub(super) fn forget_range(&mut self, keys: &Range<u64>) {
        if !self.all.is_empty() {
            self.all.retain(|key, _| !keys.contains(key));
        }
    }

    pub(super) fn bytes(&self) -> usize {
        let of = |generation: &Generation| {
            size_of::<Generation>()
                + generation.inside.capacity() * 4
                + generation.released.as_ref().map_or(0, Clock::share_bytes)
        };
        self.all.allocation_size() + self.all.values().flat_map(|barrier| &barrier.generations).map(of).sum::<usize>()
    }
}
