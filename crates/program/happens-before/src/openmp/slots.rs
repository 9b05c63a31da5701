//! The vector clock components of deferred tasks.
//!
//! A task needs a component that no concurrent task has, but a program may create millions of them. So a task takes a
//! *slot*, a thread number that no thread has, and continues the segments of that slot's previous task. That adds no
//! edge if the new task happens after the previous one anyway. Only if no such slot and no unused one is left does it
//! take the one that has been free for longest, and then it happens after that slot's previous task.

use crate::clock::Clock;
use crate::epoch::Epoch;
use alloc::collections::VecDeque;
use core::ops::Range;

#[derive(Debug)]
pub(super) struct Slots {
    all: Range<u32>,
    unused: Range<u32>,
    /// The last clock of each free slot, in the order in which they became free.
    free: VecDeque<Clock>,
}

impl Slots {
    pub(super) fn new(all: Range<u32>) -> Self {
        Self { unused: all.clone(), all, free: VecDeque::new() }
    }

    pub(super) fn reset(&mut self) {
        *self = Self::new(self.all.clone());
    }

    /// Returns the first clock of a task that happens after `before`, or `None` if all slots are in use.
    pub(super) fn take(&mut self, before: &Clock) -> Option<Clock> {
        let ordered = self.free.iter().rposition(|last| before.happens_after(last.epoch));
        if ordered.is_none()
            && let Some(slot) = self.unused.next()
        {
            return Some(Clock::new(Epoch::new(slot, 1), before.merged(before)));
        }
        let last = self.free.remove(ordered.unwrap_or(0))?;
        Some(Clock::new(last.epoch.next(), before.merged(&last)))
    }

    /// Frees the slot of a task whose last segment has the clock `last`.
    pub(super) fn give_back(&mut self, last: Clock) {
        self.free.push_back(last);
    }
}
