//! Crossings between the program and the opaque library, other than calls of its interface: callbacks, signal
//! handlers and destructors.
//!
//! Each changes whether the thread is [`opaque`], and at the serial level whether it has a run.

use crate::scheduler::{self, outside};
use crate::state::{opaque, thread};
use relive_sys::interpose::runtime_stack;

/// The thread had no run. This is the highest bit of an opaque depth, which nesting never reaches.
const WAS_OUTSIDE: usize = 1 << 15;

/// Lets a thread that is in the library run a function of the program. Returns what [`leave_program`] needs; `None` if
/// the thread is not in the library, or is one of the library's own.
pub fn enter_program() -> Option<usize> {
    let depth = opaque::suspend()?;
    Some(if outside::begin_run() { depth | WAS_OUTSIDE } else { depth })
}

/// Ends an [`enter_program`] that returned `state`.
pub fn leave_program(state: usize) {
    if state & WAS_OUTSIDE != 0 {
        outside::end_run();
    }
    opaque::resume(state & !WAS_OUTSIDE);
}

/// Called before a destructor or an exit handler of the library.
pub extern "C" fn enter_library() {
    outside::end_run();
    opaque::enter();
}

/// Ends an [`enter_library`].
pub extern "C" fn leave_library() {
    opaque::leave();
    outside::begin_run();
    // The other ticks of `before_destructors` may come next.
    scheduler::unrepeatable_code_begins();
}

/// Runs before the destructors of each module of the program. The library leaves other lists of handlers in libc than a
/// replay has, so the last module's `__cxa_finalize` may have made other ticks.
pub extern "C" fn before_destructors() {
    runtime_stack::with(|| thread::current_if_known().map(scheduler::anchor));
    runtime_stack::with(scheduler::unrepeatable_code_begins);
}
