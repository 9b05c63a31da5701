//! The end of a thread's start routine.
//!
//! This is not the true end of the thread, for which there is no hook. Destructors of thread-specific data still run
//! afterwards, and signals can still arrive.

use crate::gate::operation::Action;
use crate::gate::signals::deferred;
use crate::gate::{kernel_clock, replay};
use crate::state::control::{self, Mode};
use crate::state::slow_path;
use crate::state::thread::{self, Thread};
use crate::stream::{unsupported, writer};
use crate::upcalls;
use core::sync::atomic::Ordering;
use relive_trace::control::turn as state;
use relive_trace::layout::{THREAD_FINISHED, end};

/// Called when the start routine has returned or the thread is being unwound. Returns whether a replay must make this
/// thread the last of its process to exit, because it was the last in the recording and so ran the exit handlers.
pub fn thread_finished() -> bool {
    let Some(thread) = thread::current_if_known() else { return false };
    if thread.cancellation.is_async_cancelled() && unsupported::has_ended() {
        // The recording was cut off at the cancellation, when this thread had not ended. None of its own events says
        // so.
        thread.join_clock(thread::clock_of_all() + 1);
    }
    // Deferred signals would be lost when the thread exits.
    match control::mode() {
        Mode::Record => deferred::deliver_if_deferred(thread),
        Mode::Replay => replay::deliver_before_event(),
        Mode::Off => {}
    }
    upcalls::retire_stack(thread);
    kernel_clock::may_wake();
    mark_finished(thread);
    // Counting a call distinguishes later signals from those that interrupted the routine, even with no operation
    // between.
    thread.count_call();
    // More signals may have arrived meanwhile, and there may be no next operation.
    match control::mode() {
        Mode::Record => deferred::deliver_if_deferred(thread),
        Mode::Replay => {
            replay::deliver_due();
            replay::deliver_async();
        }
        Mode::Off => {}
    }
    if control::mode() != Mode::Replay {
        return false;
    }
    Action::Finishes.report();
    let recorded = control::plan().process(control::process());
    let last = recorded.end == end::EXITED && recorded.exit_thread == thread.index.get();
    if !last {
        thread.replay.slot().state.store(state::ENDED, Ordering::Release);
    }
    last && !thread.serial.is_on()
}

/// Marks the thread as having left its start routine.
fn mark_finished(thread: &Thread) {
    thread.finished.set(true);
    writer::append_tally(thread);
    slow_path::raise(slow_path::FINISHED);
    if !thread.header.get().is_null() {
        // SAFETY: this is the thread's own current chunk.
        unsafe { (*thread.header.get()).flags |= THREAD_FINISHED };
    }
}
