//! The frame of [`Hooks::Lean`](super::Hooks::Lean), in which the runtime can take an event without a hook.
//!
//! A recording and its replay take their fast paths at different events, so a fast path and a hook must leave the same
//! bytes on the program's stack. Below the return address these are rbp, rbx and r12 to r15, as for every interceptor, and
//! then rax and rcx. A hook gets all registers on the runtime stack.

use super::access::Operand;
use super::routines::{ENTER, SLOT};
pub use super::routines::{Routine, relive_atomic_leave_quick};
pub use super::stubs::{PC_OFFSET, STUB_BYTES};
use crate::rewrite::saved_regs::{self, ABOVE_SAVED_RSP, RED_ZONE, RSP, SavedRegisters};
use core::arch::global_asm;
use relive_sys::abi::tls;

/// The routines before and after an instruction. For the first, the stub saves rcx and puts the operand's address there.
#[derive(Clone, Copy, Debug)]
pub struct FastPaths {
    /// For an instruction that only reads.
    pub load: [Routine; 2],
    /// For any other.
    pub store: [Routine; 2],
    /// Whether the loads of spin loops take them too.
    pub include_spins: bool,
}

impl FastPaths {
    /// The routines for `operand`, unless it needs the hooks.
    pub(super) fn of(self, operand: &Operand, spins: bool) -> Option<[Routine; 2]> {
        if operand.thread_local || spins && !self.include_spins {
            return None;
        }
        Some(if operand.is_only_read { self.load } else { self.store })
    }
}

/// Assembly that fills the frame, except for rcx, and keeps the flags in ax. rbx and r12 to r15 are then free.
#[macro_export]
macro_rules! fill_lean_frame {
    () => {
        "mov [rsp - 8], rbp
         mov [rsp - 16], rbx
         mov [rsp - 24], r12
         mov [rsp - 32], r13
         mov [rsp - 40], r14
         mov [rsp - 48], r15
         mov [rsp - 56], rax
         .cfi_offset rbx, -24
         .cfi_offset r12, -32
         .cfi_offset r13, -40
         .cfi_offset r14, -48
         .cfi_offset r15, -56
         lahf
         seto al"
    };
}

/// Assembly that restores the flags and the registers of the frame, and returns to the stub.
#[macro_export]
macro_rules! return_from_lean_frame {
    () => {
        // The addition overflows if `seto` has stored 1.
        "add al, 127
         sahf
         mov rbx, [rsp - 16]
         mov r12, [rsp - 24]
         mov r13, [rsp - 32]
         mov r14, [rsp - 40]
         mov r15, [rsp - 48]
         mov rax, [rsp - 56]
         mov rcx, [rsp - 64]
         ret"
    };
}

// Calls the first hook on the runtime stack, or on the current one if the thread has none or is on it already. Above the
// hook's 32 bytes of shadow space lie xmm0 to xmm5, and then the `SavedRegisters`.
global_asm!(
    saved_regs::begins!("relive_atomic_enter_lean"),
    "mov [rsp - 64], rcx",
    fill_lean_frame!(),
    ".globl relive_atomic_enter_hook",
    ".hidden relive_atomic_enter_hook",
    "relive_atomic_enter_hook:",
    "push rbp",
    ".cfi_def_cfa_offset 16",
    ".cfi_offset rbp, -16",
    "mov rbp, rsp",
    ".cfi_def_cfa_register rbp",
    "mov r13, rax",
    "mov rbx, qword ptr [rip + {slot}]",
    "mov r12, qword ptr fs:[rbx + {outer}]",
    "lea rax, [rsp - 64]",
    "test r12, r12",
    "jnz 2f",
    "cmp qword ptr fs:[rbx + {top}], 0",
    "je 2f",
    "mov rax, qword ptr fs:[rbx + {top}]",
    "mov qword ptr fs:[rbx + {outer}], rsp",
    "2:",
    "and rax, -16",
    "lea rsp, [rax - 128 - {saved_bytes}]",
    "lea rcx, [rsp + 128]",
    "mov rax, [rbp - 48]; mov [rcx], rax",
    "mov rax, [rbp - 56]; mov [rcx + 8], rax",
    "mov [rcx + 16], rdx",
    "mov rax, [rbp - 8]; mov [rcx + 24], rax",
    "lea rax, [rbp + 16 - {above}]; mov [rcx + 32], rax",
    "mov rax, [rbp]; mov [rcx + 40], rax",
    "mov [rcx + 48], rsi",
    "mov [rcx + 56], rdi",
    ".irp number, 8, 9, 10, 11",
    "mov [rcx + 8 * \\number], r\\number",
    ".endr",
    ".irp number, 12, 13, 14, 15",
    "mov rax, [rbp + 80 - 8 * \\number]; mov [rcx + 8 * \\number], rax",
    ".endr",
    "mov [rcx + 128], r13",
    "mov rax, [rbp + 8]; mov [rcx + 136], rax",
    ".irp number, 0, 1, 2, 3, 4, 5",
    "movaps [rsp + 32 + 16 * \\number], xmm\\number",
    ".endr",
    "call qword ptr [rip + {hook}]",
    ".irp number, 0, 1, 2, 3, 4, 5",
    "movaps xmm\\number, [rsp + 32 + 16 * \\number]",
    ".endr",
    "mov rdx, [rsp + 128 + 16]",
    ".irp number, 8, 9, 10, 11",
    "mov r\\number, [rsp + 128 + 8 * \\number]",
    ".endr",
    "mov rsp, rbp",
    "mov qword ptr fs:[rbx + {outer}], r12",
    "pop rbp",
    ".cfi_def_cfa rsp, 8",
    "mov rax, r13",
    return_from_lean_frame!(),
    ".cfi_endproc",
    ".size relive_atomic_enter_lean, . - relive_atomic_enter_lean",
    hook = sym ENTER,
    slot = sym SLOT,
    saved_bytes = const size_of::<SavedRegisters>(),
    above = const ABOVE_SAVED_RSP,
    outer = const tls::OUTER as isize - tls::ATOMIC_LOCK as isize,
    top = const tls::TOP as isize - tls::ATOMIC_LOCK as isize,
);

unsafe extern "C" {
    pub(super) fn relive_atomic_enter_lean();
    /// A fast path jumps here, with its frame filled, to leave the event to the first hook.
    pub fn relive_atomic_enter_hook();
}

/// Runs `operation` in the first hook with all general registers on the program's stack. It may run a signal handler, in which
/// a conservative garbage collector looks for them there.
#[inline(always)]
pub fn with_registers_on_stack(saved: &SavedRegisters, operation: impl FnOnce()) {
    /// The frame reaches this far below the saved rbp. A handler's frame begins 256 bytes below it.
    const FRAME_BYTES: usize = 56;
    let outer = tls::get::<{ tls::OUTER }>();
    let has_switched = saved.general(RSP) as usize == outer + 16 + RED_ZONE;
    let mut unused = [0; 16];
    let place = if has_switched { ((outer - FRAME_BYTES) as *mut [u64; 16]).wrapping_sub(1) } else { &raw mut unused };
    // SAFETY: nothing else uses these bytes until the hook returns.
    unsafe {
        let before = place.read_unaligned();
        place.write_unaligned(saved.all());
        operation();
        place.write_unaligned(before);
    }
}
