//! The replay fast path: a record-free event on a mutex with an embedded clock, or on glibc's arenas.
//!
//! In a program with many events, nearly all take this path. It makes almost no function calls, because each return is
//! a table look-up under translation.

use super::enter::EarlyEntry;
use super::{Policy, Replay, leave_slow, replaying_thread, turn};
use crate::gate::operation::{are_accesses_wanted, report_mutex};
use crate::scheduler;
use crate::scheduler::holds;
use crate::state::control::{self, Mode};
use crate::state::object_clock::{ObjectClock, pack_event};
use crate::state::thread::{self, Thread};
use core::sync::atomic::Ordering;
use relive_order::Kind;

/// Replays a whole lock, or an unlock by the owner, if it needs no wait. `effect` performs the operation and gets the
/// thread's ID in libc.
///
/// Returns `false`, with nothing done, if the event must wait, if this is not a replay, or if `effect` returns `false`.
#[inline(always)]
pub fn try_fast_path(kind: Kind, pc: usize, object: &ObjectClock, effect: impl FnOnce(u32) -> bool) -> bool {
    let Some(thread) = thread::current_if_known() else { return false };
    let r = &thread.replay;
    let early = if kind == Kind::Lock { EarlyEntry::Next(object) } else { EarlyEntry::Owned };
    let is_wait_free = r.is_wait_free();
    let goes = control::process_mode() == Mode::Replay
        && thread.forking.get().is_none()
        && (is_wait_free || r.has_turn_without_waiting(kind, early))
        && effect(thread.libc_tid.get());
    if goes {
        r.publish_location(kind, pc);
        r.mark_locked(kind, object);
        report_mutex(kind, object);
        // The tests above still hold, because the detector moves no cursor.
        let thread = thread::current();
        if is_wait_free { thread.replay.step_wait_free(kind) } else { thread.step(kind, object) }
    }
    goes
}

/// Replays a whole event on `objects` that the runtime's locks guard, if it needs no wait. `try_lock` takes those locks,
/// which the caller then holds.
///
/// Returns `false`, with nothing done, if the event must wait or be reported, or if `try_lock` returns `false`.
#[inline(always)]
pub(crate) fn try_locked_event<'a>(
    kind: Kind,
    pc: usize,
    objects: impl Iterator<Item = &'a ObjectClock> + Clone,
    try_lock: impl FnOnce() -> bool,
) -> bool {
    let thread = thread::current();
    let r = &thread.replay;
    let early = || {
        let mut objects = objects.clone();
        match (objects.next(), objects.next()) {
            (Some(only), None) => r.tracked(only),
            _ => EarlyEntry::Independent,
        }
    };
    let is_wait_free = r.is_wait_free();
    let goes = thread.forking.get().is_none()
        && !are_accesses_wanted()
        && (is_wait_free || r.has_turn_without_waiting(kind, early()))
        && try_lock();
    if !goes {
        return false;
    }
    if r.is_serial.get() {
        scheduler::before_record_free_event(thread, kind);
    }
    r.publish_location(kind, pc);
    if is_wait_free {
        r.step_wait_free(kind);
        return true;
    }
    let time = r.next_time.get();
    for object in objects {
        turn::overtaking::check(kind, &[object], time);
        thread.update(object, time.max(object.clock.load(Ordering::Relaxed)));
    }
    thread.complete_record_free(kind);
    true
}

/// Like [`leave`](super::leave), for an event on a mutex.
#[inline(always)]
pub fn leave_mutex(kind: Kind, object: &ObjectClock, exact: bool) {
    if exact {
        replaying_thread().replay.mark_locked(kind, object);
        report_mutex(kind, object);
        replaying_thread().leave_mutex(kind, object);
    } else {
        super::leave(kind, &[object], false);
    }
}

impl Thread {
    /// Completes a mutex event, and falls back on [`leave_slow`] if no fast path applies.
    #[inline(always)]
    fn leave_mutex(&self, kind: Kind, object: &ObjectClock) {
        let r = &self.replay;
        if r.try_leave_wait_free(kind) {
            return;
        }
        if !(r.is_record_free_by_time() && r.is_clear_of_own_timed_waits()) {
            return leave_slow(kind, &[object], true);
        }
        self.step(kind, object);
    }

    /// Completes a record-free event in timestamp order that has no timed wait next to it.
    #[inline(always)]
    fn step(&self, kind: Kind, object: &ObjectClock) {
        let time = self.replay.next_time.get();
        self.check_clock(kind, object, time);
        self.update(object, time);
        self.complete_record_free(kind);
    }

    /// Makes the next event the last one of `object`, at which no other thread has the turn, and sets its clock.
    #[inline(always)]
    fn update(&self, object: &ObjectClock, clock: u64) {
        if self.replay.policy.get() == Policy::Deriving {
            self.derive_wait(object.last_accessor());
            object.set_last_accessor(pack_event(self.index.get(), self.replay.events.get() + 1));
        }
        object.clock.store(clock, Ordering::Release);
    }

    /// The end of [`Self::step`], after the objects have been updated.
    #[inline(always)]
    fn complete_record_free(&self, kind: Kind) {
        let r = &self.replay;
        let (time, events, is_deriving) = (r.next_time.get(), r.events.get() + 1, r.policy.get() == Policy::Deriving);
        r.hash.set(r.hash.get().then(kind));
        holds::note_event(self, kind);
        r.clock.set(time);
        r.next_time.set(time + 1);
        r.joined.set(false);
        r.events.set(events);
        if r.order.position().is_some_and(|at| at <= events) {
            r.pass_order();
            if r.order.malformed() {
                r.look_ahead();
            }
        }
        if is_deriving {
            self.note_derived_progress();
        }
        turn::publish(self.replay.slot(), self.replay.next_time.get(), events, false);
    }
}

impl Replay {
    /// See [`ObjectClock::mark_used`].
    #[inline(always)]
    fn mark_locked(&self, kind: Kind, object: &ObjectClock) {
        if kind == Kind::Lock {
            object.mark_used(self.policy.get() != Policy::Derived);
        }
    }

    /// Completes the event if it is wait-free under the derived order, and returns whether it was.
    #[inline(always)]
    pub(crate) fn try_leave_wait_free(&self, kind: Kind) -> bool {
        let is_wait_free = self.is_wait_free();
        if is_wait_free {
            self.step_wait_free(kind);
        }
        is_wait_free
    }

    #[inline(always)]
    fn step_wait_free(&self, kind: Kind) {
        self.hash.set(self.hash.get().then(kind));
        self.events.set(self.events.get() + 1);
        turn::publish_events(self.slot(), self.events.get(), kind == Kind::Lock);
    }
}
