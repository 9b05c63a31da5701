//! The system calls that change resource limits.

use super::emulate;
use crate::state::control::{self, Mode};
use crate::state::thread::Thread;
use relive_patch::syscalls::program_call;
use relive_sys::linux::constants;
use relive_sys::linux::syscall::number::PRLIMIT64;
use relive_syscall_table::Call;

/// Handles `prlimit64` and `setrlimit`. Replay applies the limit if it is permitted to, and returns the recorded
/// result.
///
/// # Safety
/// The arguments must be valid for the system call.
pub(super) unsafe fn handle(thread: &Thread, row: &Call, number: usize, arguments: &[usize; 6]) -> isize {
    const RLIMIT_CORE: u32 = constants::RLIMIT_CORE as u32;
    const RLIMIT_NOFILE: u32 = constants::RLIMIT_NOFILE as u32;
    let [first, second, third, ..] = *arguments;
    // A replay must not dump core, and all its real descriptors belong to the runtime.
    let is_skipped = matches!(if number == PRLIMIT64 { second } else { first } as u32, RLIMIT_CORE | RLIMIT_NOFILE);
    // SAFETY: guaranteed by the caller; the second call has no output pointer.
    unsafe {
        let result = emulate::emulate(thread, row, number, arguments, row.execute_outputs);
        if control::mode() == Mode::Replay && result == 0 && !is_skipped {
            // The recorded pid is not valid in replay; 0 means the calling process.
            let first = if number == PRLIMIT64 { 0 } else { first };
            program_call::program_syscall(number, &[first, second, third, 0, 0, 0]);
        }
        result
    }
}
