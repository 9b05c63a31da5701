//! Tells the identification pass when each thread has raced on each line of a serial trace.
//!
//! A heap block that races once may share its address with millions of later blocks. So the detection pass notes the
//! *periods* of both segments of each race, and the identification pass watches the line only in those. A period consists of
//! whole runs of one thread. Unlike segments, runs are the same in every pass.

use crate::result_file::read_input;
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::ops::RangeInclusive;
use relive_happens_before::{Epoch, Table};
use relive_sys::sync::lock::Lock;
use relive_trace::races::{WATCH, word};

/// Later periods are longer: there are this many for each doubling of the number of runs.
const PER_DOUBLING: u32 = 64;
/// The most records that a process writes. If it needs more, all lines are always watched.
const RECORDS_MAX: usize = 1 << 18;
/// In a record: all lines, or all periods of all threads.
pub(crate) const ALL: u64 = u64::MAX;

fn period_of(run: u32) -> u16 {
    let shift = (run / PER_DOUBLING).checked_ilog2().unwrap_or(0);
    (shift * PER_DOUBLING + (run >> shift)) as u16
}

/// One thread's periods.
#[derive(Default)]
struct ThreadPeriods {
    runs: u32,
    /// The thread's time at the end of each period so far.
    ends: Vec<u64>,
    /// The lines on which it has raced in the detection pass, and when.
    raced: Vec<(u64, RangeInclusive<u16>)>,
}

/// The periods of all threads.
pub(crate) struct Periods {
    threads: Box<[Lock<ThreadPeriods>]>,
    /// The records that this pass has written.
    written: Lock<Table<(), (u64, u64)>>,
    /// The lines for which the detection pass knows all periods.
    limited: BTreeSet<u64>,
}

impl Periods {
    /// Reads what the detection pass has found, if it has run.
    pub(crate) fn load(threads: u32) -> Self {
        Self::new(threads, &read_input(WATCH))
    }

    fn new(threads: u32, input: &[u64]) -> Self {
        let threads: Box<[Lock<ThreadPeriods>]> = (0..threads).map(|_| Lock::default()).collect();
        let mut is_limited = BTreeMap::new();
        for &[_, line, when] in input.as_chunks().0.iter().filter(|record| record[0] == word::PERIODS) {
            *is_limited.entry(line).or_insert(true) &= when != ALL;
            if let Some(thread) = threads.get((when >> 32) as usize) {
                thread.lock().raced.push((line, (when >> 16) as u16..=when as u16));
            }
        }
        let is_usable = !is_limited.contains_key(&ALL);
        is_limited.retain(|_, is_limited| is_usable && *is_limited);
        Self { threads, written: Lock::default(), limited: is_limited.into_keys().collect() }
    }

    /// Starts again in a fork child, whose clocks do so too.
    pub(crate) fn fork(&self, me: u32) {
        let mut thread = self.threads[me as usize].lock();
        thread.runs = 0;
        thread.ends.clear();
        self.written.lock().clear();
    }

    /// Counts a run that ends in `segment`. Returns whether its period ends too.
    pub(crate) fn run_ends(&self, segment: Epoch) -> bool {
        let mut thread = self.threads[segment.thread() as usize].lock();
        thread.runs = thread.runs.saturating_add(1);
        let ends = usize::from(period_of(thread.runs)) > thread.ends.len();
        if ends {
            thread.ends.push(segment.time());
        }
        ends
    }

    /// Appends a record that `segment` has raced on `line`, unless that is known.
    pub(crate) fn raced(&self, line: u64, segment: Epoch, words: &mut Vec<u64>) {
        let thread = self.threads[segment.thread() as usize].lock();
        let first = thread.ends.partition_point(|&end| end < segment.time()) as u64;
        let last = thread.ends.partition_point(|&end| end <= segment.time()) as u64;
        self.write(line, u64::from(segment.thread()) << 32 | first << 16 | last, words);
    }

    /// Appends a record that `line` must always be watched.
    pub(crate) fn may_always_race(&self, line: u64, words: &mut Vec<u64>) {
        self.write(line, ALL, words);
    }

    fn write(&self, line: u64, when: u64, words: &mut Vec<u64>) {
        let mut written = self.written.lock();
        let (line, when) = if written.len() < RECORDS_MAX { (line, when) } else { (ALL, ALL) };
        if written.insert((line, when), ()).is_none() {
            words.extend([word::PERIODS, line, when]);
        }
    }

    /// Returns a test for the lines on which thread `me` can race in its present period.
    pub(crate) fn lines_of(&self, me: u32) -> impl Fn(u64) -> bool {
        let thread = self.threads[me as usize].lock();
        let now = period_of(thread.runs);
        let racing: BTreeSet<u64> =
            thread.raced.iter().filter(|(_, periods)| periods.contains(&now)).map(|&(line, _)| line).collect();
        move |line| racing.contains(&line) || !self.limited.contains(&line)
    }
}

#[cfg(test)]
mod tests {
    use super::{ALL, Epoch, Periods, period_of};

    #[test]
    fn periods_are_consecutive_and_few() {
        assert!((0..100_000).all(|run| period_of(run + 1) - period_of(run) <= 1));
        assert_eq!([127, 128, 129, 130, u32::MAX].map(period_of), [127, 128, 128, 129, 1727]);
    }

    /// The runs of `thread` in which `line` is watched.
    fn watched_runs(words: &[u64], thread: u32, line: u64) -> Vec<u64> {
        let periods = Periods::new(2, words);
        let is_watched = |&run: &u64| {
            let is_watched = periods.lines_of(thread)(line);
            periods.run_ends(Epoch::new(thread, run + 1));
            is_watched
        };
        (0..6).filter(is_watched).collect()
    }

    #[test]
    fn a_line_is_watched_in_each_run_that_has_a_part_of_its_racing_segment() {
        let detection = Periods::new(2, &[]);
        let mut words = Vec::new();
        for time in [2, 5, 5, 9, 12] {
            detection.run_ends(Epoch::new(1, time));
        }
        detection.raced(7, Epoch::new(1, 5), &mut words);
        detection.raced(8, Epoch::new(1, 13), &mut words);
        assert_eq!(watched_runs(&words, 1, 7), [1, 2, 3]);
        assert_eq!(watched_runs(&words, 1, 8), [5]);
        assert!(watched_runs(&words, 0, 7).is_empty());
        assert_eq!(watched_runs(&words, 0, 9).len(), 6, "nothing is known about this line");
        for (always, line) in [(7, 7), (ALL, 8)] {
            detection.may_always_race(always, &mut words);
            assert_eq!(watched_runs(&words, 0, line).len(), 6);
        }
    }
}
