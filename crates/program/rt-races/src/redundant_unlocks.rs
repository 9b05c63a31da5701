//! Skips redundant unlocks, so that they end no segment.
//!
//! The next thread to lock a mutex usually happens after its unlock already, through another mutex that the same thread
//! unlocked later. Happens-before is the same without such an edge, and the trace lists the events at which the
//! necessary edges begin (`relive_trace::edge_sources`). At all other unlocks the thread does not enter the detector.
//! It stores its current epoch in the mutex (`release_epoch.rs`) and stays in that segment.
//!
//! This is a speculation. If a thread reaches such a mutex and does not happen after that segment, the detection pass
//! is repeated without speculation, so the findings never depend on it.
//!
//! A wake-up from a condition wait relocks its mutex without recording a dependency. Once a thread has waited with a
//! mutex, none of its unlocks is skipped.

use super::release_epoch;
use core::cell::{Cell, RefCell};
use relive_happens_before::{Clock, Epoch};
use relive_rt::state::object_clock::ObjectClock;
use relive_rt::state::thread::Local;
use relive_rt::state::{control, thread};
use relive_trace::edge_sources::Sources;

/// A thread's state for skipping redundant unlocks.
#[derive(Debug)]
struct RedundantUnlocks {
    /// The thread's current segment, or `None` if it must enter the detector to find out.
    segment: Cell<Option<Epoch>>,
    sources: RefCell<Sources<'static>>,
}

static STATE: Local<RedundantUnlocks> = Local::new(|thread| {
    let plan = control::plan();
    let sources = Sources::new(plan.edge_sources(plan.thread(thread.index.get())));
    RedundantUnlocks { segment: Cell::new(None), sources: RefCell::new(sources) }
});

/// Skips the calling thread's unlock of this mutex if it is redundant. Returns false if the detector must handle it.
#[inline(always)]
pub(super) fn try_skip(cell: &ObjectClock) -> bool {
    let Some(thread) = thread::current_if_known() else { return false };
    let Some(state) = STATE.existing(thread) else { return false };
    let Some(segment) = state.segment.get() else { return false };
    // A thread that happens after this segment must also happen after all earlier releases of the mutex.
    let skips = !state.sources.borrow_mut().has(thread.replay.events())
        && !release_epoch::was_waited_with(cell)
        && release_epoch::adds_no_edge(cell);
    if skips {
        release_epoch::unlock_skipped(cell, segment);
    }
    skips
}

/// Notes that the calling thread stays in `segment` until it next enters the detector.
#[inline(always)]
pub(super) fn set_segment(segment: Epoch) {
    STATE.of(thread::current()).segment.set(Some(segment));
}

/// Forgets the calling thread's segment, which may be about to end.
#[inline(always)]
pub(super) fn clear_segment() {
    if let Some(state) = STATE.existing(thread::current()) {
        state.segment.set(None);
    }
}

/// Resets the state in a fork child, where the thread has a new identity.
pub(super) fn forked() {
    STATE.abandon(thread::current());
}

/// True if the object's last unlock was skipped and the segment with `clock` needed its edge.
pub(super) fn is_missed(cell: &ObjectClock, clock: &Clock) -> bool {
    // What the parent did before the fork cannot race with anything in this process.
    let is_here = |thread| {
        thread < control::control_block().thread_count && control::plan().thread(thread).process == control::process()
    };
    release_epoch::last_skipped(cell).is_some_and(|last| !clock.happens_after(last) && is_here(last.thread()))
}
