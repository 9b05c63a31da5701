//! Look-ahead: how many events a thread can run without consulting its stream.
//!
//! Most events have no records except ordering records. They are *record-free*, and need only their turn. Under the
//! derived order most record-free events need no wait either, and are *wait-free*. The end of a run of such events is
//! known at its start, so the gate tests each event with one comparison.
//!
//! Both ends are lower bounds, because cursors only advance. The end of the wait-free run is updated after each wait,
//! even inside a record-free run. The end of the record-free run is updated when it is reached.

use super::cursor::Cursor;
use super::{Policy, Replay};

impl Replay {
    /// Computes the ends of the next record-free and wait-free runs. Called at the end of a run.
    pub(super) fn look_ahead(&self) {
        self.record_free_until
            .set(self.values.position().unwrap_or(u64::MAX).min(self.total.get()).min(self.next_switch.get()));
        if let Some(due) = &self.stop.get() {
            self.record_free_until.set(self.record_free_until.get().min(due.event()));
        }
        if self.is_malformed() {
            self.record_free_until.set(0);
        }
        self.look_for_waits();
    }

    /// Computes the end of the next wait-free run inside the current record-free run.
    pub(super) fn look_for_waits(&self) {
        let to = [&self.derived, &self.timed_waits].map(|cursor| cursor.position().unwrap_or(u64::MAX));
        self.wait_free_until.set(if self.policy.get() == Policy::Derived {
            self.record_free_until.get().min(to[0]).min(to[1])
        } else {
            0
        });
    }

    /// Whether one of the streams could not be decoded to its end.
    pub(super) fn is_malformed(&self) -> bool {
        [&self.values, &self.order, &self.derived].into_iter().any(Cursor::malformed)
    }

    /// Whether the next event has only ordering records and no record follows it directly. So it succeeds, no signal is
    /// delivered before or after it, and no check hash is due.
    #[inline(always)]
    pub(super) fn is_record_free(&self) -> bool {
        self.events.get() + 1 < self.record_free_until.get()
    }

    /// Whether the next event is record-free and is scheduled by its timestamp.
    #[inline(always)]
    pub(super) fn is_record_free_by_time(&self) -> bool {
        self.is_record_free() && self.policy.get() != Policy::Derived
    }

    /// Whether the next event is record-free and needs no wait.
    #[inline(always)]
    pub(super) fn is_wait_free(&self) -> bool {
        self.events.get() + 1 < self.wait_free_until.get()
    }
}
