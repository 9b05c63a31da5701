//! The recording side of the gate: the functions with which interceptors take events (ROLT 1994, section 3).
//!
//! An event is taken while its effect is exclusive: after a lock was acquired, or before it is released. Then
//!
//! ```text
//! LC(t) = LC(o) = max(LC(t), LC(o)) + 1
//! ```
//!
//! and the thread's event count and check hash are updated. All three values live in the header of the thread's chunk,
//! in the mapped trace file. So nothing needs flushing, and a kill at any moment leaves a valid trace in which at most
//! the last event has had no visible effect.
//!
//! On the fast path `LC(o) <= LC(t)`, and only the header is written. If the object's clock is greater, a clock jump is
//! stored. Any other work that must precede an event (storing a failure run, joining a clock, delivering a deferred
//! signal) sets one of the thread's [`slow_path`] flags. That closes the fast path, which therefore needs only one
//! test.

pub mod conditions;
mod lock_deps;

use crate::gate::steering::steering;
use crate::state::invariant::{self, Invariant};
use crate::state::slow_path;
use crate::state::thread::{self, Thread};
use crate::stream::writer;
use crate::{scheduler, upcalls};
use core::sync::atomic::{AtomicU64, Ordering};
pub use lock_deps::{locked, locked_no_signals, set_last_thread, try_jump, try_locked, try_same_thread};
pub(crate) use lock_deps::{locked_after_all, track};
use relive_order::hash::CHECK_INTERVAL;
use relive_order::kind::Family;
use relive_order::{CheckHash, Kind, stamp};
use relive_patch::nondet::tsc_trap;
use relive_sys::abi::tls;
use relive_trace::layout::ChunkHeader;
use relive_trace::record::{Record, instruction};

/// The calling thread's current chunk, or null if its next event can't take the fast path.
///
/// A signal may make it null at any instruction, so a caller must use the very value that it has tested.
#[inline(always)]
pub fn header() -> *mut ChunkHeader {
    tls::get::<{ tls::HEADER }>() as *mut ChunkHeader
}

/// The fast path of [`exclusive`]. Takes the event and returns `true`, or does nothing and returns `false`.
///
/// It makes no call and needs no stack. That matters because every store between two locked instructions delays the
/// second, which waits for the store buffer to drain.
///
/// # Safety
/// As for [`exclusive`].
#[inline(always)]
pub unsafe fn try_exclusive(clock: *mut u64, kind: Kind) -> bool {
    // SAFETY: guaranteed by the caller; the header is this thread's.
    unsafe { try_exclusive_at(header(), clock, kind) }
}

#[inline(always)]
unsafe fn try_exclusive_at(h: *mut ChunkHeader, clock: *mut u64, kind: Kind) -> bool {
    if h.is_null() {
        return false;
    }
    // SAFETY: the caller owns the clock; the header is this thread's.
    unsafe {
        let (thread_clock, events) = ((*h).clock, (*h).events + 1);
        if *clock > thread_clock || events.is_multiple_of(CHECK_INTERVAL) {
            return false;
        }
        *clock = thread_clock + 1;
        (*h).hash = CheckHash((*h).hash).then(kind).0;
        (*h).clock = thread_clock + 1;
        (*h).events = events;
    }
    true
}

/// Records an event on an object whose clock the calling thread currently owns.
///
/// # Safety
/// `clock` must be valid, and no other thread may use it until the event's effect has happened.
#[inline]
pub unsafe fn exclusive(clock: *mut u64, kind: Kind) {
    if kind.family() != Family::Mutex
        && let Some(thread) = thread::current_if_known()
    {
        thread.tally[kind.family() as usize].set(thread.tally[kind.family() as usize].get() + 1);
    }
    // SAFETY: guaranteed by the caller.
    unsafe {
        if !try_exclusive(clock, kind) && recorder(*clock).is_some() {
            *clock = contended(*clock, kind);
        }
    }
    if scheduler::is_anchor(kind)
        && let Some(thread) = thread::current_if_known()
    {
        scheduler::recorded_event(thread, kind);
    }
}

/// Does the work that precedes an event, such as running deferred handlers. For callers that then take the event with
/// one of the `_no_signals` functions.
pub fn before_event() {
    recorder(0);
}

/// Records an event on an object that other threads may touch concurrently. Costs one compare-and-swap.
#[inline]
pub fn shared(clock: &AtomicU64, kind: Kind) {
    if recorder(clock.load(Ordering::Relaxed)).is_some() {
        shared_no_signals(clock, kind);
    }
}

