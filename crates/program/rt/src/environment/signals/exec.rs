//! Carries the state of the reserved signals (see `masks.rs`) across `execve`.
//!
//! The kernel keeps the mask, pending signals and `SIG_IGN` for the new image, but knows none of them for reserved
//! signals. So the old image gives that state to the kernel just before the call, and the new image takes it back when
//! it starts.

use super::{masks, pending};
use crate::environment::code::faults;
use crate::state::control;
use relive_sys::linux::signal::inherited::Inherited;
use relive_sys::linux::signal::{self, Info, SI_USER, numbers};

/// Runs `execve`, which returns only if it fails. `execve` must make no system call outside the runtime's code.
pub(crate) fn with_kernel_state(execve: impl FnOnce() -> isize) -> isize {
    let (blocked, ignored) = (masks::blocked(), faults::ignored() & masks::emulated());
    let actions = signal::inherited::ignore(ignored);
    numbers(blocked).for_each(signal::block);
    pending::release(blocked);
    let result = execve();
    actions.restore();
    if blocked != 0 {
        signal::unblock(blocked);
    }
    result
}

/// Takes over what the image inherited.
pub(crate) fn start(inherited: Inherited) {
    let emulated = masks::emulated();
    masks::store(inherited.blocked);
    faults::start(inherited.ignored & emulated);
    for number in numbers(inherited.pending & emulated) {
        let mut info = Info::new(number as i32, SI_USER);
        info.pid = control::pid() as i32;
        pending::keep_for_process(&info);
    }
}
