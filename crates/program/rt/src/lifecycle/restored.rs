//! The start of the threads and processes that a replay restores from snapshots. Their creation is not in the trace.

use super::{announce_child_process, begin_replay, enter_replay};
use crate::gate::operation::Action;
use crate::gate::replay::syscalls;
use crate::state::control;
use crate::state::thread::{self, Thread};
use relive_trace::layout::NONE;
use relive_trace::saved_process::Progress;

/// Moves the state of a thread that has not run yet to its place in the snapshot.
pub(crate) fn resume(thread: &Thread, saved: &Progress) {
    thread.replay.restore(saved);
    thread.children.set(saved.children);
    thread.adopted.set(if saved.has_children { NONE } else { saved.children });
    thread.start.set([saved.is_created.into(); 2]);
}

/// Returns the state for a further thread of the process.
pub(crate) fn prepare(saved: &Progress) -> Option<&'static Thread> {
    let planned = control::plan().thread(saved.index);
    // SAFETY: the state is new, and lives as long as its thread.
    let state = unsafe { &*thread::allocate(saved.index, planned.parent, planned.child_number)? };
    begin_replay(state, saved.index);
    resume(state, saved);
    Some(state)
}

/// Makes `state` the calling thread's, unless that is the first thread and has it already.
///
/// # Safety
/// No other thread may have that state.
pub(crate) unsafe fn thread_started(state: &Thread, handle: usize) {
    if thread::current_if_known().is_none() {
        // SAFETY: guaranteed by the caller.
        unsafe {
            thread::announce(state, handle);
            thread::adopt(state);
        }
        enter_replay(state);
        Action::Starts.report();
    }
    syscalls::publish_if_done();
}

/// Called before the process is started whose first thread is `index`.
pub(crate) fn announce_process(index: u32) {
    announce_child_process(index, 0);
}
