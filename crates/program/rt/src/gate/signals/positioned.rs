//! Signals at the serial level, which are delivered at an exact position.
//!
//! A deferred signal makes its thread stop at the next tick. The scheduler logs that position and sends the signal
//! again, and the kernel delivers it before the next instruction. The handler then records the delivery event. A replay
//! stops at the same position and does the same.

use super::{deferred, siginfo};
use crate::gate::{kernel_clock, record};
use crate::state::checked_memory;
use crate::state::control::{self, Mode};
use crate::state::object_clock::{Internal, internal};
use crate::state::thread::Thread;
use relive_dbi::{Context, Gpr};
use relive_order::Kind;
use relive_sys::image::address_map::{STACK_END, STACK_MAX};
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
pub(crate) fn send(thread: &Thread, info: &Info, stopped: &Context) {
    clear_below(thread, stopped.general[usize::from(Gpr::RSP.number())] as usize);
    thread.signals.positioned.set(info);
    queue(control::pid(), thread.tid.get(), info);
}

/// Zeroes the stack that the signal's first arrival has used, which a replay lacks. The handler's frames will lie there,
/// and a garbage collector scans the words that they leave uninitialised.
fn clear_below(thread: &Thread, pointer: usize) {
    const RED_ZONE: usize = 128;
    /// `SIGSTKSZ`, which holds the signal's frame and that of the `SIGSYS` at its return.
    static ZEROS: [u8; 8192] = [0; 8192];
    if !control::has_environment() || control::quirks().keeps_frames_of_deferred_signals {
        return;
    }
    // A coroutine's stack and an alternate stack may end sooner, with no guard.
    let own = thread.stack.get().map_or(STACK_END - STACK_MAX..STACK_END, |it| it.bottom()..it.bottom() + it.size());
    if own.contains(&pointer) && thread.altstack.get().is_none() {
        let start = (pointer - RED_ZONE - ZEROS.len()).max(own.start);
        checked_memory::write(start, &ZEROS[..(pointer - RED_ZONE).saturating_sub(start)]);
    }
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
