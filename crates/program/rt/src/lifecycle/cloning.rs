//! The hook for the moment at which the kernel creates a thread.
//!
//! The creation event comes earlier, before the new thread's stack is set up.

use super::Child;
use crate::gate::operation::Action;
use crate::state::control::{self, Mode};
use crate::state::{filters, thread};

/// Sets the clock with which `child` starts.
///
/// # Safety
/// `child` must be the state of a thread that does not run yet.
pub(super) unsafe fn starts_at(child: Child, time: u64) {
    // SAFETY: guaranteed by the caller.
    unsafe {
        if !(*child).header.get().is_null() {
            (*(*child).header.get()).clock = time;
            (*(*child).header.get()).start_clock = time;
        }
    }
}

/// Called just before the `clone` of a new thread. Gives the child its seccomp filter, and orders it after the events that its creation has taken so
/// far, such as mapping a stack. Otherwise those events and the child's first one would wait for each other in a
/// replay.
pub fn about_to_clone() {
    // SAFETY: the pointer is null, or the state of the new thread, which does not run yet.
    filters::bequeath(thread::current_if_known().and_then(|thread| unsafe { thread.newborn.get().as_ref() }));
    if let Some(thread) = thread::current_if_known()
        && !thread.newborn.get().is_null()
    {
        // SAFETY: the new thread does not run yet.
        unsafe {
            match control::mode() {
                Mode::Record => starts_at(thread.newborn.get(), thread.clock()),
                // The creator's writes to the new stack happen before everything that the new thread does.
                Mode::Replay => Action::CreatesThread((*thread.newborn.get()).index.get()).report(),
                Mode::Off => {}
            }
        }
    }
}
