//! The starter: a user-space ELF loader that gives a recording and its replays the same addresses.
//!
//! It maps the program and its dynamic loader, builds a stack and moves the vDSO, all at fixed addresses, and then
//! jumps to the loader. The kernel's own choices depend on ASLR, which can't be disabled everywhere, on resource
//! limits, and on the size of the environment. Until the preloaded library takes over, [`crate::syscalls`] intercepts
//! the loader's system calls, so that its mappings get the same addresses too. At the syscall level it jumps to the
//! runtime instead, which translates the program or its loader.
#![no_std]
#![no_main]

mod arguments;
mod files;
mod handover;
mod kernel;
mod level;
mod load;
mod nondet;
mod runtime;
mod saved_files;
mod scratch;
mod script;
mod seccomp;
mod stack;
mod syscalls;

use core::arch::global_asm;
use core::ffi::CStr;
use relive_sys::linux::{decimal, syscall, syscall_dispatch};

relive_sys::memory_functions!("");

// The starter runs on its own stack, because it unmaps the kernel's.
global_asm!(
    ".section .bss",
    ".balign 16",
    "relive_start_stack:",
    ".zero 262144",
    "relive_start_stack_end:",
    ".text",
    ".globl _start",
    "_start:",
    "mov rdi, rsp",
    "lea rsp, [rip + relive_start_stack_end]",
    "xor ebp, ebp",
    "call {begin}",
    "ud2",
    begin = sym begin,
);

/// The starter's main function, called from `_start`.
///
/// # Safety
/// `passed` must be the initial stack pointer.
unsafe extern "C" fn begin(passed: *const usize) -> ! {
    // SAFETY: guaranteed by the caller; each step gets the results of the previous ones, and nothing else runs.
    unsafe {
        let mut scratch = scratch::Scratch::new();
        let passed = arguments::copy(passed, &mut scratch);
        let mut passed = arguments::Passed::read(passed);
        kernel::take_down(&mut passed);
        let (handover, recorded_auxv) = handover::build(&passed);
        handover.patched_sites = nondet::start(&passed);
        let program = script::follow(&mut passed, &mut scratch, handover);
        let stack = stack::build(&passed, &program, handover, &recorded_auxv);
        kernel::describe_program(&passed, &program, &stack);
        if program.is_syscall_level {
            let entry = runtime::load(&passed, &mut scratch);
            scratch::Scratch::give_back();
            entry(stack.pointer, program.loader.entry);
        }
        syscalls::start();
        scratch::Scratch::give_back();
        stack.enter(program.loader.entry, passed.debugger)
    }
}

/// Prints an error message about `path` and exits with status 126.
fn fail(path: &CStr, why: &str, error: isize) -> ! {
    /// The status with which a shell reports that a program can't be executed.
    const NOT_EXECUTABLE: u32 = 126;
    const STDERR: u32 = 2;
    let mut buffer = [0; _];
    let digits = decimal::digits(error.unsigned_abs() as u64, &mut buffer);
    for part in [b"relive: start ", path.to_bytes(), b": ", why.as_bytes(), b" (error ", digits, b")\n"] {
        syscall::write(STDERR, part);
    }
    syscall_dispatch::disarm();
    syscall::exit_group(NOT_EXECUTABLE)
}

#[panic_handler]
fn panic(_info: &core::panic::PanicInfo<'_>) -> ! {
    syscall::write(2, b"relive: broken invariant in the starter\n");
    syscall::exit_group(125)
}
