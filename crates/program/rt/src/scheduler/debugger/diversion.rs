//! Lets the debugged process leave its recording, for a function that the user calls. The server throws the process
//! away afterwards.
//!
//! The runtime is switched off, the other threads stay asleep, and the process may change nothing but its own memory
//! and what the user sees.

use super::link;
use crate::state::control::{self, Mode};
use core::sync::atomic::{AtomicBool, Ordering::Relaxed};
use relive_dbi::{Context, SyscallAction};
use relive_sys::abi::tls;
use relive_sys::linux::constants::neg_errno::ENOSYS;
use relive_sys::linux::syscall::number::{
    CLOCK_GETRES, CLOCK_GETTIME, EXIT, EXIT_GROUP, FSTAT, FUTEX, GETPID, GETTID, GETTIMEOFDAY, LSEEK, MADVISE, MMAP,
    MPROTECT, MREMAP, MUNMAP, NEWFSTATAT, PROCESS_VM_READV, RT_SIGACTION, RT_SIGPROCMASK, RT_SIGRETURN, SCHED_YIELD,
    SIGALTSTACK, TGKILL, TIME, WRITE, WRITEV,
};
use relive_sys::linux::thread_copy;
use relive_trace::control::debugger::Reason;

const ESPIPE: i64 = -29;

static IS_ON: AtomicBool = AtomicBool::new(false);

/// Whether the process has left its recording.
pub(in crate::scheduler) fn is_on() -> bool {
    IS_ON.load(Relaxed)
}

/// Makes the runner stand in for the thread that the server has chosen. Returns the registers to continue with.
pub(super) fn begin() -> Context {
    let words = link().registers.each_ref().map(|word| word.load(Relaxed));
    let [general @ .., flags, ip, fs_base] = words;
    if !IS_ON.swap(true, Relaxed) {
        control::set_mode(Mode::Off);
    }
    match crate::state::level::thread_block() {
        Some(block) => block.program_fs.set(fs_base),
        // SAFETY: no other thread runs again.
        None => unsafe { thread_copy::set_thread_pointer(fs_base as usize) },
    }
    // The server shows a thread outside the runtime, and the thread continues from there.
    tls::set::<{ tls::OUTER }>(0);
    tls::set::<{ tls::FRAMES }>(0);
    Context { general, flags, ip }
}

/// Decides about a system call. Returns the reason to halt if the function can never return.
pub(super) fn filter(number: usize, arguments: &[usize; 6]) -> Result<SyscallAction, Reason> {
    let is_allowed = match number {
        EXIT | EXIT_GROUP => return Err(Reason::Exit),
        FUTEX if super::super::futex::Wait::of(arguments).is_some_and(|wait| wait.blocks()) => {
            return Err(Reason::Blocked);
        }
        // `dprintf` accepts only this error.
        LSEEK => return Ok(SyscallAction::Return(ESPIPE)),
        WRITE | WRITEV => matches!(arguments[0], 1 | 2),
        TGKILL => arguments[0] == control::pid() as usize,
        MMAP | MUNMAP | MPROTECT | MREMAP | MADVISE | FUTEX | SCHED_YIELD | PROCESS_VM_READV | RT_SIGACTION
        | RT_SIGPROCMASK | RT_SIGRETURN | SIGALTSTACK | GETPID | GETTID | FSTAT | NEWFSTATAT => true,
        _ => matches!(number, CLOCK_GETTIME | CLOCK_GETRES | GETTIMEOFDAY | TIME),
    };
    Ok(if is_allowed { SyscallAction::Execute } else { SyscallAction::Return(ENOSYS as i64) })
}
