//! Passthrough mode: system calls that libc makes inside an operation which is recorded as a whole, such as
//! `posix_spawn`.
//!
//! These calls are not recorded, and replay does not match them against the trace. In replay, those that would be
//! emulated get a made-up result.

use super::program_pid;
use crate::environment::code::cancel_signal;
use crate::environment::memory::{self, heap};
use crate::environment::output::prints;
use crate::environment::process::{self, exec, single_replay};
use crate::environment::seccomp;
use crate::environment::signals::pending;
use crate::scheduler::footprint;
use crate::state::control::{self, Mode, has_environment};
use crate::state::program_memory::Program;
use crate::state::thread;
use relive_patch::syscalls::cancellable::SIGCANCEL;
use relive_patch::syscalls::program_call;
use relive_sys::linux::syscall::number::{
    DUP2, DUP3, EXECVE, EXECVEAT, GETPID, GETTID, MMAP, OPENAT, PRLIMIT64, TGKILL,
};
use relive_syscall_table::Resolved;

/// Handles a system call of a thread that is in passthrough mode, or is not being recorded or replayed.
///
/// # Safety
/// The arguments must be valid for the system call.
pub(crate) unsafe fn handle(number: usize, arguments: &[usize; 6]) -> isize {
    if number == TGKILL && arguments[2] as u32 as usize == SIGCANCEL {
        cancel_signal::wrap_handler();
    }
    // SAFETY: guaranteed by the caller.
    unsafe {
        if let Some(thread) = thread::current_if_known().filter(|thread| thread.passthrough.get()) {
            if matches!(number, EXECVE | EXECVEAT) {
                return exec::handle_exec(thread, number, arguments);
            }
            if number == MMAP {
                return memory::map_unrecorded(arguments);
            }
            let row = relive_syscall_table::row(number);
            if row.sends_signal() {
                return match control::process_mode() {
                    Mode::Replay => process::send(number, arguments),
                    _ => pending::send(number, arguments),
                };
            }
            if control::process_mode() == Mode::Replay
                && let Ok(Resolved::Emulate(_)) = row.resolve(number, arguments, &Program)
            {
                return prints::write(number, arguments, false).unwrap_or_else(|| fake_result(number, arguments));
            }
        }
        let pending = footprint::before_call(number, arguments);
        let result = if matches!(number, EXECVE | EXECVEAT) {
            exec::execute_unrecorded(number, arguments)
        } else {
            seccomp::request(number, arguments).unwrap_or_else(|| program_call::program_syscall(number, arguments))
        };
        if let Some(pending) = pending {
            pending.finish(result);
        }
        result
    }
}

/// The made-up result of a passthrough call that replay does not execute. libc continues only on success, for example
/// when it sets up a child's descriptors, which do not exist in replay.
fn fake_result(number: usize, arguments: &[usize; 6]) -> isize {
    /// A descriptor number that programs do not use.
    const OPENED: isize = 1 << 16;
    match number {
        GETPID => program_pid() as isize,
        DUP2 | DUP3 => arguments[1] as isize,
        // libc makes these calls to validate an argument or to identify the thread.
        // SAFETY: libc's own call.
        GETTID | PRLIMIT64 => unsafe { program_call::program_syscall(number, arguments) },
        OPENAT => OPENED,
        _ => 0,
    }
}

/// Runs `operation`, a libc function that is recorded as a whole, in passthrough mode. The number of system calls that
/// it makes may depend on what other threads are doing.
pub fn with_passthrough<R>(operation: impl FnOnce() -> R) -> R {
    let before = set_passthrough(true);
    let result = operation();
    set_passthrough(before);
    result
}

/// Enters or leaves passthrough mode, for callers that cannot keep a frame for [`with_passthrough`]. Returns the
/// previous state.
pub fn set_passthrough(now: bool) -> bool {
    let Some(thread) = thread::current_if_known().filter(|_| has_environment()) else { return false };
    heap::close_fast_path();
    thread.passthrough.replace(now)
}

/// Runs libc's `fork` in the recorded order, which also orders libc's internal locks and the `pthread_atfork` handlers.
/// Signals are deferred meanwhile, because their handlers may fork too. Also returns in the child.
pub fn fork_in_order<R>(fork: impl FnOnce() -> R) -> R {
    let makes_process = |now| {
        if let Some(thread) = thread::current_if_known() {
            thread.signals.is_creating_process.set(now);
        }
    };
    let fork = || {
        makes_process(true);
        let result = fork();
        makes_process(false);
        result
    };
    if has_environment() { process::in_turn(fork) } else { fork() }
}

/// Records or replays the pid of a child that was created in passthrough mode. Returns the pid that the program sees.
pub fn child_made(live_pid: u32) -> u32 {
    if !has_environment() {
        control::note_child(live_pid as isize);
        return live_pid;
    }
    let seen = process::translate_child_pid(live_pid as isize);
    single_replay::child_created(live_pid as isize);
    // libc's `posix_spawn` uses `CLONE_VFORK`.
    crate::scheduler::at_fork(seen, true);
    seen as u32
}
