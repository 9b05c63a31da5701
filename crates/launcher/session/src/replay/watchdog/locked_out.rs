//! Finds a race analysis in which no thread can ever wake, however long its recording took.
//!
//! A thread that has diverged unnoticed may take one of libc's locks, such as that of a stream, and then wait for its
//! turn. The thread whose turn it is sleeps on that lock. The time that user code gets under the detector is fifty times
//! that of the recording, and each pass would sit idle for all of it.

use super::{Kernel, Stuck, WAKING_MAX, Watchdog};
use relive_trace::control::{TurnSlot, turn};
use std::sync::atomic::Ordering::{Acquire, Relaxed};
use std::time::Instant;

impl Watchdog {
    /// Says whether the replay serves a race analysis. Its inputs then come from the trace, so nothing outside wakes it.
    #[must_use]
    pub fn analysed(self, is_analysed: bool) -> Self {
        Self { is_analysed, ..self }
    }

    /// Returns a stuck thread if all that do not wait for their turn sleep until another one wakes them.
    pub(super) fn locked_out(&self, slots: &[TurnSlot], kernel: &impl Kernel, now: Instant) -> Option<Stuck> {
        if !self.is_analysed {
            return None;
        }
        let mut stuck = None;
        for (thread, (slot, running)) in (0..).zip(slots.iter().zip(&self.running)) {
            if !matches!(slot.state.load(Acquire), turn::RUNNING | turn::TIMED_WAIT) || !super::lives(slot, kernel) {
                continue;
            }
            let has_rested = now - running.as_ref()?.rest?.since >= WAKING_MAX;
            if !has_rested || !kernel.awaits_sleeping_threads(slot.pid.load(Relaxed), slot.tid.load(Relaxed)) {
                return None;
            }
            stuck = stuck.or(Some(Stuck::Sleeps { thread }));
        }
        if self.any_can_continue(slots, kernel, now) { None } else { stuck }
    }
}
