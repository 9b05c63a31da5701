//! Ends a recording at a foreign thread or an unsupported call.
//!
//! libc and the program can create threads without going through an interceptor, for example by a raw `clone` or as
//! helpers for asynchronous I/O. The operations of such a foreign thread on a recorded object can't be ordered, so the
//! recording is cut off there. It excludes all later events but includes all earlier ones, so every other thread keeps
//! writing.

use crate::state::control::{self, Mode};
use crate::state::{log, thread};
use crate::stream::{chunk, writer};
use core::sync::atomic::{AtomicBool, Ordering};
use relive_sys::linux::syscall;
use relive_trace::layout::stop;

static ENDED: AtomicBool = AtomicBool::new(false);

/// Whether the recording ended because of something that can't be recorded.
pub fn has_ended() -> bool {
    ENDED.load(Ordering::Relaxed)
}

fn end_recording(clock: u64) -> bool {
    ENDED.store(true, Ordering::Relaxed);
    chunk::cut(stop::REFUSED, clock)
}

/// Ends the recording because a foreign thread has used an object whose clock is `clock`.
///
/// Every event that this can influence is later than both the object's clock and the smallest thread clock. So a cutoff
/// at the larger of the two loses nothing that could be replayed.
#[cold]
#[inline(never)]
pub fn on_foreign_thread(clock: u64) {
    if control::mode() != Mode::Record {
        return;
    }
    let mut slowest = u64::MAX;
    thread::each(|t| {
        slowest = slowest.min(t.clock());
        true
    });
    let cut = if slowest == u64::MAX { clock } else { clock.max(slowest) };
    if end_recording(cut) {
        log::line(format_args!(
            "recording of process {} ends here: kernel thread {}, which was not made by pthread_create or thrd_create, \
             uses a recorded object; the program goes on",
            control::pid(),
            syscall::gettid()
        ));
    }
}

/// What follows the message about something that only the interceptors cannot handle.
fn advice() -> &'static str {
    let is_useless = crate::state::level::is_syscall_level() || control::has_flag(relive_trace::control::flag::MPI);
    if is_useless { "" } else { "; try --level syscall" }
}

/// Ends the recording, with a message, because the calling thread uses the unsupported feature `what` at `pc`.
pub fn refuse(what: &str, pc: usize) {
    if control::mode() != Mode::Record {
        return;
    }
    let Some(thread) = thread::current_if_known() else { return on_foreign_thread(0) };
    if end_recording(thread.clock_base()) {
        log::line(format_args!(
            "recording of process {} ends here: thread {} uses {what} (called at {pc:#x}), \
             which can't be recorded; the program goes on{}",
            control::pid(),
            thread.index.get(),
            advice()
        ));
    }
    go_on_unrecorded(thread);
}

/// Ends the recording at the calling thread's clock, without a message.
pub fn cut_here() {
    let thread = thread::current();
    end_recording(thread.clock_base());
    go_on_unrecorded(thread);
}

fn go_on_unrecorded(thread: &thread::Thread) {
    // The thread must stop writing, because a process that it creates could share its chunk and write there too.
    writer::close_failure_run(thread);
    writer::go_on_unrecorded(thread);
}
