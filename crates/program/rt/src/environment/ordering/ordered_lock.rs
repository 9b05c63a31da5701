//! Runtime locks that threads take in the recorded order, and events on objects that have no such lock.
//!
//! Each use of an [`Ordered`] value is an event. The event is taken with the lock held and before the effect, because
//! the effect may have events of its own, for example when it maps memory. The program's signal handlers do not run
//! meanwhile, since they could take the same lock.

use crate::gate::{imposed, record, replay};
use crate::lifecycle;
use crate::state::control::{self, Mode};
use crate::state::object_clock::{Internal, ObjectClock, SyncDirection, internal};
use crate::state::thread;
use core::sync::atomic::Ordering;
use relive_order::Kind;
use relive_sys::sync::lock::{Guard, Lock};

/// A value that threads use in the recorded order.
#[derive(Debug)]
pub(crate) struct Ordered<T> {
    lock: Lock<T>,
    object: Internal,
}

impl<T> Ordered<T> {
    pub(crate) const fn new(object: Internal, value: T) -> Self {
        Self { lock: Lock::new(value), object }
    }

    /// Takes the lock, as an event.
    pub(crate) fn enter(&self) -> Guard<'_, T> {
        let cell = internal(self.object);
        match ordering_mode() {
            Mode::Off => self.lock.lock(),
            Mode::Record => {
                let guard = self.lock.lock();
                record::shared_no_signals(&cell.clock, Kind::LibcCall);
                guard
            }
            Mode::Replay => {
                replay::enter_independent(Kind::LibcCall, 0);
                let guard = replay::after_last_holder(|| self.lock.lock());
                replay::leave(Kind::LibcCall, &[cell], false);
                guard
            }
        }
    }

    /// Runs `operation` as the effect of an event.
    pub(crate) fn with<R>(&self, operation: impl FnOnce(&mut T) -> R) -> R {
        let mut guard = self.enter();
        let result = operation(&mut guard);
        self.raise();
        result
    }

    /// Advances the object's clock past the events of the effect. Otherwise the next user could be ordered before them,
    /// and replay could deadlock.
    pub(crate) fn raise(&self) {
        if control::mode() == Mode::Record {
            record::raise(&internal(self.object).clock);
        }
    }

    /// Takes the lock without an event, for a caller that is the only thread or records the event itself.
    pub(crate) fn lock_unordered(&self) -> Guard<'_, T> {
        self.lock.lock()
    }

    /// Releases the lock in a fork child.
    ///
    /// # Safety
    /// Call only in a fork child while it has one thread.
    pub(crate) unsafe fn reset_after_fork(&self) {
        // SAFETY: guaranteed by the caller.
        unsafe { self.lock.reset_after_fork() };
    }
}

/// Takes two locks as one event on both objects. With two events, another thread's event could come in between.
pub(crate) fn hold_both<A, B>(
    first: &'static Ordered<A>,
    second: &'static Ordered<B>,
) -> (Guard<'static, A>, Guard<'static, B>) {
    let cells = [internal(first.object), internal(second.object)];
    match ordering_mode() {
        Mode::Off => (first.lock.lock(), second.lock.lock()),
        Mode::Record => {
            let held = (first.lock.lock(), second.lock.lock());
            record::shared_joining_no_signals(&cells[0].clock, cells[1].clock.load(Ordering::Acquire), Kind::LibcCall);
            record::raise(&cells[1].clock);
            held
        }
        Mode::Replay => {
            replay::enter_independent(Kind::LibcCall, 0);
            let held = replay::after_last_holder(|| (first.lock.lock(), second.lock.lock()));
            replay::leave(Kind::LibcCall, &cells, false);
            held
        }
    }
}

/// An event on `cell` that only orders threads, and has no effect in the runtime.
pub(crate) fn event(cell: &ObjectClock, direction: SyncDirection, pc: usize) {
    event_of(Kind::LibcCall, &[cell], Some(direction), pc);
}

/// A release event: everything that the calling thread has done happens before a later [`acquire`] of `cell`. Works
/// whether or not the environment is recorded.
pub fn release(cell: &ObjectClock) {
    imposed::announce();
    event(cell, SyncDirection::Release, 0);
}

/// An acquire event, the counterpart of [`release`].
pub fn acquire(cell: &ObjectClock) {
    imposed::announce();
    event(cell, SyncDirection::Acquire, 0);
}

/// Like [`event`], on several objects. The recording uses only the first object's clock; the others are ordered by the
/// clocks that threads join. `direction` is the direction of the edge.
#[inline(never)]
pub(crate) fn event_of(kind: Kind, cells: &[&ObjectClock], direction: Option<SyncDirection>, pc: usize) {
    match control::mode() {
        Mode::Off => {}
        Mode::Record => record::shared(&cells[0].clock, kind),
        Mode::Replay => {
            if matches!(direction, Some(SyncDirection::Release | SyncDirection::ReleaseTo(_) | SyncDirection::Outward))
            {
                replay::enter_independent(kind, pc);
            } else {
                replay::enter(kind, pc);
            }
            // Set the direction only now: signal handlers may have had their own events up to here.
            thread::current().sync_direction.set(direction);
            replay::leave(kind, cells, false);
            thread::current().sync_direction.set(None);
        }
    }
}

/// The calling thread's mode, or [`Mode::Off`] if it has always been the only thread and so needs no ordering.
pub(crate) fn ordering_mode() -> Mode {
    let Some(thread) = thread::current_if_known() else { return Mode::Off };
    lifecycle::init_fork_child(thread);
    if thread.was_always_single_threaded() { Mode::Off } else { control::mode() }
}
