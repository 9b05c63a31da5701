//! Traps `rdtsc` in code that cannot be patched: generated code, and code of a file whose instruction boundaries are
//! unknown.
//!
//! Such code cannot be scanned once and for all, and bytes that look like an instruction may be something else. So if
//! it may read the time stamp counter, `PR_SET_TSC` makes `rdtsc` fault in the thread that creates the code and in the
//! threads that this thread starts. Existing threads enable the trap after their next system call or wait, and the
//! trace records where. `rdrand`, `cpuid` and similar instructions cannot be caught this way.
//!
//! The trap is not enabled from the start because of its cost (see `tsc_trap`). Memory that is
//! executable but not writable is scanned for bytes that might be `rdtsc`, and most programs have none.

use super::{faults, nondet_insns};
use crate::state::{checked_memory, thread};
use core::ops::Range;
use relive_patch::nondet::tsc_trap;
use relive_sys::linux::constants::{
    self, PR_GET_TSC, PR_SET_TSC, PROT_EXEC, PROT_READ, PROT_WRITE, SIG_UNBLOCK, SIGSEGV,
};
use relive_sys::linux::syscall::number::{PRCTL, RT_SIGPROCMASK};
use relive_sys::linux::syscall::syscall6;

const PR_TSC_ENABLE: u32 = constants::PR_TSC_ENABLE as u32;

/// Whether the calling thread already traps `rdtsc`. The state is per thread because in replay other threads may run
/// ahead.
fn traps_tsc() -> bool {
    thread::current_if_known().map_or(tsc_trap::is_on(), |thread| thread.traps_tsc.get())
}

/// Called for memory whose contents are unknown or may change. Enables the trap if `protection` is executable.
pub(crate) fn may_change(protection: usize) {
    if protection & PROT_EXEC != 0 && !traps_tsc() && nondet_insns::is_on() {
        start_tsc_trap();
    }
}

/// Called after `mprotect` gave `range` this protection. Enables the trap if the range may now run `rdtsc`.
pub(crate) fn protection_changed(range: &Range<usize>, protection: usize) {
    let reads = protection & (PROT_READ | PROT_WRITE) == PROT_READ;
    if protection & PROT_EXEC != 0 && !traps_tsc() && (!reads || may_read_tsc(range)) {
        may_change(protection);
    }
}

/// Whether `range` contains bytes that may be `rdtsc` or `rdtscp`.
#[inline(never)] // Keeps its buffer out of the stack frame of every system call.
fn may_read_tsc(range: &Range<usize>) -> bool {
    const CHUNK_BYTES: usize = 4096;
    /// An opcode has up to three bytes, and may straddle two chunks.
    const OVERLAP: usize = 2;
    let mut chunk = [0; CHUNK_BYTES];
    range.clone().step_by(CHUNK_BYTES - OVERLAP).any(|at| {
        let length = CHUNK_BYTES.min(range.end - at);
        // Pages past the end of a file can be neither read nor executed.
        checked_memory::read(at, &mut chunk[..length]) && tsc_trap::may_read_tsc(&chunk[..length])
    })
}

/// Enables the `rdtsc` trap for the calling thread, which has generated code or has reached the point where it enabled
/// the trap in the recording.
pub(crate) fn start_tsc_trap() {
    set_tsc_mode();
    if let Some(thread) = thread::current_if_known() {
        thread.traps_tsc.set(true);
    }
}

/// Calls `PR_SET_TSC` for the calling thread, and takes over `SIGSEGV` if necessary.
fn set_tsc_mode() {
    if tsc_trap::enable_trap() {
        faults::share(SIGSEGV);
        let mask = 1u64 << (SIGSEGV - 1);
        // SAFETY: the kernel reads a mask of eight bytes.
        unsafe { syscall6(RT_SIGPROCMASK, SIG_UNBLOCK, (&raw const mask).addr(), 0, 8, 0, 0) };
    }
}

/// Disables the trap before `execve`: the new image would inherit it without a handler.
pub(crate) fn before_exec() {
    if tsc_trap::is_on() {
        tsc_trap::disable_trap();
    }
}

/// Enables the trap again after a failed `execve`.
pub(crate) fn after_failed_exec() {
    if tsc_trap::is_on() {
        tsc_trap::enable_trap();
    }
}

/// Hides the trap from the program: makes `PR_GET_TSC` report `PR_TSC_ENABLE`, and undoes `PR_SET_TSC`, which
/// a replay makes even if the recording has refused it.
///
/// # Safety
/// The system call must just have been made with these arguments.
pub(crate) unsafe fn hide_tsc_trap(number: usize, arguments: &[usize; 6], result: isize) {
    if number != PRCTL || result != 0 {
        return;
    }
    match arguments[0] {
        // SAFETY: the kernel has just written to this address.
        PR_GET_TSC => unsafe { (arguments[1] as *mut u32).write_unaligned(PR_TSC_ENABLE) },
        PR_SET_TSC if tsc_trap::is_on() => _ = tsc_trap::enable_trap(),
        PR_SET_TSC => tsc_trap::disable_trap(),
        _ => {}
    }
}
