//! Entering an event: the wait for its turn.
//!
//! In strict timestamp order a thread waits until all other threads have reached its event's timestamp. But the Lamport
//! clocks of loosely coupled threads drift apart, and the thread with the larger clock then waits for no reason. For
//! example, two threads that take tasks from a queue would run alternately. Relaxed order lets an event on a single
//! object enter earlier:
//!
//! - If the thread holds the object, and no other thread may touch it first, the event depends only on the thread's own
//!   events.
//! - If the object has an unshared clock that is one less than the event's timestamp, the event is the object's next
//!   one ([`turn::ObjectTurn`]), wherever the other threads are.
//! - If the trace says that a lock or atomic instruction has no new dependency, it does not wait. If it may have an old
//!   one (`Record::Dependency`, `Record::DepsPartial`), it waits until the other threads have passed that timestamp, or
//!   until the object's clock shows that it is next.
//!
//! A first replay that nothing observes is *eager*, because a thread that computes for long would otherwise hold up all
//! events with later timestamps. The events of condition variables, streams and glibc's arenas then wait only for their objects
//! too, and so does a lock whose clock has jumped for another reason (`Record::Older`). A driven replay must not do that,
//! because stored solutions depend on its schedule.
//!
//! In both orders, an event that followed another thread's timed wait does not run until that thread has left the wait
//! (the module `timed_waits`).
//!
//! Unordered behaviour, such as racing accesses or the locks that a fork child finds held, stays closest to the
//! recording in strict order. So relaxed order (`flag::RELAXED_ORDER`) is used only in replays that are retried in
//! strict order if they diverge, and in a driven replay while an earlier thread seems to spin.
//!
//! During race detection the other threads continue as far as they can after one has diverged, because the divergence
//! may well be one half of a race. The diverged thread's missing events do not block an event whose result does not
//! depend on the order: memory and locks are simply in their current state. Reads from descriptors and waits cannot get
//! stuck either, since their results come from the trace.

use super::end::past_the_end;
use super::turn::{self, EarlyWake, ObjectTurn, SkipDiverged};
use super::{Policy, Replay, deliver_before_event, replaying_thread};
use crate::gate::observer::observers;
use crate::gate::operation::{Pause, are_accesses_wanted};
use crate::state::control;
use crate::state::object_clock::ObjectClock;
use crate::{scheduler, upcalls};
use core::sync::atomic::Ordering;
use relive_order::Kind;
use relive_trace::control::flag;
use relive_trace::record::{OMITTED_GAP_MIN, Record};

/// What may give an event its turn before all other threads have reached its timestamp.
#[derive(Clone, Copy, Debug)]
pub(super) enum EarlyEntry<'a> {
    Never,
    /// The event may run once it is the next one on its only object.
    Next(&'a ObjectClock),
    /// The trace stores the event's dependency, as for a lock. The object's clock may be shared.
    Dependency,
    /// The thread holds the object, so the event need not wait.
    Owned,
    /// No early entry, but the event observes nothing of other threads, so it need not wait for diverged ones.
    Independent,
    /// Like [`Self::Never`], for a change of the address space. A diverged thread keeps its memory, so a conflict is unlikely.
    AddressSpace,
}

/// Waits for the turn of the calling thread's next event, which must be of `kind`. `pc` is the program's call site.
///
/// Does not return if the recording ends before this event, or if the replay has diverged.
#[inline]
pub fn enter(kind: Kind, pc: usize) {
    enter_on(kind, pc, EarlyEntry::Never);
}

/// Like [`enter`], for an event on a single object with an unshared clock.
#[inline(always)]
pub fn enter_at(kind: Kind, pc: usize, object: &ObjectClock) {
    enter_on(kind, pc, EarlyEntry::Next(object));
}

/// Like [`enter`], for an event with a recorded dependency on an object whose clock may be shared.
#[inline]
pub fn enter_with_dependency(kind: Kind, pc: usize) {
    enter_on(kind, pc, EarlyEntry::Dependency);
}

/// Like [`enter`], for an event only on an object that the thread holds and that no other thread may touch first.
#[inline(always)]
pub fn enter_holding(kind: Kind, pc: usize) {
    enter_on(kind, pc, EarlyEntry::Owned);
}

/// Like [`enter_holding`], for the release of a mutex at the start of a condition wait.
#[inline]
pub fn enter_waiting(pc: usize) {
    let is_eager = replaying_thread().replay.is_eager.get();
    enter_on(Kind::WaitRelease, pc, if is_eager { EarlyEntry::Owned } else { EarlyEntry::Never });
}

/// Like [`enter_at`], for the end of a condition wait. If the clock of the `mutex` explains its timestamp, the order on the
/// mutex implies that on the condition variable.
pub fn enter_waking(pc: usize, mutex: &ObjectClock) {
    let is_eager = replaying_thread().replay.has_exact_dependencies();
    enter_on(Kind::Wake, pc, if is_eager { EarlyEntry::Next(mutex) } else { EarlyEntry::Never });
}

