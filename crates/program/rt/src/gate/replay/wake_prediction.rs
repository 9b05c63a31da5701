//! Predicts for how long a thread will be the only one running, from what the other threads wait for.
//!
//! The race detector uses the prediction and verifies it (`crates/program/rt-races/src/quiescent.rs`). Turns never depend
//! on it. All functions here are called inside an event.

use super::{Policy, Replay};
use crate::state::control;
use core::sync::atomic::Ordering;
use relive_trace::record::Record;

/// The derived waits of a condition wake-up, as (thread, event count): one on the mutex, one on the condition variable.
pub struct WakeDeps([Option<(u32, u64)>; 2]);

impl Replay {
    /// The position of the current event: its number from 1 under the derived order, and otherwise its timestamp.
    pub fn now(&self) -> u64 {
        if self.policy.get() == Policy::Derived { self.events.get() + 1 } else { self.next_time.get() }
    }

    /// The derived waits of the event after the current one.
    pub fn next_wake_deps(&self) -> WakeDeps {
        let ahead = self.derived.clone();
        WakeDeps(core::array::from_fn(|_| {
            let Some(Record::Wait { thread, events }) = ahead.at(self.events.get() + 1) else { return None };
            ahead.advance();
            Some((thread, events))
        }))
    }

    /// The position, as in [`Replay::now`], of the event of this thread, `me`, before which none of the `others` can
    /// proceed. Returns `None` if that is the next event or an earlier one.
    pub fn sole_runner_until<'a>(&self, me: u32, others: impl Iterator<Item = &'a WakeDeps>) -> Option<u64> {
        let until = if self.policy.get() == Policy::Derived {
            first_awaited(me, others)
        } else {
            self.safe.get().saturating_sub(1)
        };
        (until > self.now() + 1).then_some(until)
    }
}

/// The first event of `me` that unblocks one of the `others`, or 0 if one of them can already proceed.
fn first_awaited<'a>(me: u32, others: impl Iterator<Item = &'a WakeDeps>) -> u64 {
    let holds_until = |&(thread, events): &(u32, u64)| {
        if thread == me {
            events
        } else if control::turns()[thread as usize].events.load(Ordering::Acquire) < events {
            // That thread has to run first.
            u64::MAX
        } else {
            0
        }
    };
    others.map(|WakeDeps(waits)| waits.iter().flatten().map(holds_until).max().unwrap_or(0)).min().unwrap_or(u64::MAX)
}
