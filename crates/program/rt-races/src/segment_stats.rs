//! Counts what `RecPlay` would have stored and compared in this replay (its table 2), if the launcher requests that.
//!
//! The histories find the races without storing segments. This module assembles each segment, ends it when its thread's
//! clock advances, and passes it to the counter, which records the size that its location sets would have. The clocks
//! may be read only when every ended segment has been counted, so detector events are serialised while counting.
//!
//! Frozen: kept for `races --segments`, which gives the paper's figures. It gets fixes only.

use super::result_file::ResultFile;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use relive_happens_before::recplay::{Figures, SegmentCounter};
use relive_happens_before::{Clock, Clocks, Line};
use relive_rt::state::control;
use relive_sys::sync::lock::{Guard, Lock};
use relive_trace::control::flag;
use relive_trace::races::word;

/// Whether segments are counted. Shortcuts that merge or skip segments must then be off.
pub(super) fn are_wanted() -> bool {
    control::has_flag(flag::SEGMENTS)
}

/// The segment statistics of this process, if enabled.
pub(super) struct SegmentStats {
    counter: Option<Lock<Counter>>,
    /// Held while a thread handles a detector event.
    event_lock: Lock<()>,
}

#[derive(Default)]
pub(super) struct Counter {
    recorder: SegmentCounter,
    /// The bytes read and written, per line, in each thread's current segment.
    open: BTreeMap<u32, BTreeMap<u64, (u64, u64)>>,
}

impl SegmentStats {
    pub(super) fn new(wanted: bool) -> Self {
        Self { counter: wanted.then(|| Lock::new(Counter::default())), event_lock: Lock::new(()) }
    }

    /// If counting is enabled, keeps other threads from handling events until the guard is dropped, so all ended
    /// segments are counted.
    #[inline]
    pub(super) fn lock_events(&self) -> Option<Guard<'_, ()>> {
        self.counter.as_ref().map(|_| self.event_lock.lock())
    }

    /// Adds lines to the segment with `clock`.
    #[inline]
    pub(super) fn touched(&self, clock: &Clock, lines: &[Line]) {
        let Some(counter) = &self.counter else { return };
        let mut counter = counter.lock();
        let open = counter.open.entry(clock.epoch().thread()).or_default();
        for line in lines {
            let (read, written) = open.entry(line.number).or_default();
            *read |= line.read;
            *written |= line.written;
        }
    }

    /// Counts a segment that has ended or is about to. `clock` is called only if counting is enabled.
    #[inline]
    pub(super) fn ends(&self, clock: impl FnOnce() -> Clock) {
        let Some(counter) = &self.counter else { return };
        let (clock, mut counter) = (clock(), counter.lock());
        let touched = counter.open.remove(&clock.epoch().thread()).unwrap_or_default();
        let line = |(number, (read, written))| Line { number, read, written };
        let lines: Vec<Line> = touched.into_iter().map(line).collect();
        counter.recorder.end(&clock, &lines);
    }

    /// Reads the clocks of all threads. Every ended segment must have been counted.
    pub(super) fn snoop(&self, clocks: &Clocks) {
        if let Some(counter) = &self.counter {
            counter.lock().recorder.snoop(clocks);
        }
    }

    /// Writes the figures for the launcher, at the end of the process.
    pub(super) fn write_results(&self, result_file: &ResultFile) {
        let Some(counter) = &self.counter else { return };
        let counter = counter.lock();
        for (way, figures) in [(word::EXACT, counter.recorder.exact()), (word::SNOOPED, counter.recorder.figures())] {
            let Figures { created, stored_max, bytes_max, compared } = figures;
            result_file.append(&[way, created, stored_max]);
            result_file.append(&[way + word::MORE, bytes_max, compared]);
        }
    }

    /// Runs `run` while holding the counter's lock.
    pub(super) fn around(&self, run: &mut dyn FnMut()) {
        let _counter = self.counter.as_ref().map(Lock::lock);
        run();
    }

    /// Resets the counter in a fork child.
    pub(super) fn fork(&self) {
        if let Some(counter) = &self.counter {
            *counter.lock() = Counter::default();
        }
    }
}
