//! The replay's fast path for an ordered instruction. It has two halves, because the instruction runs between them.
//!
//! Neither makes a call, so that its hook saves few registers. Waking a sleeper is the one exception. No order
//! is derived at the atomics level, but an earlier release may have stored one.

use super::enter::{DepCoverage, EarlyEntry};
use super::{Policy, Replay, turn};
use crate::gate::operation::are_accesses_wanted;
use crate::scheduler;
use crate::state::control;
use crate::state::object_clock::ObjectClock;
use crate::state::thread::Thread;
use core::sync::atomic::Ordering::Release;
use relive_order::Kind;

/// Where the fast path in assembly finds the fields of [`Replay`] in a [`Thread`].
pub(crate) mod offsets {
    use super::{Replay, Thread};
    use core::mem::offset_of;

    const BASE: usize = offset_of!(Thread, replay);
    pub(crate) const SLOT: usize = BASE + offset_of!(Replay, slot);
    pub(crate) const EVENTS: usize = BASE + offset_of!(Replay, events);
    pub(crate) const CLOCK: usize = BASE + offset_of!(Replay, clock);
    pub(crate) const NEXT_TIME: usize = BASE + offset_of!(Replay, next_time);
    pub(crate) const HASH: usize = BASE + offset_of!(Replay, hash);
    pub(crate) const JOINED: usize = BASE + offset_of!(Replay, joined);
    pub(crate) const FAST_PATH_LIMIT: usize = BASE + offset_of!(Replay, atomic_fast_path_until);
}

/// Lets ordered instructions do without their hooks for as long as they have no record, and none follows them directly.
#[inline(always)]
pub(crate) fn open_atomic_fast_path(thread: &Thread) {
    let r = &thread.replay;
    let is_plain = r.is_eager.get()
        && r.policy.get() == Policy::Timestamps
        && r.dep_coverage.get() == DepCoverage::Complete
        && thread.forking.get().is_none()
        && control::has_asymmetric_fence()
        && !are_accesses_wanted();
    if is_plain {
        let next_record = r.record_free_until.get().min(r.order.position().unwrap_or(u64::MAX));
        let clear_until = r.events.get() + r.events_clear_of_timed_waits();
        r.atomic_fast_path_until.set(next_record.saturating_sub(1).min(clear_until));
    }
}

impl Replay {
    /// Wakes the threads that wait for an event which the fast path in assembly has completed.
    #[inline(always)]
    pub(crate) fn wake_after_fast_path(&self) {
        if self.atomic_fast_path_until.get() != 0 {
            turn::wake_waiters(self.slot());
        }
    }
}

/// Enters the event if it is record-free and has its turn. `object` is the clock that it had in the recording.
#[inline(always)]
pub(crate) fn try_enter_atomic(thread: &Thread, pc: usize, object: &ObjectClock) -> bool {
    let r = &thread.replay;
    let has_turn = thread.forking.get().is_none()
        && !are_accesses_wanted()
        && (r.is_wait_free() || r.has_turn_without_waiting(Kind::Atomic, EarlyEntry::Next(object)));
    if has_turn {
        r.publish_location(Kind::Atomic, pc);
    }
    has_turn
}

/// Whether [`leave_quickly`] may complete the event: it has no record in the trace.
#[inline(always)]
pub(crate) fn may_leave_quickly(thread: &Thread) -> bool {
    let r = &thread.replay;
    r.is_record_free_by_time()
        && r.is_clear_of_own_timed_waits()
        && r.order.position().is_none_or(|at| at > r.events.get() + 1)
        && !scheduler::holds::are_followed()
}

/// Completes the event, and makes it the last one on `object` if it has that to itself.
#[inline(always)]
pub(crate) fn leave_quickly(thread: &Thread, object: Option<&ObjectClock>) {
    let r = &thread.replay;
    let time = r.next_time.get();
    let events = r.events.get() + 1;
    if let Some(object) = object {
        object.clock.store(time, Release);
    }
    r.hash.set(r.hash.get().then(Kind::Atomic));
    r.clock.set(time);
    r.next_time.set(time + 1);
    r.joined.set(false);
    r.events.set(events);
    turn::publish(r.slot(), time + 1, events, false);
}