/// Like [`shared`], but runs no deferred signal handlers. For callers that hold a lock which a handler could need.
pub fn shared_no_signals(clock: &AtomicU64, kind: Kind) {
    let Some(thread) = recorder_no_signals(clock.load(Ordering::Relaxed)) else { return };
    thread.tally[kind.family() as usize].set(thread.tally[kind.family() as usize].get() + 1);
    prepare(thread);
    let base = thread.clock_base();
    let mut seen = clock.load(Ordering::Relaxed);
    loop {
        let time = stamp(base, seen).time;
        match clock.compare_exchange_weak(seen, time, Ordering::AcqRel, Ordering::Relaxed) {
            Ok(_) => {
                finish(thread, time, kind);
                return scheduler::recorded_event(thread, kind);
            }
            Err(now) => seen = now,
        }
    }
}

/// Like [`shared_no_signals`], but the event also joins the clock value `also`.
pub fn shared_joining_no_signals(clock: &AtomicU64, also: u64, kind: Kind) {
    let Some(thread) = recorder_no_signals(also) else { return };
    thread.join_clock(also);
    shared_no_signals(clock, kind);
}

/// Records an event that comes after the clock value `clock`, and runs no deferred signal handlers. The caller updates
/// the objects, whose locks it holds.
#[inline(always)]
pub(crate) fn after_no_signals(mut clock: u64, kind: Kind) {
    let Some(thread) = recorder_no_signals(clock) else { return };
    thread.tally[kind.family() as usize].set(thread.tally[kind.family() as usize].get() + 1);
    // SAFETY: the clock is a local variable.
    if !unsafe { try_exclusive(&raw mut clock, kind) } {
        contended(clock, kind);
    }
    scheduler::recorded_event(thread::current(), kind);
}

/// Like [`shared`], but the event also joins the clock value `also`. Used for a condition wake-up, which involves the
/// mutex and the condition variable, and for a write lock, which follows both readers and writers.
pub fn shared_joining(clock: &AtomicU64, also: u64, kind: Kind) {
    let Some(thread) = recorder(also) else { return };
    thread.join_clock(also);
    shared(clock, kind);
}

/// Raises `clock` to the calling thread's clock without an event, so that the object's next event follows everything
/// that the thread has done.
pub fn raise(clock: &AtomicU64) {
    if let Some(thread) = thread::current_if_known() {
        clock.fetch_max(thread.clock_base(), Ordering::AcqRel);
    }
}

/// Records an event that joins `join` and raises `clock` without joining it. Used for readers, which are not ordered
/// among themselves.
pub fn raising(join: u64, clock: &AtomicU64, kind: Kind) {
    let Some(thread) = recorder(join) else { return };
    thread.join_clock(join);
    let time = without_object(kind);
    clock.fetch_max(time, Ordering::AcqRel);
}

/// Records an event that joins the clock value `join` and updates no object.
pub fn joining(join: u64, kind: Kind) {
    if let Some(thread) = recorder(join) {
        thread.join_clock(join);
        without_object(kind);
    }
}

/// Records an event on no object, which only advances the thread's clock. Returns its timestamp.
pub fn without_object(kind: Kind) -> u64 {
    let mut fresh = 0;
    // SAFETY: the clock is a local variable.
    unsafe { exclusive(&raw mut fresh, kind) };
    fresh
}

/// Records a value that the event order does not determine. A replay reads it back at the same point.
pub fn value(value: i64) {
    note(Record::Value(value));
}

/// Like [`value`], for a result of the next event. No handler runs until then, since its event would come between.
pub fn result(value: i64) {
    note_of_event(Record::Value(value));
}

/// Appends a record that belongs to the next event. No handler runs until that event is taken.
pub fn note_of_event(record: Record) {
    if let Some(thread) = recorder(0) {
        crate::gate::signals::deferred::defer_past_next_event(thread);
        prepare(thread);
        writer::append(thread, record);
    }
}

/// Records a failed attempt, such as a `trylock` of a locked mutex. A failure is not an event.
pub fn failure(kind: Kind, result: i32) {
    if let Some(thread) = recorder(0) {
        writer::failure(thread, kind, result);
    }
}

/// Like [`failure`], but deferred signals wait for the next operation: a replay must find the failure before it tries.
pub fn failure_before_signals(kind: Kind, result: i32) {
    if let Some(thread) = recorder_no_signals(0) {
        writer::failure(thread, kind, result);
    }
}

/// Runs the handlers of deferred signals. Called when the thread enters an intercepted operation.
#[inline]
pub fn deliver_deferred_signals() {
    if tls::get::<{ tls::SLOW_PATH }>() & slow_path::SIGNAL != 0
        && let Some(thread) = thread::current_if_known()
        && thread.forking.get().is_none()
    {
        crate::gate::signals::deferred::deliver_pending(thread);
    }
}

/// Appends any other record before the next event.
pub fn note(record: Record) {
    if let Some(thread) = recorder(0) {
        prepare(thread);
        writer::append(thread, record);
    }
}

