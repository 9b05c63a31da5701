//! The replay side of the gate: makes each event wait for its turn.
//!
//! Strict timestamp order (ROLT 1994, section 4) runs an event with timestamp x once every event with a smaller
//! timestamp has run. Each thread knows the timestamp of its next event from the trace and publishes it. So the
//! condition is that every other thread's next timestamp is at least x. This never deadlocks, because everything that a
//! thread can natively wait for has a smaller timestamp than its next event. The module `creation` has an exception,
//! and the module `enter` covers events that need not wait.
//!
//! Strict order serialises more than the program needs, so such a replay also derives a weaker order. Each object
//! remembers its last event. If that was another thread's and is not already implied, the thread stores a wait for it.
//! Later replays wait only for these events. Most events then have no record at all: no wait, no result, no check hash.
//! The length of such a wait-free run is known at its start, and each event in it costs a comparison, a hash step and
//! one store that other threads can see (the module `lookahead`).
//!
//! Locks do not block in a replay, because the turn implies that the lock is free. Results that the order does not
//! determine are read from the stream.

mod atomic;
mod checks;
mod creation;
pub mod cursor;
mod derive;
mod end;
pub mod enter;
mod fast_path;
mod lookahead;
mod results;
mod saving;
mod stops;
pub mod syscalls;
pub(crate) mod timed_waits;
pub mod turn;
pub mod wake_prediction;

use super::call_sites::Sites;
use super::signals::replay;
use crate::gate::operation::{are_accesses_wanted, report_event};
pub use crate::gate::signals::replay::{
    deliver_async, deliver_before_event, deliver_before_operation, deliver_due, is_due,
};
use crate::state::cell::OnlyCells;
use crate::state::control;
use crate::state::object_clock::ObjectClock;
use crate::state::thread::{self, Thread};
use crate::upcalls;
pub(crate) use atomic::{leave_quickly, may_leave_quickly, offsets, open_atomic_fast_path, try_enter_atomic};
use core::cell::Cell;
use core::sync::atomic::Ordering;
use cursor::Cursor;
pub use end::{busy, failed, is_cut_off_here, park_caller};
pub(crate) use end::{has_records_left, park};
use enter::DepCoverage;
pub use enter::{
    await_next, enter, enter_at, enter_holding, enter_independent, enter_notifying, enter_stream, enter_waiting,
    enter_waking, enter_with_dependency,
};
pub(crate) use enter::{enter_mapping, enter_tracked};
pub(crate) use fast_path::try_locked_event;
pub use fast_path::{leave_mutex, try_fast_path};
use relive_order::{CheckHash, Kind};
use relive_trace::control::{TurnSlot, flag, turn as state};
use relive_trace::record::Record;
pub use results::{fails, failure, failure_of_last, is_added_operation, take, value};
pub use stops::notify_debugger_if_due;
pub use turn::joined;

const KNOWN: usize = 32;

/// The calling thread's state. In a fork child the handlers of other libraries run before the runtime's, so the child
/// gets its own identity here, at their first event.
#[inline(always)]
pub(crate) fn replaying_thread() -> &'static Thread {
    let thread = thread::current();
    if thread.forking.get().is_some() {
        upcalls::init_fork_child(thread);
    }
    thread
}

/// The replay policy, which decides whose turn it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Policy {
    /// Timestamp order.
    Timestamps,
    /// Timestamp order, while storing each event's predecessor on its object as the derived order.
    Deriving,
    /// The derived order that an earlier replay stored.
    Derived,
}

