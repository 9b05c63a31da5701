//! Ends the scheduling of a recorded process in which a thread has left the translator, or of which only a `vfork` child is left.
//!
//! The scheduler no longer sees such a thread's futex calls, nor can it end its run, so the others would wait for ever. The
//! recording has ended by then. All threads wake up, as futexes allow, and from then on the kernel schedules them.

use super::queue::{self, Queue};
use crate::state::thread::Thread;
use crate::state::{control, log};
use crate::stream::writer;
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

/// Lets the calling `vfork` child go on if its parent has died, because no thread is left to schedule it.
pub(super) fn leave_if_orphaned(thread: &Thread) {
    if thread.vfork.has_parent.load(SeqCst) != 0 {
        return;
    }
    // Its stream belongs to a process whose trace may be sealed by now.
    writer::go_on_unrecorded(thread);
    thread.vfork.is_left_out.set(true);
    leave_scheduler();
    log::unrecorded(format_args!(
        "process {} has ended before its vfork child {} executed a program; the child goes on unrecorded",
        control::pid(),
        syscall::getpid()
    ));
}
