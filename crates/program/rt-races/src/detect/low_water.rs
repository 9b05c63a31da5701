//! Decides when to raise the history's low-water mark. The findings do not depend on this.
//!
//! If it is raised too rarely, lines keep entries that can no longer race. If it is raised too often, threads contend
//! for it. The interval is measured in events and lines, not in segments, which may span one lock or a hundred
//! (`redundant_unlocks.rs`).

use super::Detector;
use core::cell::Cell;
use core::sync::atomic::Ordering;
use relive_rt::state::thread;
use relive_rt::state::thread::Local;

/// The mark is considered after each round of this many events of a thread, or this many lines of long segments.
const ROUND_EVENTS: u64 = 128;

/// The round in which each thread last passed a segment to the detector.
static ROUND: Local<Cell<u64>> = Local::new(|_| Cell::new(0));
const ROUND_LINES: u64 = 2048;
/// A segment with this many lines counts as long.
const LONG_SEGMENT_LINES: u64 = 128;
/// The number of pairs of threads whose cost is negligible compared with one round.
const CHEAP_THREAD_PAIRS: u64 = 64;

impl Detector {
    /// Runs `check`, which submits `lines` lines, and occasionally raises the low-water mark. For a long segment the
    /// mark is raised first, so that the new entries can replace the obsolete ones.
    #[inline(always)]
    pub(super) fn with_low_water(&self, me: u32, lines: u64, check: impl FnOnce()) {
        let thread = thread::current();
        let round = thread.replay.events() / ROUND_EVENTS;
        let new = (ROUND.of(thread).replace(round) != round).then_some(round);
        if lines >= LONG_SEGMENT_LINES {
            self.raise_low_water(me, new, lines);
        }
        check();
        if new.is_some() && lines < LONG_SEGMENT_LINES {
            self.raise_low_water(me, new, lines);
        }
    }

    #[cold]
    fn raise_low_water(&self, me: u32, new_round: Option<u64>, lines: u64) {
        let Some((history, _)) = &self.history else { return };
        if new_round.is_none() && self.lines.fetch_add(lines, Ordering::Relaxed) < ROUND_LINES {
            return;
        }
        let running = self.clocks.running_count() as u64;
        // The cost is quadratic in the number of threads.
        let square = running * running;
        let is_due = new_round.is_some_and(|round| round.is_multiple_of(square / CHEAP_THREAD_PAIRS + 1));
        if is_due || self.lines.load(Ordering::Relaxed) >= square {
            self.lines.store(0, Ordering::Relaxed);
            self.clocks.publish(me);
            let low_water = self.clocks.low_water();
            // Test this last: a task that is created later starts after the mark.
            if !self.openmp.has_tasks() {
                history.raise_low_water(&low_water);
            }
        }
    }
}