/// A thread's position in its recorded stream, and the rest of its replay state.
#[derive(Debug)]
pub struct Replay {
    pub(super) slot: Cell<Option<&'static TurnSlot>>,
    /// Reads clock jumps and lock dependencies.
    order: Cursor,
    /// Reads all other records: results, failure runs, check hashes.
    pub(super) values: Cursor,
    /// Reads timed waits: sleeps, and polls that timed out.
    timed_waits: Cursor,
    polling: timed_waits::Polling,
    wait_state: timed_waits::WaitState,
    /// Reads the waits of the derived order.
    derived: Cursor,
    pub(super) events: Cell<u64>,
    total: Cell<u64>,
    finished_in_recording: Cell<bool>,
    clock: Cell<u64>,
    next_time: Cell<u64>,
    pub(super) hash: Cell<CheckHash>,
    pub(super) sites: Cell<Sites>,
    /// No other thread has an event with a smaller timestamp left. This stays true when another thread creates a child,
    /// which starts after that thread's next event. For a child of this thread see `expect_child`.
    safe: Cell<u64>,
    joined: Cell<bool>,
    /// A thread creation timed out waiting for its turn, so later creations do not wait.
    create_timed_out: Cell<bool>,
    /// A longer spin would not have spared the thread its last sleep.
    has_slept_long: Cell<bool>,
    policy: Cell<Policy>,
    /// Whether events may run as early as their objects allow; see the module `enter`.
    is_eager: Cell<bool>,
    /// The event number and the gap of the last [`Record::Older`].
    older: Cell<(u64, u64)>,
    dep_coverage: Cell<DepCoverage>,
    /// The lock dependencies stored so far all have smaller timestamps than this.
    deps_until: Cell<u64>,
    /// Before this event number the stream has only ordering records. It is at most the total number of events. The
    /// value stays a valid lower bound, because cursors only advance.
    record_free_until: Cell<u64>,
    /// Under the derived order: before this event number there is no wait record either.
    wait_free_until: Cell<u64>,
    /// Before this event number, ordered instructions need no hook.
    atomic_fast_path_until: Cell<u64>,
    /// The thread has a schedule. Every call then has its record, and no timed wait needs to order threads.
    is_serial: Cell<bool>,
    /// The event number at which the serial scheduler next acts on the thread.
    next_switch: Cell<u64>,
    /// The event after which a debugger is notified.
    stop: Cell<Option<stops::DebuggerStop>>,
    /// An event number, and the number of sleeps since that event.
    sleeps: Cell<(u64, u32)>,
    /// The sequence number of the thread's next write to the session's output, if it directly follows its last one.
    next_output_number: Cell<u64>,
    /// For some other threads, the number of events that the waits derived so far already cover.
    known: [Cell<(u32, u64)>; KNOWN],
    /// Like `known`, for the number of timed waits that those threads have completed.
    known_timed_waits: [Cell<(u32, u64)>; KNOWN],
}

// SAFETY: each field is a cell, or consists of cells.
unsafe impl OnlyCells for Replay {}

impl Replay {
    /// The state of a thread that doesn't replay.
    pub const fn idle() -> Self {
        Self {
            slot: Cell::new(None),
            order: Cursor::empty(),
            values: Cursor::empty(),
            timed_waits: Cursor::empty(),
            polling: timed_waits::Polling::NOTHING,
            wait_state: timed_waits::WaitState::START,
            derived: Cursor::empty(),
            events: Cell::new(0),
            total: Cell::new(0),
            finished_in_recording: Cell::new(false),
            clock: Cell::new(0),
            next_time: Cell::new(0),
            hash: Cell::new(CheckHash(0)),
            sites: Cell::new(Sites::Last(None)),
            safe: Cell::new(0),
            joined: Cell::new(false),
            create_timed_out: Cell::new(false),
            has_slept_long: Cell::new(false),
            policy: Cell::new(Policy::Timestamps),
            is_eager: Cell::new(false),
            older: Cell::new((0, 0)),
            dep_coverage: Cell::new(DepCoverage::Complete),
            deps_until: Cell::new(0),
            record_free_until: Cell::new(0),
            wait_free_until: Cell::new(0),
            atomic_fast_path_until: Cell::new(0),
            is_serial: Cell::new(false),
            next_switch: Cell::new(u64::MAX),
            stop: Cell::new(None),
            sleeps: Cell::new((0, 0)),
            next_output_number: Cell::new(0),
            known: [const { Cell::new((u32::MAX, 0)) }; KNOWN],
            known_timed_waits: [const { Cell::new((u32::MAX, 0)) }; KNOWN],
        }
    }

    /// The number of events completed so far.
    pub fn events(&self) -> u64 {
        self.events.get()
    }

    /// The timestamp of the event that the thread is taking.
    pub fn timestamp(&self) -> u64 {
        self.next_time.get()
    }

    /// The timestamp of its last event.
    pub(crate) fn clock(&self) -> u64 {
        self.clock.get()
    }

    /// The number of events in the recording.
    pub fn total(&self) -> u64 {
        self.total.get()
    }

    /// Whether the recording has at most `events` more events of the thread, and ends before the thread does.
    pub fn is_cut_off_within(&self, events: u64) -> bool {
        self.events() + events >= self.total() && !self.finished_in_recording.get()
    }