/// Like [`enter`], for a signal or a broadcast on `condition`.
pub fn enter_notifying(kind: Kind, pc: usize, condition: &ObjectClock) {
    let r = &replaying_thread().replay;
    enter_on(kind, pc, if r.has_exact_dependencies() { r.tracked(condition) } else { EarlyEntry::Never });
}

/// Like [`enter`], for an event on the lock of a `stream`.
pub fn enter_stream(kind: Kind, pc: usize, stream: &ObjectClock) {
    if control::quirks().lacks_stream_dependencies { enter(kind, pc) } else { enter_notifying(kind, pc, stream) }
}

/// Like [`enter_at`], for an event that has a record if it follows another thread's on the `object`.
#[inline(always)]
pub(crate) fn enter_tracked(kind: Kind, pc: usize, object: &ObjectClock) {
    enter_on(kind, pc, replaying_thread().replay.tracked(object));
}

/// Like [`enter`], for an event on the runtime's own state, or one that only releases.
#[inline]
pub fn enter_independent(kind: Kind, pc: usize) {
    enter_on(kind, pc, EarlyEntry::Independent);
}

/// Like [`enter`], for an event that maps or unmaps memory.
#[inline]
pub(crate) fn enter_mapping() {
    enter_on(Kind::LibcCall, 0, EarlyEntry::AddressSpace);
}

/// Waits for the turn of the calling thread's next event without entering it. For callers that take a lock before the
/// event, if threads with earlier events take the same lock at unrecorded moments.
pub fn await_next() {
    let _pause = Pause::begin();
    let thread = replaying_thread();
    scheduler::before_event(thread, Kind::Lock, 0, false);
    let r = &thread.replay;
    let slot = r.slot();
    if r.policy.get() == Policy::Derived {
        return r.wait_by_derived_order();
    }
    let (time, skip_diverged) =
        (r.next_time.get(), if are_accesses_wanted() { SkipDiverged::Always } else { SkipDiverged::Never });
    if time != u64::MAX && time > r.safe.get() {
        let safe = turn::wait_for_time(slot, thread.index.get(), time, EarlyWake { object_turn: None, skip_diverged });
        r.safe.set(r.safe.get().max(safe.unwrap_or(0)));
    }
}

#[inline(always)]
fn enter_on(kind: Kind, pc: usize, early: EarlyEntry<'_>) {
    let r = &replaying_thread().replay;
    let is_at_once = r.is_wait_free()
        || matches!(early, EarlyEntry::Next(_) | EarlyEntry::Owned) && r.has_turn_without_waiting(kind, early);
    if !is_at_once {
        return enter_slow(kind, pc, early);
    }
    if scheduler::is_anchor(kind) && r.is_serial.get() {
        scheduler::before_record_free_event(replaying_thread(), kind);
    }
    replaying_thread().replay.publish_location(kind, pc);
}

#[inline(never)]
fn enter_slow(kind: Kind, pc: usize, early: EarlyEntry<'_>) {
    let _pause = Pause::begin();
    if !replaying_thread().replay.is_record_free() {
        replay_due_records(kind, pc);
    }
    scheduler::before_event(replaying_thread(), kind, pc, true);
    replaying_thread().replay.leave_timed_waits();
    let thread = replaying_thread();
    let r = &thread.replay;
    r.publish_location(kind, pc);
    let slot = r.slot();
    if r.policy.get() == Policy::Derived {
        return r.wait_by_derived_order();
    }
    // A wait for stopped threads would never end. The results of the child's calls do not depend on them, and the parent
    // and the new image each wait at their next event.
    if thread.vfork.runs_alone() {
        return;
    }
    let may_be_held_up = scheduler::is_driven()
        && !matches!(early, EarlyEntry::Never | EarlyEntry::AddressSpace)
        && r.next_time.get() > r.safe.get();
    let is_relaxed = control::has_flag(flag::RELAXED_ORDER)
        || may_be_held_up && turn::is_held_up(slot, thread.index.get(), r.next_time.get());
    if is_relaxed || r.policy.get() == Policy::Deriving {
        thread.wait_for_timed_waits();
    }
    let r = &thread.replay;
    let nearest = if is_relaxed { early } else { EarlyEntry::Never };
    let Some((time, object_turn)) = r.awaited(kind, nearest) else { return };
    if time > r.safe.get() && !r.goes_before_its_turn(kind, thread.index.get()) {
        let skip_diverged = r.skip_diverged(kind, early);
        let safe = turn::wait_for_time(slot, thread.index.get(), time, EarlyWake { object_turn, skip_diverged });
        r.safe.set(r.safe.get().max(safe.unwrap_or(0)));
    }
}

/// Replays the records that precede the next event. Does not return if there is no next event.
#[inline(never)]
fn replay_due_records(kind: Kind, pc: usize) {
    upcalls::skip_unmade_prints();
    deliver_before_event();
    let thread = replaying_thread();
    scheduler::before_event(thread, kind, pc, false);
    thread.check_leftover_records(kind, pc);
    if thread.replay.events.get() == thread.replay.total.get() {
        past_the_end(thread, kind, pc);
    }
}

