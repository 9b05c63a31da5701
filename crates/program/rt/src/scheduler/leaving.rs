//! Ends the scheduling of a recorded process in which a thread has left the translator.
//!
//! The scheduler no longer sees that thread's futex calls, nor can it end its run, so the others would wait for ever. The
//! recording has ended by then. All threads wake up, as futexes allow, and from then on the kernel schedules them.

use super::queue::{self, Queue};
use core::sync::atomic::{AtomicBool, Ordering::SeqCst};
use relive_sys::linux::syscall;

static HAS_LEFT: AtomicBool = AtomicBool::new(false);

/// Whether the threads of this process run freely.
#[inline]
pub(super) fn has_left() -> bool {
    HAS_LEFT.load(SeqCst)
}

/// Takes all threads of this process out of the run queue.
pub(crate) fn leave_scheduler() {
    let mut queue = Queue::lock(syscall::gettid());
    HAS_LEFT.store(true, SeqCst);
    for (index, member) in queue.of_process() {
        queue.remove(index);
        queue::ring(&member.bell);
    }
}
