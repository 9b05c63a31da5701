//! Signals whose handlers must run before a system call returns.
//!
//! Most signals are deferred to the thread's next operation (`deferred`), and the program can't tell that from a signal
//! that came a little later. It can tell if the call itself sent, raised or unblocked the signal, or failed with
//! `EINTR` because of it, or has read what the sender of a `kill` wrote afterwards.
//! Such a signal is deferred only until the call is recorded. A [`RETURNS`] record before its
//! `Signal` record tells the replay to deliver it at the return of that call.

use super::masks;
use crate::gate::replay::syscalls;
use crate::gate::signals;
use crate::gate::signals::deferred::{self, AtReturn};
use crate::state::control::{self, Mode};
use crate::state::slow_path;
use crate::state::thread::{self, Thread};
use relive_sys::abi::tls;
use relive_sys::linux::constants::neg_errno::EINTR;
use relive_syscall_table::{Call, Order};

#[cfg(doc)]
use relive_trace::record::RETURNS;

/// Whether the calling thread has deferred signals.
#[inline]
pub(crate) fn has_deferred() -> bool {
    tls::get::<{ tls::SLOW_PATH }>() & slow_path::SIGNAL != 0
}

/// Called during recording when a call that has a record is about to return `result`. Runs the handlers that are tied
/// to the call. `sends` says that the call sends a signal.
#[inline]
pub(crate) fn recorded(thread: &Thread, number: usize, result: isize, sends: bool) {
    if sends {
        deferred::count_send(thread);
    }
    if has_deferred() {
        let was_raised = thread.signals.raised_by_call.take();
        // A replay may repeat or skip a wait that timed out, so no handler can be tied to one.
        let timed_out = result == 0 && syscalls::may_time_out(number);
        let reads =
            matches!(relive_syscall_table::row(number).order, Some(Order::Acquires | Order::Awaits | Order::Reaps));
        let sees_sender = reads && result >= 0 && thread.signals.is_from_kill.get();
        if (sends || was_raised || sees_sender || result == EINTR) && !timed_out {
            deferred::deliver_at_return(thread, 0);
        }
    }
}

/// A call is about to return `result`. `is_recorded` says that it has a record; `wait` is what [`masks::Wait::begin`]
/// returned.
#[inline]
pub(crate) fn returns(
    thread: &Thread,
    (number, arguments, result): (usize, &[usize; 6], isize),
    row: &Call,
    is_recorded: bool,
    wait: Option<masks::Wait>,
) {
    let deliver = || match control::mode() {
        Mode::Record if is_recorded => recorded(thread, number, result, row.sends_signal()),
        Mode::Replay => signals::replay::deliver_at_return(0),
        _ => {}
    };
    match wait {
        Some(wait) => wait.end(number, arguments, result, deliver),
        None => deliver(),
    }
}

/// `rt_sigprocmask` has unblocked the signals in `unblocked`. The call has no record, so the thread counts such calls.
pub(super) fn mask_changed(unblocked: u64) {
    let Some(thread) = thread::current_if_known() else { return };
    let is_event = thread.signals.mask_call_is_event.take();
    if unblocked == 0 || is_event || thread.passthrough.get() || thread.forking.get().is_some() {
        return;
    }
    thread.signals.unblockings.set(thread.signals.unblockings.get() % AtReturn::UNBLOCKINGS_MAX + 1);
    let count = thread.signals.unblockings.get();
    match control::mode() {
        Mode::Record if thread.signals.has_any_of(unblocked) => {
            deferred::deliver_at_return(thread, count);
        }
        Mode::Replay => signals::replay::deliver_at_return(count),
        _ => {}
    }
}
