//! The replay's fast path for an ordered instruction. It has two halves, because the instruction runs between them.
//!
//! Neither makes a call, so that its hook saves few registers. Waking a sleeper is the one exception.

use super::enter::EarlyEntry;
use super::{Policy, replaying_thread, turn};
use crate::gate::operation::are_accesses_wanted;
use crate::scheduler;
use crate::state::control;
use crate::state::object_clock::{ObjectClock, pack_event, unpack_event};
use crate::state::thread::Thread;
use crate::stream::writer;
use core::sync::atomic::Ordering::{Acquire, Release};
use relive_order::Kind;
use relive_trace::record::{EVENTS_BEFORE, Record};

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

/// Whether [`leave_quickly`] may complete the event: it has no record in the trace, and needs none in the derived order.
#[inline(always)]
pub(crate) fn may_leave_quickly(thread: &Thread, object: &ObjectClock) -> bool {
    let r = &thread.replay;
    let is_implied = |(other, events)| other == thread.index.get() || r.has_derived_wait(other, events);
    r.is_record_free_by_time()
        && r.is_clear_of_own_timed_waits()
        && r.order.position().is_none_or(|at| at > r.events.get() + 1)
        && !scheduler::holds::are_followed()
        && (r.policy.get() != Policy::Deriving || unpack_event(object.last_accessor()).is_none_or(is_implied))
}

/// Completes the event, and makes it the last one on `object` if it has that to itself.
#[inline(always)]
pub(crate) fn leave_quickly(thread: &Thread, object: Option<&ObjectClock>) {
    let r = &thread.replay;
    let time = r.next_time.get();
    let events = r.events.get() + 1;
    let is_deriving = r.policy.get() == Policy::Deriving;
    if let Some(object) = object {
        if is_deriving {
            object.set_last_accessor(pack_event(thread.index.get(), events));
        }
        object.clock.store(time, Release);
    }
    r.hash.set(r.hash.get().then(Kind::Atomic));
    r.clock.set(time);
    r.next_time.set(time + 1);
    r.joined.set(false);
    r.events.set(events);
    if is_deriving {
        thread.note_derived_progress();
    }
    turn::publish(r.slot(), time + 1, events, false);
}

/// Stores in the derived order that the present event follows the earlier events of some threads. `threads` has a
/// bit for their indexes modulo 64. Their counts of events are of no use, because they may have run ahead.
pub(crate) fn derive_waits_for(threads: u64) {
    let thread = replaying_thread();
    if thread.replay.policy.get() != Policy::Deriving {
        return;
    }
    let created = control::control_block().created_below.load(Acquire);
    let first_ones = (0..u64::BITS).filter(|first| threads >> first & 1 != 0);
    for other in first_ones.flat_map(|first| (first..created).step_by(u64::BITS as usize)) {
        if other != thread.index.get() && control::plan().thread(other).process == control::process() {
            writer::append(
                thread,
                Record::Wait { thread: other, events: EVENTS_BEFORE | thread.replay.next_time.get() },
            );
        }
    }
}
