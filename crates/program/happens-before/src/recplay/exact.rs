//! Computes the earliest point at which each segment could have been freed: after the last segment that is unordered
//! with it. This needs the whole execution, so every segment's clock is kept to the end.
//!
//! Vector clocks only grow. Within one thread, the segments that do not happen after a given segment therefore form a
//! prefix, whose end is found by binary search.

use super::Figures;
use crate::clock::Clock;
use alloc::vec;
use alloc::vec::Vec;

/// All segments, in the order in which they ended.
#[derive(Debug, Default)]
pub(super) struct AllSegments {
    segments: Vec<(Clock, u64)>,
    /// For each thread, the indices of its segments in `segments`.
    threads: Vec<Vec<usize>>,
}

impl AllSegments {
    pub(super) fn add(&mut self, clock: &Clock, bytes: u64) {
        let thread = clock.epoch().thread() as usize;
        if self.threads.len() <= thread {
            self.threads.resize_with(thread + 1, Vec::new);
        }
        self.threads[thread].push(self.segments.len());
        self.segments.push((clock.clone(), bytes));
    }

    /// Returns the number of later segments that are unordered with the one at `index`, and the index of the last of
    /// them.
    fn partners(&self, index: usize) -> (u64, usize) {
        let epoch = self.segments[index].0.epoch();
        let (mut count, mut last) = (0, index);
        for (thread, own) in self.threads.iter().enumerate() {
            if thread as u32 == epoch.thread() {
                continue;
            }
            let later = &own[own.partition_point(|&other| other <= index)..];
            let unordered = later.partition_point(|&other| !self.segments[other].0.happens_after(epoch));
            count += unordered as u64;
            last = last.max(later[..unordered].last().copied().unwrap_or(index));
        }
        (count, last)
    }

    pub(super) fn figures(&self) -> Figures {
        let mut figures = Figures { created: self.segments.len() as u64, ..Figures::default() };
        // The number and total bytes of the segments that are freed after each segment.
        let mut freed_after = vec![(0, 0); self.segments.len()];
        let (mut stored, mut bytes) = (0, 0);
        for (index, (_, own_bytes)) in self.segments.iter().enumerate() {
            let (count, last) = self.partners(index);
            figures.compared += count;
            freed_after[last].0 += 1;
            freed_after[last].1 += own_bytes;
            (stored, bytes) = (stored + 1, bytes + own_bytes);
            figures.stored_max = figures.stored_max.max(stored);
            figures.bytes_max = figures.bytes_max.max(bytes);
            (stored, bytes) = (stored - freed_after[index].0, bytes - freed_after[index].1);
        }
        figures
    }
}
