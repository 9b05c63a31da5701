//! Waits for a turn in a process that follows holds.
//!
//! A race can lead from a high clock to a low one. So an event may overtake the earlier ones of stalled threads, unless the
//! trace shows that it needs them. If it did need one, the clock of their common object shows that later.

use super::driven::{is_local, wait_unless};
use super::{EarlyWake, announce_wait, earlier};
use crate::gate::divergence;
use crate::gate::replay::{Replay, replaying_thread};
use crate::scheduler::{self, holds::stalls};
use crate::state::object_clock::ObjectClock;
use core::sync::atomic::{AtomicU64, Ordering::Relaxed};
use relive_order::Kind;
use relive_trace::control::{TurnSlot, cause, turn as state};
use relive_trace::record::Record;

/// The greatest timestamp of an event that has overtaken another.
static OVERTAKEN_BELOW: AtomicU64 = AtomicU64::new(0);

/// Waits until no thread of this process has an event before `time` left, or until the caller's event may run all the same.
/// Returns whether it overtakes.
pub(super) fn wait(own: &TurnSlot, index: u32, time: u64, early: EarlyWake<'_>) -> bool {
    let thread = replaying_thread();
    stalls::review(thread);
    let awaited = || earlier(index, time).filter(|&(other, slot)| is_local(other) && !early.passes(slot));
    while let Some((other, slot)) =
        awaited().min_by_key(|&(other, slot)| (stalls::is_stalled(other), slot.awaited.next.load(Relaxed)))
        && !early.is_next()
    {
        if !stalls::is_stalled(other) {
            wait_unless(own, other, &slot.awaited.next, time, early, stalls::is_stalled);
        } else if may_overtake(&thread.replay, early) {
            OVERTAKEN_BELOW.fetch_max(thread.replay.timestamp(), Relaxed);
            return true;
        } else {
            stalls::mark(index);
            announce_wait(own, other, &slot.awaited.next, time);
            if !scheduler::yield_to(relive_trace::layout::NONE) {
                wait_unless(own, other, &slot.awaited.next, time, early, |_| false);
            }
            own.state.store(state::RUNNING, Relaxed);
        }
    }
    false
}

/// Whether the thread's next event may have all that it depends on.
fn may_overtake(replay: &Replay, early: EarlyWake<'_>) -> bool {
    match replay.order.at(replay.events()) {
        // The clock of the event's object tells exactly.
        Some(_) if early.object_turn.is_some() && !replay.joined.get() => false,
        Some(Record::ClockJump { .. }) => stalls::latest_time() + 1 >= replay.timestamp(),
        _ => true,
    }
}

/// Reports a divergence if a later event on one of the `objects` has overtaken the calling thread's event at `time`.
#[inline]
pub(in crate::gate::replay) fn check(kind: Kind, objects: &[&ObjectClock], time: u64) {
    if time < OVERTAKEN_BELOW.load(Relaxed) && objects.iter().any(|object| object.clock.load(Relaxed) > time) {
        let thread = replaying_thread();
        divergence::diverge_plain(cause::BUSY, thread.index.get(), Some(kind), thread.replay.events(), 0);
    }
}