/// Like [`note`], but runs no deferred signal handlers. For calls that not every run of the program makes.
pub fn note_no_signals(record: Record) {
    if let Some(thread) = recorder_no_signals(0) {
        prepare(thread);
        writer::append(thread, record);
    }
}

/// Runs deferred handlers and returns the calling thread, if it records. `clock` is the object's clock, which sets the
/// cutoff if the caller is a foreign thread.
#[inline]
fn recorder(clock: u64) -> Option<&'static Thread> {
    let thread = recorder_no_signals(clock)?;
    crate::gate::signals::deferred::deliver_if_deferred(thread);
    catch_up_with_tsc_trap(thread);
    Some(thread)
}

/// Returns the calling thread, if it records. The fast path is closed from a fork until the end of the fork handlers,
/// so a child gets here, and gets its own chunk, before it could write into its parent's.
#[inline(always)]
fn recorder_no_signals(clock: u64) -> Option<&'static Thread> {
    let Some(thread) = thread::current_if_known() else {
        crate::stream::unsupported::on_foreign_thread(clock);
        return None;
    };
    if thread.forking.get().is_some() {
        upcalls::init_fork_child(thread);
    }
    if tls::get::<{ tls::SLOW_PATH }>() & slow_path::CHAOS != 0 {
        scheduler::request_point_at_event(thread);
    }
    (!thread.header.get().is_null()).then_some(thread)
}

#[inline(always)]
unsafe fn commit(h: *mut ChunkHeader, time: u64, kind: Kind) {
    // SAFETY: the caller passes the thread's current chunk.
    unsafe {
        (*h).hash = CheckHash((*h).hash).then(kind).0;
        (*h).clock = time;
        let events = (*h).events + 1;
        (*h).events = events;
        if events.is_multiple_of(CHECK_INTERVAL) {
            store_hash();
        }
    }
}

#[cold]
#[inline(never)]
fn store_hash() {
    let thread = thread::current();
    // SAFETY: this is the thread's current chunk, which `commit` has just written.
    let hash = unsafe { (*thread.header.get()).hash };
    writer::append(thread, Record::Hash(hash));
    lock_deps::hash_stored(thread);
}

#[inline(never)]
fn contended(object_clock: u64, kind: Kind) -> u64 {
    let thread = thread::current();
    prepare(thread);
    let time = stamp(thread.clock_base(), object_clock).time;
    finish(thread, time, kind);
    time
}

/// Does the work that the slow-path flags request, before an event or a record.
fn prepare(thread: &Thread) {
    if tls::get::<{ tls::SLOW_PATH }>() & slow_path::FAILURE_RUN != 0 {
        writer::close_failure_run(thread);
    }
    let may_have_waited = tls::get::<{ tls::SLOW_PATH }>() & slow_path::MAY_HAVE_WAITED != 0;
    if may_have_waited {
        slow_path::clear(slow_path::MAY_HAVE_WAITED);
    }
    if thread.finished.get() || may_have_waited {
        thread.join_clock(thread::clock_of_all());
    }
}

fn finish(thread: &Thread, time: u64, kind: Kind) {
    if thread.joined.get() != 0 {
        thread.joined.set(0);
        slow_path::clear(slow_path::JOINED);
    }
    if thread.header.get().is_null() {
        return;
    }
    // SAFETY: this is the thread's current chunk, which is not null.
    let clock = unsafe { (*thread.header.get()).clock };
    if !invariant::check(time > clock, Invariant::ClockGrows) {
        return;
    }
    let jump = time - clock - 1;
    if jump > 0 {
        writer::append(thread, Record::ClockJump { extra: jump });
    }
    if !thread.header.get().is_null() {
        // SAFETY: this is the thread's current chunk, reloaded because `append` may have replaced it.
        unsafe { commit(thread.header.get(), time, kind) };
    }
    if tls::get::<{ tls::SLOW_PATH }>() & slow_path::GUIDED != 0 {
        steering().recorded(kind);
    }
}

/// Enables `PR_SET_TSC` trapping for this thread and records the point, so that replay enables it there too.
#[cold]
#[inline(never)]
fn enable_tsc_trap(thread: &Thread) {
    thread.traps_tsc.set(true);
    upcalls::start_tsc_trap();
    // SAFETY: the record has no data.
    unsafe { writer::append_syscall(thread, usize::from(instruction::TSC_TRAP), 0, &|_| {}) };
}

/// Enables the `rdtsc` trap if another thread has needed it. A thread can do that only for itself.
#[inline(always)]
pub(crate) fn catch_up_with_tsc_trap(thread: &Thread) {
    if tsc_trap::is_on() && !thread.traps_tsc.get() {
        enable_tsc_trap(thread);
    }
}
