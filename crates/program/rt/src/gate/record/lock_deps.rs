//! Records lock dependencies: which event of another thread a lock follows. This applies to mutexes with an embedded
//! clock and to atomic read-modify-write instructions.
//!
//! With timestamps alone, a replay must make a lock wait until all threads have reached its timestamp, as if it could
//! depend on any of their events. A lock with a clock jump does better, because it depends on the preceding timestamp.
//! But most locks do not jump: they follow an event of the same thread, or an old event of another thread. So each
//! mutex stores the thread of its last event next to its clock, and each thread tracks up to which timestamp it already
//! depends on each other thread (`LockDeps`). Only a later dependency is stored ([`Record::Dependency`]), with its
//! gap: how much less than the thread's clock it is. Transitively implied dependencies are omitted (Netzer 1993,
//! section 3), and such locks need no wait.
//!
//! The race detector uses the same records to find the unlocks that it needs (`relive_trace::edge_sources`). For its
//! sake a lock also stores its dependency when the clock jumps for another reason ([`Record::Older`]).
//!
//! When many threads take many shared mutexes at random, this would cost three bytes for most locks. So a thread that
//! has stored too many old dependencies ([`OLD_DEPS_SHARE`]) switches to omitting those with a gap of
//! [`OMITTED_GAP_MIN`] or more ([`Record::DepsPartial`], [`DEPS_PARTIAL`]). Any lock without a record may then have
//! such a dependency, and waits in a replay until all threads are within that gap. Threads that run in parallel nearly
//! always are. After a whole check-hash interval without an old dependency ([`OLD_DEP_SEEN`]), the thread stores all
//! dependencies again ([`Record::DepsComplete`]).
//!
//! An atomic variable has its clock and last thread in a table entry that two objects may share. That only stores extra
//! dependencies, and makes a replay wait a little more.
//!
//! Other objects have no dependency records, because threads update their clocks without owning them.

use super::{commit, finish, header, prepare, recorder, recorder_no_signals, try_exclusive_at};
use crate::state::object_clock::{ObjectClock, thread_tag};
use crate::state::thread::{self, Thread};
use crate::stream::writer;
use core::hint::select_unpredictable;
use core::sync::atomic::Ordering;
use relive_order::hash::CHECK_INTERVAL;
use relive_order::{CheckHash, Kind, stamp};
use relive_trace::layout::{CHUNK_HEADER_BYTES, DEPS_PARTIAL, OLD_DEP_SEEN};
use relive_trace::record::{OMITTED_GAP_MIN, Record, compact_clock_jump, short_dependency};

/// At most one in this many of a thread's events may store an old dependency, which a replay could do without.
const OLD_DEPS_SHARE: u64 = 10;
/// The number of old dependencies allowed on top of that share, so that a short run stores all of them.
const OLD_DEPS_ALLOWANCE: u64 = 1 << 12;

/// The fast path of [`locked`]. Takes the event and returns `true` if it needs no record.
///
/// The last thread of a contended mutex is unpredictable, so no branch depends on that alone.
///
/// # Safety
/// As for [`locked`].
#[inline(always)]
pub unsafe fn try_locked(object: *mut ObjectClock, kind: Kind) -> bool {
    let (h, Some(thread)) = (header(), thread::current_if_known()) else { return false };
    if h.is_null() {
        return false;
    }
    // SAFETY: the caller owns the object's clock; the header is this thread's.
    unsafe {
        let clock = (*object).clock.as_ptr();
        let (thread_clock, last) = ((*h).clock, (*object).last.load(Ordering::Relaxed));
        // `known` never exceeds the thread's clock, so a clock jump always leaves the fast path and is stored.
        let known = select_unpredictable(last == thread_tag((*h).thread), thread_clock, thread.lock_deps.until(last));
        if (*h).flags & DEPS_PARTIAL == 0 {
            if *clock > known {
                return false;
            }
        } else if *clock > known.max(thread_clock.saturating_sub(OMITTED_GAP_MIN)) {
            return false;
        } else {
            (*h).flags |= u8::from(*clock > known) * OLD_DEP_SEEN;
        }
        let events = (*h).events + 1;
        if events.is_multiple_of(CHECK_INTERVAL) {
            return false;
        }
        (*object).last.store(thread_tag((*h).thread), Ordering::Relaxed);
        *clock = thread_clock + 1;
        (*h).hash = CheckHash((*h).hash).then(kind).0;
        (*h).clock = thread_clock + 1;
        (*h).events = events;
    }
    true
}

/// Like [`super::try_exclusive`], but only if the calling thread also had the object's last event.
///
/// # Safety
/// As for [`super::exclusive`], for both words of the object's clock.
#[inline(always)]
pub unsafe fn try_same_thread(object: *mut ObjectClock, kind: Kind) -> bool {
    let h = header();
    // SAFETY: the header is this thread's; the caller owns the object's clock.
    unsafe {
        !h.is_null()
            && (*object).last.load(Ordering::Relaxed) == thread_tag((*h).thread)
            && try_exclusive_at(h, (*object).clock.as_ptr(), kind)
    }
}

