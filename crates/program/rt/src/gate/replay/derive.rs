//! Checks object clocks against the recording, and derives the order that later replays follow.
//!
//! Both happen only in a replay by timestamps. The derived order stores, for each event, the event of another thread
//! that preceded it on its object.

use super::{KNOWN, Policy, Replay};
use crate::gate::divergence::{self, DivergenceInfo};
use crate::state::object_clock::{ObjectClock, pack_event, unpack_event};
use crate::state::thread::Thread;
use crate::state::{control, replay_options};
use crate::stream::writer;
use core::sync::atomic::Ordering;
use relive_order::Kind;
use relive_trace::control::{cause, flag};
use relive_trace::record::{EVENTS_BEFORE, Record, TIMED_WAITS};

impl Thread {
    /// A cheap check that the event is on the right object. The object's clock must explain the recorded jump, and for
    /// a lock it must match the recorded dependency gap. Reports a divergence otherwise.
    #[inline(always)]
    pub(super) fn check_clock(&self, kind: Kind, object_clock: &ObjectClock, time: u64) {
        let object = object_clock.clock.load(Ordering::Acquire);
        let jumped = time > self.replay.clock.get() + 1;
        let slept = || self.replay.order.skipped_waits_at(self.replay.events.get()) > 0;
        let may_have_switched = || control::has_flag(flag::WITHOUT_SCHEDULES);
        let may_have_joined = || {
            self.replay.joined.get()
                || may_have_switched()
                || self.finished.get()
                || slept()
                || replay_options::prints_may_be_added()
        };
        // Only a deriving replay tracks the last event of each object.
        let last = unpack_event(object_clock.last_accessor()).filter(|_| self.replay.policy.get() == Policy::Deriving);
        let follows_other = last.is_some_and(|(thread, _)| thread != self.index.get());
        let may_be_implied =
            || object < self.replay.deps_until.get() && self.replay.order.at(self.replay.events.get()).is_none();
        let gap = if follows_other && !may_be_implied() { self.replay.gap(kind) } else { 0 };
        let wrong = object.saturating_add(gap) >= time || (jumped && object + 1 != time && !may_have_joined());
        if wrong {
            divergence::diverge(DivergenceInfo {
                cause: cause::CLOCK,
                thread: self.index.get(),
                did: Some(kind),
                event: self.replay.events.get(),
                expected: time,
                found: object,
                pc: self.replay.slot().pc.load(Ordering::Relaxed) as usize,
                object: core::ptr::from_ref(object_clock).addr(),
            });
        }
    }

    /// Stores up to which event this thread's order has been derived.
    #[inline(always)]
    pub(super) fn note_derived_progress(&self) {
        if !self.header.get().is_null() {
            // SAFETY: this is the thread's own chunk in the file of the derived order.
            unsafe {
                (*self.header.get()).events = self.replay.events();
                (*self.header.get()).clock = self.replay.clock.get();
            }
        }
    }

    /// Stores that this event waits until thread `other` has completed `left` timed waits.
    pub(super) fn derive_timed_wait(&self, other: u32, left: u64) {
        let known = &self.replay.known_timed_waits[other as usize % KNOWN];
        if known.replace((other, left)) != (other, left) {
            writer::append(self, Record::Wait { thread: other, events: TIMED_WAITS | left });
        }
    }

    /// Makes this event, at `time`, the last one of `object`, and stores its wait for the one before.
    ///
    /// In an eager replay a later event may have used the clock first, if the recording has shown that it does not need this
    /// one. That event stays the last, and this one waits for the earlier events of its thread.
    pub(super) fn derive_turn_at(&self, object: &ObjectClock, time: u64) {
        let before = object.swap_last_accessor(pack_event(self.index.get(), self.replay.events.get() + 1));
        match unpack_event(before).filter(|&(other, _)| self.replay.is_eager.get() && other != self.index.get()) {
            Some((other, events)) if is_later(other, events, object, time) => {
                object.set_last_accessor(before);
                writer::append(self, Record::Wait { thread: other, events: EVENTS_BEFORE | time });
            }
            _ => self.derive_wait(before),
        }
    }

    /// Stores that this event waits for `before`, the object's last event, unless an earlier wait implies that.
    #[inline(always)]
    pub(super) fn derive_wait(&self, before: u64) {
        let Some((other, events)) = unpack_event(before) else { return };
        if other == self.index.get() {
            return;
        }
        if self.replay.has_derived_wait(other, events) {
            return;
        }
        self.replay.known[other as usize % KNOWN].set((other, events));
        writer::append(self, Record::Wait { thread: other, events });
    }
}

/// Whether the event with which thread `other` completes `events`, and which has used `object`, comes after `time`.
fn is_later(other: u32, events: u64, object: &ObjectClock, time: u64) -> bool {
    let slot = &control::turns()[other as usize];
    // The thread sets the object's clock, then its count, and then its next timestamp.
    let next = slot.awaited.next.load(Ordering::Acquire);
    let is_in_progress = slot.awaited.published_events.load(Ordering::Acquire) < events;
    is_in_progress && next > time || object.clock.load(Ordering::Acquire) > time
}

impl Replay {
    /// Whether a stored wait is known to imply that thread `other` has completed `events` events.
    #[inline(always)]
    fn has_derived_wait(&self, other: u32, events: u64) -> bool {
        let (known_thread, known_events) = self.known[other as usize % KNOWN].get();
        known_thread == other && known_events >= events
    }
}
