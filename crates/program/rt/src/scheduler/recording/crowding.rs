//! Measures how long threads that could compute wait for their turns. The launcher tells the user if that is long.

use super::Queue;
use crate::state::control;
use crate::state::thread::Thread;
use core::sync::atomic::AtomicU64;
use core::sync::atomic::Ordering::Relaxed;
use relive_sys::linux::clock;

/// No slice is longer. A longer time between two preemptions was not spent computing in turns.
const SLICE_NS_MAX: u64 = 200_000_000;

static LAST_PREEMPTION: AtomicU64 = AtomicU64::new(0);

/// Called when `thread` has used up its slice.
pub(super) fn slice_ends(thread: &Thread) {
    let runnable = Queue::lock(thread.tid.get()).runnable().count() as u32;
    if runnable < 2 {
        return;
    }
    let now = clock::monotonic_ns();
    let length = now.saturating_sub(LAST_PREEMPTION.swap(now, Relaxed));
    if length <= SLICE_NS_MAX {
        let scheduler = &control::control_block().scheduler;
        scheduler.crowded_ns.fetch_add(length, Relaxed);
        scheduler.crowd.fetch_max(runnable, Relaxed);
    }
}
