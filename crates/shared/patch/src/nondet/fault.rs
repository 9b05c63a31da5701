//! The entry point for signals that both patched instructions and the program use, such as `SIGILL`.
//!
//! It is written in assembly so that a signal meant for the program reaches its handler as it would natively: on the
//! kernel's signal frame, with no runtime frame on the stack.

use core::arch::global_asm;
use core::sync::atomic::{AtomicPtr, Ordering};
use relive_sys::linux::constants::{self, SA_NODEFER};
use relive_sys::linux::signal::{Context, Info};
use relive_sys::linux::syscall::number::RT_SIGACTION;
use relive_sys::linux::syscall::syscall6;

/// Handles a signal first. Returns 0 if it belonged to the runtime, else the address of the program's handler.
pub type Decide = unsafe extern "C" fn(signal: i32, info: *mut Info, context: *mut Context) -> usize;

#[repr(transparent)]
struct Target(AtomicPtr<()>);

static DECIDE: Target = Target(AtomicPtr::new(core::ptr::null_mut()));

const SA_SIGINFO: u64 = constants::SA_SIGINFO as u64;
const SA_RESTORER: u64 = constants::SA_RESTORER as u64;

global_asm!(
    ".globl relive_fault",
    ".hidden relive_fault",
    ".type relive_fault,@function",
    "relive_fault:",
    ".cfi_startproc",
    "push rdi",
    ".cfi_adjust_cfa_offset 8",
    "push rsi",
    ".cfi_adjust_cfa_offset 8",
    "push rdx",
    ".cfi_adjust_cfa_offset 8",
    "call qword ptr [rip + {decide}]",
    "pop rdx",
    ".cfi_adjust_cfa_offset -8",
    "pop rsi",
    ".cfi_adjust_cfa_offset -8",
    "pop rdi",
    ".cfi_adjust_cfa_offset -8",
    "test rax, rax",
    "jz 1f",
    "jmp rax",
    // Do not return to the restorer: it may be the program's, whose `rt_sigreturn` would cost another trap.
    "1:",
    "lea rsp, [rsp + 8]",
    "jmp {restorer}",
    ".cfi_endproc",
    ".size relive_fault, . - relive_fault",
    decide = sym DECIDE,
    restorer = sym relive_sigaction_restorer,
);

unsafe extern "C" {
    fn relive_fault();
    fn relive_sigaction_restorer();
}

/// Installs `decide` for a signal that the runtime shares with the program. `flags` are those `SA_*` flags of the
/// program's action that the kernel must know.
pub fn install(signal: u32, flags: u64, decide: Decide) -> bool {
    let restorer = relive_sigaction_restorer as *const () as u64;
    let action = [0, SA_SIGINFO | SA_RESTORER | SA_NODEFER | flags, restorer, 0];
    // SAFETY: the kernel reads an action of four words; the handler is async-signal-safe.
    unsafe {
        let action = wrap_action(&action, decide);
        syscall6(RT_SIGACTION, signal as usize, action.as_ptr().addr(), 0, 8, 0, 0) == 0
    }
}

/// Wraps an action of the program so that `decide` sees its signals first.
pub fn wrap_action(action: &[u64; 4], decide: Decide) -> [u64; 4] {
    DECIDE.0.store(decide as *mut (), Ordering::Release);
    let [_, flags, restorer, mask] = *action;
    [relive_fault as *const () as u64, flags | SA_SIGINFO, restorer, mask]
}

/// Whether `action` came from [`wrap_action`].
pub fn is_wrapped(action: &[u64; 4]) -> bool {
    action[0] == relive_fault as *const () as u64
}
