//! Starts the copies of the program's output, for the launcher to check.

use relive_rt::state::{control, log, thread};
use relive_sys::linux::syscall::number::{WRITE, WRITEV};
use relive_trace::control::flag;

/// Wraps libc's functions if the launcher checks the output, and no system call is intercepted.
///
/// # Safety
/// Call once, at start-up.
pub(crate) unsafe fn start() {
    if control::process_mode() == control::Mode::Off {
        return;
    }
    let paths = &control::control_block().output_copies;
    if !relive_output_copy::is_wanted(paths) {
        return;
    }
    relive_output_copy::start(paths);
    if control::has_environment() {
        return;
    }
    // SAFETY: the process has one thread, and `copy` makes only raw system calls.
    if unsafe { relive_output_copy::wrap_libc(copy) }.is_none() {
        relive_output_copy::give_up(paths);
        log::line(format_args!("the output of this program is not checked: libc's `write` cannot be patched"));
    }
}

/// Leaves out the messages of an MPI library, in which the thread is not known. Of a rank only `write` and `writev`
/// count, as in the recording that derives a trace from it.
unsafe fn copy(number: usize, arguments: &[usize; 3], result: isize) {
    if thread::current_if_known().is_some() && (matches!(number, WRITE | WRITEV) || !control::has_flag(flag::MPI)) {
        // SAFETY: the wrapper passes a call that has returned.
        unsafe { relive_output_copy::copy(&control::control_block().output_copies, number, arguments, result) };
    }
}
