//! Tells a program that only probes for a refused call from one that needs it.
//!
//! The refusal of a call that [has substitutes](relive_syscall_table::has_substitutes) is not reported at once. What the
//! thread does next decides: if it turns to a substitute, the call was a probe. Anything else gets the line, also a crash.

use super::denied;
use crate::state::log;
use crate::state::thread::{self, Thread};
use relive_syscall_table::{Denied, Sequel};
use relive_trace::interference::Kind;

/// Defers the report of a refusal. Returns whether it did.
pub(super) fn defer(number: usize, denied: Denied, errno: u16) -> bool {
    let (true, Some(thread)) = (relive_syscall_table::has_substitutes(number), thread::current_if_known()) else {
        return false;
    };
    log::interferes(Kind::Probe, format_args!("it has refused a call of {denied}"));
    thread.possible_probe.set(Some((denied, errno)));
    true
}

/// Called before each system call of a recorded thread.
#[inline]
pub(super) fn before_call(thread: &Thread, number: usize) {
    if thread.possible_probe.get().is_some() {
        match Sequel::of(number) {
            Sequel::Substitute => thread.possible_probe.set(None),
            Sequel::Housekeeping => {}
            Sequel::Other => give_up(),
        }
    }
}

/// Reports the refusal that the calling thread has deferred, if any.
#[cold]
pub(crate) fn give_up() {
    if let Some((denied, errno)) = thread::current_if_known().and_then(|thread| thread.possible_probe.take()) {
        denied::report(denied, errno);
    }
}
