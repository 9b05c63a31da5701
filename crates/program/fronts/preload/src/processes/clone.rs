//! The interceptor of `clone`. A child that shares nothing with its parent is recorded as the child of a `_Fork`. Any
//! other ends the recording.

use super::bare_fork_front;
use crate::real::Real;
use core::ffi::c_int;
use relive_rt::environment::process::refuse_clone;
use relive_rt::state::control;
use relive_rt::{Mode, mode};
use relive_sys::linux::constants::SIGCHLD;
use relive_sys::{detour, front};

static REAL: Real = Real::new(c"clone", None);
crate::real::in_time!(REAL);

detour!(clone, choose);
detour!(__clone, choose);
front!(private fork(), "rdi", bare_fork_front);

unsafe extern "C" {
    fn _exit(status: c_int) -> !;
}

/// Returns the address of the function that gets the call.
extern "C" fn choose(function: usize, stack: usize, flags: usize, _: usize, _: usize, pc: usize) -> usize {
    let is_fork = flags as u32 == SIGCHLD && function != 0 && stack != 0;
    if is_fork && mode() != Mode::Off && !control::quirks().refuses_forking_clone {
        return fork_and_call as *const () as usize;
    }
    refuse_clone(pc);
    REAL.address()
}

/// Forks. The child calls `function` on `stack`, and exits with its result.
#[unsafe(naked)]
unsafe extern "C" fn fork_and_call(function: usize, stack: usize, flags: c_int, argument: usize) -> c_int {
    core::arch::naked_asm!(
        ".cfi_startproc",
        "sub rsp, 24",
        ".cfi_adjust_cfa_offset 24",
        "mov [rsp], rdi",
        "mov [rsp + 8], rsi",
        "mov [rsp + 16], rcx",
        "call {fork}",
        "test eax, eax",
        "jz 2f",
        "add rsp, 24",
        ".cfi_adjust_cfa_offset -24",
        "ret",
        "2:",
        ".cfi_undefined rip",
        "xor ebp, ebp",
        "mov rax, [rsp]",
        "mov rdi, [rsp + 16]",
        "mov rsp, [rsp + 8]",
        "and rsp, -16",
        "call rax",
        "mov edi, eax",
        "call {exit}",
        ".cfi_endproc",
        fork = sym fork,
        exit = sym _exit,
    )
}
