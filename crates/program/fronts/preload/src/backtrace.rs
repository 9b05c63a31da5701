//! Interceptor of `backtrace` that hides relive's frames from the program.
//!
//! A signal handler that interrupts an intercepted call has the runtime's frames under it, and these differ between
//! recording and replay, where the runtime waits instead of calling the kernel. A program that prints a backtrace on
//! failure would then print different text. So `backtrace` and `_Unwind_Backtrace` (used by C++ and Rust) return only
//! the frames of the program and of libc. Code that walks the stack itself, such as libunwind, still sees relive's
//! frames.
//!
//! ```text
//! handler ▸ [relive] ▸ libc's signal trampoline ▸ [relive ▸ libc's raise ▸ relive] ▸ program
//! ```
//!
//! The bracketed frames are hidden: all of relive's, and everything between a signal trampoline and the last relive
//! frame after it. The signal may have interrupted libc's function in the recording and its interceptor in the replay.

mod scan;
mod unwind;

use crate::real::real;
use core::ffi::c_int;
use relive_rt::{Mode, mode};
use relive_sys::front;
use relive_sys::interpose::runtime_stack;
use relive_sys::linux::syscall;
use scan::Scan;

mod call {
    use super::{c_int, real};

    real! { backtrace = c"backtrace", fn(pcs: *mut usize, count: c_int) -> c_int; }
}

/// Whether relive's frames are hidden. Otherwise only the frames of this interceptor are.
fn hides_frames() -> bool {
    mode() != Mode::Off
}

front!(
    /// `backtrace`
    backtrace,
    2,
    backtrace_front
);

unsafe extern "C" fn backtrace_front(pcs: *mut usize, count: c_int, pc: usize) -> c_int {
    /// Allowance for relive's own frames, enough for a few nested handlers that interrupted intercepted calls.
    const RELIVE_FRAMES_MAX: usize = 256;
    const STACK_BUFFER_FRAMES: usize = 512;
    let wanted = usize::try_from(count).unwrap_or(0);
    if wanted == 0 {
        return 0;
    }
    // SAFETY: guaranteed by the caller.
    let pcs = unsafe { core::slice::from_raw_parts_mut(pcs, wanted) };
    let capacity = wanted.saturating_add(RELIVE_FRAMES_MAX);
    // Without a runtime stack this code runs on the program's stack, which may be too small for a larger buffer. Few of
    // relive's frames are on the stack in that case.
    if !runtime_stack::is_installed() {
        return c_int::try_from(take(pcs, pc)).unwrap_or(0);
    }
    if capacity <= STACK_BUFFER_FRAMES {
        return take_and_copy(&mut [0; STACK_BUFFER_FRAMES], pcs, pc);
    }
    let bytes = capacity.saturating_mul(size_of::<usize>());
    let memory = syscall::mmap(bytes, syscall::MAP_PRIVATE_ANONYMOUS, -1, 0);
    if memory < 0 {
        return 0;
    }
    // SAFETY: the mapping is private, has `capacity` entries, and is not used after the copy.
    unsafe {
        let filled = take_and_copy(core::slice::from_raw_parts_mut(memory as *mut usize, capacity), pcs, pc);
        syscall::munmap(memory as usize, bytes);
        filled
    }
}

fn take_and_copy(buffer: &mut [usize], pcs: &mut [usize], caller: usize) -> c_int {
    let count = take(buffer, caller).min(pcs.len());
    pcs[..count].copy_from_slice(&buffer[..count]);
    c_int::try_from(count).unwrap_or(0)
}

/// Takes a backtrace into `pcs` and removes the hidden frames. Returns the number of frames left.
fn take(pcs: &mut [usize], caller: usize) -> usize {
    // SAFETY: the count does not exceed the length of `pcs`.
    let count = unsafe { call::backtrace(pcs.as_mut_ptr(), c_int::try_from(pcs.len()).unwrap_or(c_int::MAX)) };
    let count = usize::try_from(count).unwrap_or(0);
    let mut scan = Scan::new();
    for &pc in &pcs[..count] {
        scan.see(pc, caller);
    }
    scan.start_second_pass();
    let hides_frames = hides_frames();
    let mut kept = 0;
    for at in 0..count {
        let pc = pcs[at];
        if scan.is_visible(pc, caller, hides_frames) {
            pcs[kept] = pc;
            kept += 1;
        }
    }
    kept
}
