//! System calls that come from the cancellation stub of glibc 2.41 and later ([`cancellable`]).
//!
//! They are recorded and replayed like all others, but the kernel is entered through [`cancellable::call`]. A thread
//! that is cancelled there unwinds before anything is recorded, so the trace has the same records as on older versions.

use crate::environment::dispatch::handle_patched_call;
use crate::state::thread;
use relive_patch::syscalls::{Answer, cancellable};
use relive_sys::interpose::runtime_stack;

/// Activates the selection of cancellable calls once the stub is patched.
pub(crate) fn install() {
    if cancellable::is_active() {
        cancellable::select_calls_with(take_selection);
    }
}

/// Whether this is the call that the stub asked for, and not one that the runtime makes for itself on the way. The
/// answer is yes only once, so neither a signal handler that interrupts the call nor a `longjmp` out of it inherits the
/// selection.
fn take_selection(number: usize) -> bool {
    let Some(thread) = thread::current_if_known() else { return false };
    let selected = &thread.cancellation.system_call;
    selected.get() == Some(number) && selected.take().is_some()
}

/// The handler of the stub's site.
pub(crate) unsafe extern "C" fn on_site(number: usize, arguments: *const [usize; 6], _back: *const usize) -> Answer {
    // SAFETY: the arguments are forwarded unchanged; an `Answer` is two words.
    unsafe { runtime_stack::run(handle_site, number, arguments.addr(), 0, 0, 0) }
}

unsafe extern "C" fn handle_site(number: usize, arguments: usize, _: usize, _: usize, _: usize) -> Answer {
    // SAFETY: the site's stub saved the program's arguments in its frame.
    let arguments = unsafe { &*(arguments as *const [usize; 6]) };
    let select = |call| thread::current_if_known().map(|it| it.cancellation.system_call.replace(call));
    // SAFETY: the program's own call, from the stub.
    Answer::done(unsafe {
        match select(Some(number)) {
            Some(interrupted) => {
                let result = handle_patched_call(number, arguments);
                select(interrupted);
                result
            }
            // The calls of a thread that the runtime does not know are not recorded.
            None if cancellable::is_active() => cancellable::call(number, arguments),
            None => handle_patched_call(number, arguments),
        }
    })
}
