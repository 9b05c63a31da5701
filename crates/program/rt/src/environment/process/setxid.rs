//! `setuid` and related calls, which glibc broadcasts to all threads (setxid).
//!
//! The kernel keeps credentials per thread. glibc therefore sends each thread an internal signal, and waits until every
//! handler has made the call. Which threads exist, and where the signal interrupts them (possibly in the runtime),
//! depends on timing. So the whole broadcast is recorded as one call of the initiating thread, with the overall result.
//! The handlers' calls are not recorded, and replay does no broadcast.

use crate::environment::dispatch::{call, passthrough};
use crate::environment::seccomp::enforcement;
use crate::scheduler;
use crate::state::control::{self, Mode, has_environment};
use crate::state::thread::{self, Thread};
use crate::stream::writer;
use core::sync::atomic::{AtomicU64, Ordering};
use relive_sys::linux::syscall::number::{SETGID, SETGROUPS, SETREGID, SETRESGID, SETRESUID, SETREUID, SETUID};

/// The number of threads that are broadcasting now, with the pid in the upper half, so that a fork child sees none.
static CALLERS: AtomicU64 = AtomicU64::new(0);
const PID_BIT: u32 = 32;

/// Applies `step` to this process's count of broadcasting threads.
fn count(step: impl Fn(u64) -> u64) {
    let process = u64::from(control::pid()) << PID_BIT;
    let _ = CALLERS.try_update(Ordering::SeqCst, Ordering::Relaxed, |found| {
        let callers = if found >> PID_BIT == process >> PID_BIT { found - process } else { 0 };
        Some(process | step(callers))
    });
}

/// Whether a system call changes credentials.
pub(crate) const fn is_changed_by(number: usize) -> bool {
    matches!(number, SETUID | SETGID | SETREUID | SETREGID | SETGROUPS | SETRESUID | SETRESGID)
}

/// Changes the process's credentials. `function` runs libc's implementation, which is recorded as the system call
/// `number` with the function's result.
pub fn change(number: usize, arguments: [usize; 6], function: impl FnOnce() -> isize) -> isize {
    let is_active = |thread: &&Thread| has_environment() && control::mode() != Mode::Off && !thread.passthrough.get();
    let Some(thread) = thread::current_if_known().filter(is_active) else { return function() };
    if let Some(result) = enforcement::denied_result(number, &arguments) {
        return result;
    }
    if control::mode() == Mode::Replay {
        // SAFETY: these calls write no memory.
        return unsafe { call(number, arguments) };
    }
    let result = passthrough::with_passthrough(|| {
        count(|callers| callers + 1);
        let result = function();
        count(|callers| callers.saturating_sub(1));
        result
    });
    // SAFETY: a call without outputs.
    unsafe { writer::append_syscall(thread, number, result, &|_| ()) };
    scheduler::completed_call(thread);
    result
}

/// Whether this call comes from glibc's setxid handler. If so, the thread is in passthrough mode until the handler
/// returns ([`handler_returned`]).
pub(crate) fn is_setxid_handler(number: usize, thread: &Thread) -> bool {
    let callers = CALLERS.load(Ordering::Relaxed);
    let is_setxid_handler = is_changed_by(number)
        && callers >> PID_BIT == u64::from(control::pid())
        && callers as u32 != 0
        && control::mode() == Mode::Record;
    if is_setxid_handler {
        thread.in_setxid_handler.set(true);
        thread.passthrough.set(true);
    }
    is_setxid_handler
}

/// Called at `rt_sigreturn`. Ends the passthrough mode of a setxid handler.
pub(crate) fn handler_returned() {
    if let Some(thread) = thread::current_if_known().filter(|thread| thread.in_setxid_handler.get()) {
        thread.in_setxid_handler.set(false);
        thread.passthrough.set(false);
    }
}