    /// Opens the recorded stream of thread `index` and publishes its first timed wait.
    pub fn start(index: u32) -> Self {
        let plan = control::plan();
        let recorded = plan.thread(index);
        let stream = plan.stream(recorded);
        let mut replay = Self::idle();
        replay.slot.set(Some(&control::turns()[index as usize]));
        replay.is_serial.set(recorded.schedule_len > 0);
        replay.values = if replay.is_serial.get() {
            Cursor::new(stream, |r| !cursor::is_order(r))
        } else if control::has_flag(flag::WITHOUT_SCHEDULES) {
            Cursor::new(stream, |r| !cursor::is_order(r) && !syscalls::is_full_sleep(r) && !syscalls::is_futex(r))
        } else {
            Cursor::new(stream, |r| {
                !cursor::is_order(r) && !syscalls::is_full_sleep(r) && !matches!(r, Record::Atomics { .. })
            })
        };
        replay.derived = Cursor::new(plan.derived(recorded), |_| true);
        if control::has_flag(flag::ENVIRONMENT) && !replay.is_serial.get() {
            replay.timed_waits = Cursor::new(stream, syscalls::is_timed_wait);
        }
        replay.total.set(recorded.events);
        replay.finished_in_recording.set(recorded.finished != 0);
        replay.clock.set(recorded.start_clock);
        replay.policy.set(if control::has_flag(flag::DERIVED) {
            Policy::Derived
        } else if control::has_flag(flag::DERIVE_ORDER) {
            Policy::Deriving
        } else {
            Policy::Timestamps
        });
        if replay.policy.get() != Policy::Derived {
            replay.order = Cursor::new(stream, cursor::is_order);
        }
        let is_observed = control::has_flag(flag::DRIVEN | flag::RACES | flag::RACES_WATCHED) || replay.is_serial.get();
        replay.is_eager.set(control::has_flag(flag::RELAXED_ORDER) && !is_observed);
        replay.stop.set(stops::DebuggerStop::of(index));
        replay.dep_coverage.set(DepCoverage::Complete);
        replay.compute_next_time();
        replay.look_ahead();
        replay.publish_next_timed_wait();
        replay
    }

    /// Invalidates the `safe` timestamp before the thread creates a child, whose first event may be earlier.
    pub fn expect_child(&self) {
        self.safe.set(0);
    }

    /// Whether this replay needs no clocks, because an earlier one has derived the order.
    pub(crate) fn follows_derived_order(&self) -> bool {
        self.policy.get() == Policy::Derived
    }

    /// Whether the thread has a schedule.
    pub fn is_serial(&self) -> bool {
        self.is_serial.get()
    }

    /// Closes the fast path from event number `event` on, at which the serial scheduler next acts on the thread.
    pub(crate) fn expect_switch(&self, event: u64) {
        self.next_switch.set(event);
        self.look_ahead();
    }

    /// Like [`joined`], for a thread that may not be the calling one yet.
    pub(crate) fn note_joined(&self) {
        self.joined.set(true);
    }

    /// The thread's turn slot, on which other threads wait.
    #[inline(always)]
    pub fn slot(&self) -> &'static TurnSlot {
        /// With the usual convention, the hooks of ordered instructions would save ten registers for this call.
        #[cold]
        #[inline(never)]
        extern "win64" fn missing() -> ! {
            unreachable!("a thread in a replay has a slot")
        }
        self.slot.get().unwrap_or_else(|| missing())
    }

    /// Advances past the ordering record of the event just completed, and computes the next timestamp.
    #[inline(never)]
    fn pass_order(&self) {
        if self.order.at(self.events.get() - 1).is_some() {
            self.deps_until.set(self.clock.get());
            self.order.advance();
        }
        self.compute_next_time();
    }

    #[inline(always)]
    fn compute_next_time(&self) {
        while let Some(record @ (Record::DepsComplete | Record::DepsPartial | Record::Older { .. })) =
            self.order.at(self.events.get())
        {
            if let Record::Older { gap } = record {
                self.older.set((self.events.get(), gap));
            }
            self.dep_coverage.set(self.dep_coverage.get().after(record));
            self.order.advance();
        }
        self.next_time.set(if self.events.get() == self.total.get() {
            u64::MAX
        } else {
            match self.order.at(self.events.get()) {
                Some(Record::ClockJump { extra }) => self.clock.get() + 1 + extra,
                _ => self.clock.get() + 1,
            }
        });
    }

    /// Publishes this thread's progress to the other threads.
    pub fn publish(&self) {
        turn::publish(self.slot(), self.earliest(), self.events.get(), self.policy.get() == Policy::Derived);
    }
}

/// Completes the event that [`enter()`] began, after its effect. `objects` are the clocks of the objects that it touches.
/// `exact` means that no other object shares the first clock, so its value can be checked against the recording.
#[inline]
pub fn leave(kind: Kind, objects: &[&ObjectClock], exact: bool) {
    report_event(kind, objects, exact);
    if !replaying_thread().replay.try_leave_wait_free(kind) {
        leave_slow(kind, objects, exact);
    }
}

/// Like [`leave`], for an event that creates no happens-before edge for the race detector, whatever its kind.
#[inline]
pub fn leave_without_edge(kind: Kind, object: &ObjectClock) {
    report_event(kind, &[], false);
    if !replaying_thread().replay.try_leave_wait_free(kind) {
        leave_slow(kind, &[object], false);
    }
}

