//! Lets a thread creation proceed when its turn does not come.
//!
//! A creation touches no object, so the events with smaller timestamps cannot tell whether it ran early. It still waits
//! for a while, because that keeps unordered behaviour, such as racing accesses, closest to the recording. But another
//! thread may be spinning on an unrecorded variable until the new thread exists, and then its event never comes. This
//! happens when threads meet at a hand-written barrier before they start work.

use super::{Replay, turn};
use crate::gate::operation::are_accesses_wanted;
use crate::scheduler;
use crate::state::control;
use core::sync::atomic::{AtomicU32, Ordering};
use relive_order::Kind;
use relive_sys::linux::syscall;
use relive_trace::control::timeout::Timeout;
use relive_trace::control::{TurnSlot, turn as state};
use relive_trace::record::Record;

impl Replay {
    /// Whether the next event is a creation whose wait for its turn has timed out. After one timeout the thread's later
    /// creations do not wait. A creation with a clock jump, from reusing a stack, always waits for its turn.
    #[inline]
    pub(super) fn goes_before_its_turn(&self, kind: Kind, index: u32) -> bool {
        kind == Kind::Create && !scheduler::holds::is_on() && self.goes_before(index)
    }

    #[inline(never)]
    fn goes_before(&self, index: u32) -> bool {
        if matches!(self.order.at(self.events.get()), Some(Record::ClockJump { .. })) {
            return false;
        }
        let comes_soon = || turn_comes_soon(self.slot(), index, self.next_time.get());
        self.create_timed_out.set(self.create_timed_out.get() || !comes_soon());
        self.create_timed_out.get()
    }
}

/// Waits for the turn of thread `index` at `time`, for about 200 ms on an idle machine. Returns whether the turn came.
fn turn_comes_soon(own: &TurnSlot, index: u32, time: u64) -> bool {
    const YIELDS: u32 = 1000;
    /// The sleeps of 1 ms after the yields. Then the thread creation that waits here runs early, and the thread's later
    /// creations do not wait. The expiry is counted.
    const TIMEOUT_MS: u32 = 180;
    // Under the scheduler a yield costs as much as a sleep: both give each other thread a whole slice.
    let yields = if scheduler::is_driven() { 0 } else { YIELDS };
    let has_diverged = |(_, slot): (u32, &TurnSlot)| slot.state.load(Ordering::Acquire) == state::DIVERGED;
    let never = AtomicU32::new(0);
    for round in 0..yields + TIMEOUT_MS {
        if turn::has_come(index, time) {
            return true;
        }
        if turn::earlier(index, time).any(has_diverged) && are_accesses_wanted() {
            return false;
        }
        own.awaited.limited_polls.fetch_add(1, Ordering::Relaxed);
        if round < yields {
            syscall::sched_yield();
        } else {
            syscall::futex_wait(&never, 0, Some(1));
        }
    }
    control::expired(Timeout::Creation);
    false
}
