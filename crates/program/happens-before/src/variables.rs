//! Synchronisation variables: bytes through which a program orders its threads without any library call.
//!
//! On x86-64, an atomic load and a release store are plain moves. The only sign that a byte is used for synchronisation
//! is that a locked instruction touches it somewhere in the run, so the set is collected in an earlier replay. A load
//! of such a byte then acquires, a store releases, and a locked instruction does both.
//!
//! Here a store accumulates with earlier releases instead of replacing them ([`Clocks::release`]). Overlapping ranges are
//! merged into one variable, and a store to one part must not hide a release through another part. This can only add
//! edges, so every reported race is still real.

use crate::clock::Clock;
use crate::clocks::Clocks;
use crate::lines::LINE_BYTES;
use alloc::collections::BTreeMap;
use core::ops::Range;

/// A set of byte ranges, each of which is one variable. A variable's key in [`Clocks`] is its start address.
#[derive(Clone, Debug, Default)]
pub struct Variables {
    /// Maps start to end. The ranges do not overlap.
    ranges: BTreeMap<u64, u64>,
}

impl Variables {
    /// Creates an empty set.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a range that a locked instruction touched, merging it with all variables that it overlaps.
    pub fn insert(&mut self, range: Range<u64>) {
        if range.is_empty() {
            return;
        }
        let Range { mut start, mut end } = range;
        while let Some((&first, &last)) = self.ranges.range(..end).next_back()
            && last > start
        {
            self.ranges.remove(&first);
            (start, end) = (start.min(first), end.max(last));
        }
        self.ranges.insert(start, end);
    }

    /// The number of variables.
    pub fn len(&self) -> usize {
        self.ranges.len()
    }

    /// True if there are no variables.
    pub fn is_empty(&self) -> bool {
        self.ranges.is_empty()
    }

    /// Iterates over the variables in ascending address order.
    pub fn iter(&self) -> impl Iterator<Item = Range<u64>> {
        self.ranges.iter().map(|(&start, &end)| start..end)
    }

    /// The variables that overlap `range`.
    pub fn overlapping(&self, range: Range<u64>) -> impl Iterator<Item = Range<u64>> {
        let first = self.ranges.range(..=range.start).next_back().map_or(range.start, |(&start, _)| start);
        let all = self.ranges.range(first..range.end.max(first)).map(|(&start, &end)| start..end);
        all.filter(move |variable| !range.is_empty() && variable.end > range.start)
    }

    /// The mask of the bytes of a line that belong to variables.
    pub fn bytes_of(&self, line: u64) -> u64 {
        let start = line.saturating_mul(LINE_BYTES);
        let parts = self.overlapping(start..start.saturating_add(LINE_BYTES));
        parts.fold(0, |bytes, variable| {
            let first = variable.start.saturating_sub(start);
            let last = (variable.end - 1 - start).min(LINE_BYTES - 1);
            bytes | (u64::MAX << first & u64::MAX >> (LINE_BYTES - 1 - last))
        })
    }

    /// A load: acquires each variable in `range`. Returns the clock of the segment that ended, if any.
    #[must_use]
    pub fn load(&self, clocks: &Clocks, thread: u32, range: Range<u64>) -> Option<Clock> {
        // The segment that ended first holds the accesses.
        self.overlapping(range).fold(None, |ended, variable| {
            let next = clocks.acquire(thread, variable.start);
            ended.or(next)
        })
    }

    /// A store: releases each variable in `range`. The thread's segment must have been submitted.
    pub fn store(&self, clocks: &Clocks, thread: u32, range: Range<u64>) {
        for variable in self.overlapping(range) {
            clocks.release(thread, variable.start);
        }
    }

    /// A locked instruction: acquires and releases each variable in `range`. The thread's segment must have been
    /// submitted.
    pub fn acquire_release(&self, clocks: &Clocks, thread: u32, range: Range<u64>) {
        self.overlapping(range).for_each(|variable| clocks.acquire_release(thread, variable.start));
    }
}