/// A fast path of [`locked`] for a clock jump that fits into one byte of the stream.
///
/// The caller holds a lock that other threads wait for. The general path takes 30 ns longer, which is enough to make
/// critical sections of that length collide and sleep more often.
///
/// # Safety
/// As for [`locked`].
#[inline(always)]
pub unsafe fn try_jump(object: *mut ObjectClock, kind: Kind) -> bool {
    let h = header();
    if h.is_null() {
        return false;
    }
    let thread = thread::current();
    // SAFETY: the caller owns the object's clock; the header is this thread's. The byte is checked to be in the chunk.
    unsafe {
        let clock = (*object).clock.as_ptr();
        let (seen, events) = ((*h).events, (*h).events + 1);
        let Some(byte) = compact_clock_jump(seen - thread.stored.get(), (*clock).wrapping_sub((*h).clock)) else {
            return false;
        };
        if (*h).used >= (*h).size - CHUNK_HEADER_BYTES || events.is_multiple_of(CHECK_INTERVAL) {
            return false;
        }
        h.cast::<u8>().add((CHUNK_HEADER_BYTES + (*h).used) as usize).write(byte);
        (*h).used += 1;
        thread.stored.set(events);
        thread.lock_deps.note((*object).last.load(Ordering::Relaxed), *clock);
        (*object).last.store(thread_tag((*h).thread), Ordering::Relaxed);
        *clock += 1;
        commit(h, *clock, kind);
    }
    true
}

/// A fast path of [`locked`] for a dependency that has a short encoding.
///
/// # Safety
/// As for [`locked`].
#[inline(never)]
unsafe fn try_dependency(object: *mut ObjectClock, kind: Kind) -> bool {
    let h = header();
    if h.is_null() {
        return false;
    }
    let thread = thread::current();
    // SAFETY: the caller owns the object's clock; the header is this thread's. The bytes are checked to be in the
    // chunk.
    unsafe {
        let clock = (*object).clock.as_ptr();
        let (before, events) = ((*h).clock, (*h).events + 1);
        let (own, last) = (thread_tag((*h).thread), (*object).last.load(Ordering::Relaxed));
        if *clock > before || *clock == 0 || last == own {
            return false;
        }
        let gap = before - *clock;
        let Some((bytes, count)) = short_dependency((*h).events - thread.stored.get(), gap) else { return false };
        if (*h).used + count > (*h).size - CHUNK_HEADER_BYTES || events.is_multiple_of(CHECK_INTERVAL) {
            return false;
        }
        let to = h.cast::<u8>().add((CHUNK_HEADER_BYTES + (*h).used) as usize);
        if count == 1 {
            to.write(bytes[0]);
        } else {
            to.cast::<[u8; 3]>().write(bytes);
        }
        (*h).used += count;
        thread.stored.set(events - 1);
        thread.lock_deps.note(last, *clock);
        thread.lock_deps.old.set(thread.lock_deps.old.get() + u64::from(gap >= OMITTED_GAP_MIN));
        (*h).flags |= OLD_DEP_SEEN;
        (*object).last.store(own, Ordering::Relaxed);
        *clock = before + 1;
        commit(h, *clock, kind);
    }
    true
}

/// Records a lock of an object with an embedded clock. Like [`super::exclusive`], but also stores a new dependency on another
/// thread ([`Record::Dependency`]), so that a replay need not wait for unrelated events.
///
/// # Safety
/// As for [`super::exclusive`], for both words of the object's clock.
pub unsafe fn locked(object: *mut ObjectClock, kind: Kind) {
    // SAFETY: guaranteed by the caller.
    unsafe { locked_by(recorder, object, kind, true) };
}

/// Like [`locked`], but runs no deferred signal handlers. For callers that hold a lock which a handler could need.
///
/// # Safety
/// As for [`locked`].
pub unsafe fn locked_no_signals(object: *mut ObjectClock, kind: Kind) {
    // SAFETY: guaranteed by the caller.
    unsafe { locked_by(recorder_no_signals, object, kind, true) };
}

/// Like [`locked_no_signals`], for an event that a replay must not run before all events up to the clock value `latest`.
///
/// # Safety
/// As for [`locked`].
pub(crate) unsafe fn locked_after_all(object: *mut ObjectClock, latest: u64, kind: Kind) {
    let thread = thread::current();
    // SAFETY: guaranteed by the caller.
    unsafe {
        // With one more the event has a clock jump that the object's clock does not explain.
        thread.join_clock(latest.max(thread.clock_base()).max(*(*object).clock.as_ptr()) + 1);
        locked_by(recorder_no_signals, object, kind, false);
    }
}

