//! Signals at the serial level, which are delivered at an exact position.
//!
//! A deferred signal makes its thread stop at the next tick. The scheduler logs that position and sends the signal
//! again, and the kernel delivers it before the next instruction. The handler then records the delivery event. A replay
//! stops at the same position and does the same.

use super::{deferred, siginfo};
use crate::gate::{kernel_clock, record};
use crate::state::control::{self, Mode};
use crate::state::object_clock::{Internal, internal};
use crate::state::thread::Thread;
use relive_order::Kind;
use relive_sys::linux::signal::{Info, queue};

/// Whether the thread has a deferred signal for its next tick.
pub(crate) fn is_pending(thread: &Thread) -> bool {
    thread.signals.is_due()
}

/// Takes the deferred signal whose handler can run at the thread's current stop. Runs natively.
pub(crate) fn take(thread: &Thread) -> Option<Info> {
    if is_pending(thread) { deferred::take_deliverable(thread) } else { None }
}

/// Sends the thread a signal that arrives when it leaves its current stop. Runs natively.
pub(crate) fn send(thread: &Thread, info: &Info) {
    thread.signals.positioned.set(info);
    queue(control::pid(), thread.tid.get(), info);
}

/// Returns whether this is the signal that [`send`] has sent. If so, records or replays its delivery, and puts the
/// right `siginfo_t` into `info`.
pub fn arrived(thread: &Thread, info: &mut Info) -> bool {
    if !thread.signals.positioned.take(info) {
        return false;
    }
    if control::mode() == Mode::Replay {
        deferred::replay_event(thread, info);
        return true;
    }
    thread.signals.delivered.set(thread.signals.delivered.get().wrapping_add(1));
    deferred::defer_past_next_event(thread);
    siginfo::record_siginfo(thread, info);
    // The sender may be another process, or the signal may report the exit of one.
    kernel_clock::may_have_waited();
    record::shared(&internal(Internal::Signals).clock, Kind::Deliver);
    true
}