/// During race detection, marks the calling thread as diverged, so that other threads may proceed without it.
pub fn mark_diverged() {
    if are_accesses_wanted()
        && let Some(thread) = thread::current_if_known()
    {
        turn::mark_diverged(thread.replay.slot());
    }
}

/// Like [`leave`], for an event that follows the object's last event but does not update the object.
pub fn leave_untouched(kind: Kind, object: &ObjectClock) {
    report_event(kind, &[object], false);
    if replaying_thread().replay.try_leave_wait_free(kind) {
        return;
    }
    let thread = replaying_thread();
    if thread.replay.policy.get() == Policy::Deriving {
        thread.derive_wait(object.last_accessor());
    }
    complete(thread, kind);
}

#[inline(never)]
fn leave_slow(kind: Kind, objects: &[&ObjectClock], exact: bool) {
    let thread = replaying_thread();
    let time = thread.replay.next_time.get();
    if exact && thread.replay.policy.get() != Policy::Derived {
        thread.check_clock(kind, objects[0], time);
    }
    turn::overtaking::check(kind, objects, time);
    for (index, object) in objects.iter().enumerate() {
        if thread.replay.policy.get() == Policy::Deriving {
            thread.derive_turn_at(object, time);
        }
        // Update the clock last, because a thread that waits for it may then proceed and destroy the object.
        if thread.replay.policy.get() != Policy::Derived {
            if exact && index == 0 {
                // `check_clock` found the clock smaller, and no other thread has the turn at this object.
                object.clock.store(time, Ordering::Release);
            } else {
                object.clock.fetch_max(time, Ordering::AcqRel);
            }
        }
    }
    complete(thread, kind);
}

/// The common end of every event that is not wait-free, after its objects have been updated.
fn complete(thread: &Thread, kind: Kind) {
    let r = &thread.replay;
    let (time, is_record_free) = (r.next_time.get(), r.is_record_free());
    r.hash.set(r.hash.get().then(kind));
    crate::scheduler::holds::note_event(thread, kind);
    if kind == Kind::Deliver {
        r.sites.set(Sites::Unknown);
    }
    r.clock.set(time);
    r.events.set(r.events.get() + 1);
    r.joined.set(false);
    // The event may have created a thread or a process.
    r.atomic_fast_path_until.set(0);
    r.pass_timed_waits();
    r.pass_order();
    if r.policy.get() == Policy::Deriving {
        thread.note_derived_progress();
    }
    thread.replay.publish();
    if is_record_free && !thread.replay.is_malformed() {
        return thread.replay.look_for_waits();
    }
    stops::notify_debugger_if_due(&thread.replay);
    // After a delivery event its handler must run first, so a later signal only gets its breakpoint here.
    if kind == Kind::Deliver {
        replay::arm_async_breakpoint();
    } else {
        deliver_async();
    }
    syscalls::publish_if_done();
    replaying_thread().replay.look_ahead();
}

/// Whether the event that [`enter()`] began is the calling thread's last recorded one.
pub fn is_last() -> bool {
    let r = &thread::current().replay;
    r.events.get() + 1 == r.total.get()
}

/// Sets the sequence number of the calling thread's next write to the session's output.
pub fn set_next_output_number(number: u64) {
    replaying_thread().replay.next_output_number.set(number);
}

/// The number that [`set_next_output_number`] set.
pub fn next_output_number() -> u64 {
    replaying_thread().replay.next_output_number.get()
}

/// Publishes whether the calling thread is blocked, without a timeout, in a real primitive called at `pc`.
pub fn set_blocked(blocked: bool, pc: usize) {
    if blocked {
        timed_waits::release_waiters();
    }
    let slot = replaying_thread().replay.slot();
    slot.pc.store(pc as u64, Ordering::Relaxed);
    slot.state.store(if blocked { state::BLOCKED } else { state::RUNNING }, Ordering::Release);
}

/// Runs `lock`, which takes one of the runtime's locks for the event that the thread has entered. The last holder may still
/// wait for the turn of a later event. The thread therefore counts as blocked, so that no catch-up waits long for it.
#[inline]
pub fn after_last_holder<R>(lock: impl FnOnce() -> R) -> R {
    let slot = replaying_thread().replay.slot();
    slot.state.store(state::BLOCKED, Ordering::Release);
    let guard = lock();
    slot.state.store(state::RUNNING, Ordering::Release);
    guard
}

impl Replay {
    /// Publishes the kind and call site of the current operation, for reports.
    #[inline(always)]
    fn publish_location(&self, kind: Kind, pc: usize) {
        let slot = self.slot();
        slot.kind.store(kind as u32, Ordering::Relaxed);
        slot.pc.store(pc as u64, Ordering::Relaxed);
    }
}