/// `needs_only_object` says that a replay may run the event as soon as it is the object's next one.
unsafe fn locked_by(
    recorder: impl FnOnce(u64) -> Option<&'static Thread>,
    object: *mut ObjectClock,
    kind: Kind,
    needs_only_object: bool,
) {
    // SAFETY: guaranteed by the caller.
    unsafe {
        if try_locked(object, kind) || try_jump(object, kind) || try_dependency(object, kind) {
            return;
        }
        let clock = (*object).clock.as_ptr();
        let Some(thread) = recorder(*clock) else { return };
        prepare(thread);
        let (base, own, last) =
            (thread.clock_base(), thread_tag(thread.index.get()), (*object).last.load(Ordering::Relaxed));
        let has_joined = base > thread.clock();
        if !needs_only_object {
            thread.lock_deps.note(last, *clock);
        } else if last != own && *clock > thread.lock_deps.until(last) {
            store_dependency(thread, base, (last, *clock));
        } else if has_joined {
            store_object_clock(thread, base, *clock);
        }
        (*object).last.store(own, Ordering::Relaxed);
        let time = stamp(base, *clock).time;
        finish(thread, time, kind);
        *clock = time;
    }
}

/// Stores, unless it may be omitted, that the next event depends on the event at `clock` of thread `last`. `base` is
/// the clock from which the next event starts.
fn store_dependency(thread: &Thread, base: u64, (last, clock): (u64, u64)) {
    let (gap, jumps) = (base.saturating_sub(clock), base.max(clock) != thread.clock());
    let is_old = if jumps { gap > 0 } else { gap >= OMITTED_GAP_MIN };
    let omits_old = set_flags(thread, |flags| flags | if jumps { 0 } else { OLD_DEP_SEEN }) & DEPS_PARTIAL != 0;
    if is_old && omits_old {
        return;
    }
    if !jumps {
        writer::append(thread, Record::Dependency { gap });
    } else if is_old {
        writer::append(thread, Record::Older { gap });
    }
    thread.lock_deps.note(last, clock);
    thread.lock_deps.old.set(thread.lock_deps.old.get() + u64::from(is_old));
}

/// Stores what a replay needs to know the `clock` of the next event's object. The event starts from the clock `base`. The
/// serial level needs no such record, because its replay follows the schedule.
pub(super) fn store_object_clock(thread: &Thread, base: u64, clock: u64) {
    if thread.serial.is_on() || clock > base {
        return;
    }
    if base == thread.clock() {
        writer::append(thread, Record::Dependency { gap: base - clock });
    } else if clock < base {
        writer::append(thread, Record::Older { gap: base - clock });
    }
}

/// Called before an event on an `object` whose lock the thread holds, if a replay uses `enter_tracked` for it.
#[inline(always)]
pub(crate) fn track(object: &ObjectClock) {
    if thread::current_if_known().is_some_and(|it| object.last.load(Ordering::Relaxed) != thread_tag(it.index.get())) {
        store_handover(object);
    }
}

#[inline(never)]
fn store_handover(object: &ObjectClock) {
    let clock = object.clock.load(Ordering::Relaxed);
    // The first event on an object follows none.
    if clock != 0
        && let Some(thread) = recorder_no_signals(clock)
    {
        prepare(thread);
        if thread.finished.get() && !thread.serial.is_on() {
            // The event joins the clocks of all threads again, which would make a record wrong. With a clock jump that the
            // object does not explain, a replay waits for the timestamp.
            thread.join_clock(thread.clock_base().max(clock) + 1);
        } else {
            store_object_clock(thread, thread.clock_base(), clock);
        }
    }
    set_last_thread(object);
}

/// Changes the flags in the thread's current chunk and returns the new flags, or 0 if there is no chunk.
fn set_flags(thread: &Thread, change: impl FnOnce(u8) -> u8) -> u8 {
    if thread.header.get().is_null() {
        return 0;
    }
    // SAFETY: this is the thread's current chunk, and no other thread writes its flags.
    unsafe {
        (*thread.header.get()).flags = change((*thread.header.get()).flags);
        (*thread.header.get()).flags
    }
}

/// Stores the calling thread as the last accessor of an object with an embedded clock. The thread must own the object.
pub fn set_last_thread(object: &ObjectClock) {
    if let Some(thread) = thread::current_if_known() {
        object.last.store(thread_tag(thread.index.get()), Ordering::Relaxed);
    }
}

/// Decides after each check hash whether the thread stores or omits old dependencies from now on.
pub(super) fn hash_stored(thread: &Thread) {
    let flags = set_flags(thread, |flags| flags);
    let (omits_old, had_old) = (flags & DEPS_PARTIAL != 0, flags & OLD_DEP_SEEN != 0);
    let too_many = thread.lock_deps.old.get() > OLD_DEPS_ALLOWANCE + thread.events() / OLD_DEPS_SHARE;
    let from_here = if omits_old { had_old } else { too_many };
    if from_here != omits_old {
        writer::append(thread, if from_here { Record::DepsPartial } else { Record::DepsComplete });
    }
    set_flags(thread, |flags| flags & !(DEPS_PARTIAL | OLD_DEP_SEEN) | if from_here { DEPS_PARTIAL } else { 0 });
}
