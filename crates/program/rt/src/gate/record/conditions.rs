//! Records the events of condition variables and streams with their dependencies, so that a replay need not wait for all
//! threads.
//!
//! Most programs signal while they hold the mutex. The order on the mutex then implies that on the condition variable, and
//! no record is needed. No lock protects the variable's clock, so its last event is noted with its timestamp, and the note
//! counts only while that is the clock's value.

use super::lock_deps::store_object_clock;
use super::{finish, prepare, recorder};
use crate::scheduler;
use crate::state::object_clock::{ObjectClock, pack_event, thread_tag, unpack_event};
use crate::state::thread::Thread;
use core::sync::atomic::AtomicU64;
use core::sync::atomic::Ordering::{AcqRel, Acquire, Relaxed};
use relive_order::{Kind, stamp};

const NOTES: usize = 1 << 10;

/// The thread and the timestamp of the last event, by the address of a variable's clock.
static LAST_EVENTS: [AtomicU64; NOTES] = [const { AtomicU64::new(0) }; NOTES];

fn last_event(condition: &ObjectClock) -> &'static AtomicU64 {
    &LAST_EVENTS[core::ptr::from_ref(condition).addr() / size_of::<ObjectClock>() % NOTES]
}

/// The tag of the thread whose event has set the clock of `condition` to `clock`, if that is known.
fn last_thread(condition: &ObjectClock, clock: u64) -> Option<u64> {
    let (index, time) = unpack_event(last_event(condition).load(Relaxed))?;
    (time == clock).then(|| thread_tag(index))
}

/// Whether the earlier dependencies of `thread` imply that it comes after the event that has set that clock.
fn is_implied(thread: &Thread, condition: &ObjectClock, clock: u64) -> bool {
    let is_before = |last| last == thread_tag(thread.index.get()) || clock <= thread.lock_deps.until(last);
    clock == 0 || last_thread(condition, clock).is_some_and(is_before)
}

/// Records a signal, a broadcast or an event on a stream's lock, which a replay enters with `enter_tracked`.
pub fn tracked(condition: &ObjectClock, kind: Kind) {
    let Some(thread) = recorder(condition.clock.load(Relaxed)) else { return };
    thread.tally[kind.family() as usize].update(|count| count + 1);
    prepare(thread);
    let base = thread.clock_base();
    let (Ok(clock) | Err(clock)) = condition.clock.try_update(AcqRel, Relaxed, |clock| Some(stamp(base, clock).time));
    let time = stamp(base, clock).time;
    if base > thread.clock() || !is_implied(thread, condition, clock) {
        store_object_clock(thread, base, clock);
    }
    last_event(condition).store(pack_event(thread.index.get(), time), Relaxed);
    finish(thread, time, kind);
    scheduler::recorded_event(thread, kind);
}

/// Records the end of a wait, which a replay enters with `enter_waking`.
///
/// # Safety
/// The calling thread must hold the mutex, which protects both words of its clock.
pub unsafe fn wakes(mutex: *mut ObjectClock, condition: &ObjectClock) {
    // SAFETY: guaranteed by the caller.
    let (clock, last) = unsafe { ((*mutex).clock.as_ptr(), (*mutex).last.load(Relaxed)) };
    // SAFETY: as above.
    let unlocked = unsafe { *clock };
    let Some(thread) = recorder(unlocked) else { return };
    prepare(thread);
    let signalled = condition.clock.load(Acquire);
    let mut base = thread.clock_base().max(signalled);
    let is_before_unlock = signalled <= unlocked && last_thread(condition, signalled) == Some(last);
    if is_before_unlock || is_implied(thread, condition, signalled) {
        if unlocked != base {
            store_object_clock(thread, base, unlocked);
        }
    } else if !thread.serial.is_on() {
        // A replay must wait for the signal too, so the mutex's clock must not explain the timestamp.
        base = base.max(unlocked + 1);
    }
    // No handler may run from here on, or its event would get the record above.
    let time = stamp(base, unlocked).time;
    thread.tally[Kind::Wake.family() as usize].update(|count| count + 1);
    finish(thread, time, Kind::Wake);
    // SAFETY: as above.
    unsafe { *clock = time };
    scheduler::recorded_event(thread, Kind::Wake);
    condition.clock.fetch_max(time, AcqRel);
    last_event(condition).store(pack_event(thread.index.get(), time), Relaxed);
}