/// What a lock without a dependency record may depend on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DepCoverage {
    /// Only on events that this thread's earlier dependencies imply.
    Complete,
    /// Possibly on another thread's event whose timestamp is at least [`OMITTED_GAP_MIN`] less than this thread's
    /// clock.
    Partial,
}

impl DepCoverage {
    /// The coverage after the ordering record `record`.
    pub(super) fn after(self, record: Record) -> Self {
        match record {
            Record::DepsComplete => Self::Complete,
            Record::DepsPartial => Self::Partial,
            _ => self,
        }
    }

    fn gap(self) -> u64 {
        match self {
            Self::Complete => u64::MAX,
            Self::Partial => OMITTED_GAP_MIN,
        }
    }
}

impl Replay {
    #[inline(always)]
    fn has_exact_dependencies(&self) -> bool {
        self.is_eager.get() && !control::quirks().lacks_exact_dependencies
    }

    /// See [`enter_tracked`].
    #[inline(always)]
    pub(super) fn tracked<'a>(&self, object: &'a ObjectClock) -> EarlyEntry<'a> {
        let is_own = self.has_exact_dependencies() && self.order.at(self.events.get()).is_none();
        if is_own { EarlyEntry::Owned } else { EarlyEntry::Next(object) }
    }

    /// By how much the next event's clock jumps further than its object's clock requires, if that may be used.
    #[inline(always)]
    fn excess_jump(&self) -> u64 {
        let (event, gap) = self.older.get();
        if event == self.events.get() && self.is_eager.get() { gap } else { 0 }
    }

    /// A lower bound on this thread's clock minus the timestamp of the other thread's event on which the next event
    /// depends. Returns `u64::MAX` if there is no new dependency.
    #[inline(always)]
    pub(super) fn gap(&self, kind: Kind) -> u64 {
        match self.order.at(self.events.get()) {
            Some(Record::Dependency { gap }) => gap,
            None if matches!(kind, Kind::Lock | Kind::Atomic) => self.dep_coverage.get().gap(),
            _ => 0,
        }
    }

    /// Whether [`enter_slow`] would have nothing to do. Most locks end here without a function call, which matters
    /// because each return is a table look-up under translation.
    #[inline(always)]
    pub(super) fn has_turn_without_waiting(&self, kind: Kind, early: EarlyEntry<'_>) -> bool {
        let is_due = |(time, object_turn): (u64, Option<ObjectTurn<'_>>)| {
            time <= self.safe.get() || object_turn.is_some_and(|it| it.is_next())
        };
        self.is_record_free_by_time()
            && control::has_flag(flag::RELAXED_ORDER)
            && self.is_clear_of_timed_waits()
            && self.awaited(kind, early).is_none_or(is_due)
    }

    /// Performs the derived order's waits for the next event.
    fn wait_by_derived_order(&self) {
        while let Some(Record::Wait { thread: other, events }) = self.derived.at(self.events.get()) {
            self.derived.advance();
            turn::wait_for_progress(self.slot(), other, events);
        }
    }

    /// Decides when the next event may run without waiting for a thread that has diverged.
    fn skip_diverged<'a>(&self, kind: Kind, early: EarlyEntry<'a>) -> SkipDiverged<'a> {
        if !are_accesses_wanted() {
            return SkipDiverged::Never;
        }
        if matches!(early, EarlyEntry::Independent | EarlyEntry::AddressSpace) || !observers().acquires(kind) {
            return SkipDiverged::Always;
        }
        self.awaited(kind, early)
            .map_or(SkipDiverged::Always, |(time, object_turn)| SkipDiverged::Unless(time, object_turn))
    }

    /// The timestamp that all other threads must reach before the next event runs, and the object condition that may
    /// end the wait earlier. Returns `None` if the event need not wait.
    #[inline(always)]
    fn awaited<'a>(&self, kind: Kind, early: EarlyEntry<'a>) -> Option<(u64, Option<ObjectTurn<'a>>)> {
        let time = self.next_time.get();
        match early {
            EarlyEntry::Never | EarlyEntry::Independent | EarlyEntry::AddressSpace => Some((time, None)),
            EarlyEntry::Owned => None,
            // Without a dependency the gap exceeds every timestamp, so the subtraction gives `None`.
            EarlyEntry::Dependency => time.checked_sub(self.gap(kind)).map(|old| (old, None)),
            EarlyEntry::Next(object) => match self.gap(kind) {
                0 => Some((
                    time,
                    Some(ObjectTurn { clock: &object.clock, time: time.saturating_sub(self.excess_jump()) }),
                )),
                u64::MAX => None,
                // The dependency's timestamp is at most `time - 1 - gap`. If the object's clock is greater, its last
                // event is this thread's own. If it is equal, the dependency has run. In both cases no other event can
                // come first.
                gap => {
                    let old = time.saturating_sub(gap);
                    (object.clock.load(Ordering::Acquire) < old)
                        .then_some((old, Some(ObjectTurn { clock: &object.clock, time: old })))
                }
            },
        }
    }
}
