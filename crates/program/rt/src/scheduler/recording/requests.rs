//! Lets translated code of the runtime ask for a stop of its thread.

use crate::scheduler::sampling;
use crate::state::slow_path;
use crate::state::thread::Thread;
use relive_trace::stalls::Kind;

/// Makes the thread stop at its next tick.
pub(crate) fn request_stop(thread: &Thread) {
    thread.serial.progress().allow(0);
}

/// Under `--chaos`, makes the thread's next tick a point. Called at each synchronisation.
pub(crate) fn request_point(thread: &Thread) {
    if sampling::has_points(thread) {
        thread.serial.recording.is_at_point.set(true);
        thread.serial.recording.script.has_synchronised.set(true);
        thread.serial.recording.stalls.due.update(|kind| kind.or(Some(Kind::Point)));
        request_stop(thread);
    }
}

/// Called in a thread before its first instruction. Its events become points, if it has any.
pub(in crate::scheduler) fn start_points(thread: &Thread) {
    if sampling::has_points(thread) {
        slow_path::raise(slow_path::CHAOS);
    }
    // A script counts from the last point, so one must come before any preemption.
    request_point(thread);
}

/// Like [`request_point`], for an event. Those are so frequent that they are sampled.
pub(crate) fn request_point_at_event(thread: &Thread) {
    if sampling::takes_event(thread) {
        request_point(thread);
    }
}

/// Like [`request_point`], when the thread has woken another one.
pub(crate) fn request_point_after_wake(thread: &Thread) {
    request_point(thread);
    thread.serial.recording.stalls.due.update(|kind| kind.and(Some(Kind::AfterWake)));
}
