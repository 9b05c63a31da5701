//! The fast path for mutex locks and unlocks in the detection pass.
//!
//! These are nearly all events of a program that has many. This path skips the tests that only other events need, and
//! copies no clock.

use super::{Detector, key};
use crate::openmp::Direction;
use crate::{memory, redundant_unlocks, release_epoch};
use relive_happens_before::Clock;
use relive_rt::state::object_clock::ObjectClock;
use relive_rt::state::thread;

/// Enters the detector and runs `action` for the calling thread, the mutex whose object clock is at address `cell`, and
/// its key.
#[inline(always)]
fn with_mutex(cell: usize, direction: Direction, action: impl FnOnce(&Detector, u32, &ObjectClock, u64)) {
    // SAFETY: the observer keeps the object clock borrowed until this returns.
    let cell = unsafe { &*(cell as *const ObjectClock) };
    let (state, me, key) = (Detector::get(), thread::current().index.get(), key(cell));
    let _entry = state.entry_lock.enter(me);
    state.quiescence.before_event(me, &state.clocks);
    if state.openmp.is_in_allocator(me) {
        return;
    }
    // The record is usually in another core's cache. Prefetch it while the segment is submitted.
    if let Some(record) = state.clocks.address_of(key) {
        memory::prefetch_for_write(record);
    }
    state.check_skipped_unlock(me, cell);
    state.synchronise_in_chunk(me, key, Some(direction), || action(state, me, cell, key));
    // A quiescent phase ends at an event, so its worker must not skip any.
    if state.may_speculate() && super::has_events() && !state.quiescence.is_worker(me) {
        redundant_unlocks::set_segment(state.clocks.with_current(me, Clock::epoch));
    }
}

impl Detector {
    /// Reports a misspeculation if the thread needs the edge of a skipped unlock of this object.
    #[inline(always)]
    pub(super) fn check_skipped_unlock(&self, me: u32, cell: &ObjectClock) {
        if release_epoch::last_skipped(cell).is_some()
            && self.clocks.with_current(me, |clock| redundant_unlocks::is_missed(cell, clock))
        {
            self.report_misspeculation();
        }
    }
}

/// Handles a lock by the calling thread that may add an edge. Runs natively.
pub(crate) extern "C" fn locks(cell: usize) {
    with_mutex(cell, Direction::ACQUIRE, |state, me, cell, key| {
        let Some(last) = release_epoch::last(cell) else { return state.ended(state.clocks.acquire(me, key)) };
        if !state.clocks.with_current(me, |clock| clock.happens_after(last)) {
            state.submit(me);
            state.clocks.acquire_in_place(me, key);
        }
        state.clocks.with_current(me, |clock| release_epoch::cache_component(clock, last.thread()));
    });
}

/// Handles an unlock by the calling thread. Runs natively.
pub(crate) extern "C" fn unlocks(cell: usize) {
    with_mutex(cell, Direction::RELEASE, |state, me, cell, key| {
        state.submit_with(
            me,
            #[inline(always)]
            |clock| state.check_inline(clock),
        );
        release_epoch::released(cell, state.clocks.release(me, key));
    });
}
