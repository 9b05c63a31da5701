//! Syscall User Dispatch: routes every system call of the program, from any instruction, to the runtime's handler.
//!
//! The kernel executes only system calls made from one address range, the code of the library that contains this file.
//! All others raise `SIGSYS`. The handler changes the registers with which the program resumes. Some calls cannot be
//! made inside a handler, because they return on another stack or discard the handler's frame; for those the program
//! resumes in a short routine here that makes the call.
//!
//! Dispatch is per thread and ends with `execve`. New threads and fork children start without it.

use crate::abi::xmm_save::{restore_xmm, save_xmm};
use crate::linux::constants::neg_errno::EINTR;
use crate::linux::constants::{self, PR_SET_SYSCALL_USER_DISPATCH, SA_NODEFER, SIGSYS};
use crate::linux::signal::{Context, Info, own_code};
use crate::linux::syscall::number::{PRCTL, RT_SIGACTION};
use crate::linux::syscall::syscall6;
use core::arch::global_asm;
use core::sync::atomic::{AtomicPtr, Ordering};

/// `si_code` of a dispatched system call.
pub const SYS_USER_DISPATCH: i32 = 2;

const SA_SIGINFO: u64 = constants::SA_SIGINFO as u64;
const SA_RESTORER: u64 = constants::SA_RESTORER as u64;

/// Enables dispatch for the calling thread. Returns `false` if the kernel does not support it.
pub fn arm() -> bool {
    let code = own_code();
    // SAFETY: no pointers; the exempt range is this library's code, whose system calls work as before.
    unsafe { syscall6(PRCTL, PR_SET_SYSCALL_USER_DISPATCH, 1, code.start, code.len(), 0, 0) == 0 }
}

/// Whether the kernel supports Syscall User Dispatch.
pub fn is_supported() -> bool {
    // SAFETY: no pointers; dispatch is off for the calling thread and stays off.
    unsafe { syscall6(PRCTL, PR_SET_SYSCALL_USER_DISPATCH, 0, 0, 0, 0, 0) == 0 }
}

/// Disables dispatch for the calling thread, whichever binary called [`arm`].
pub fn disarm() {
    // SAFETY: no pointers.
    unsafe { syscall6(PRCTL, PR_SET_SYSCALL_USER_DISPATCH, 0, 0, 0, 0, 0) };
}

/// The kernel's `struct sigaction`, which differs from libc's.
#[derive(Debug)]
#[repr(C)]
pub(crate) struct KernelAction {
    handler: usize,
    flags: u64,
    restorer: usize,
    mask: u64,
}

impl KernelAction {
    pub(crate) const DEFAULT: Self = Self { handler: 0, flags: 0, restorer: 0, mask: 0 };
}

/// An `SA_SIGINFO` signal handler, such as the one that receives dispatched system calls.
pub type Handler = unsafe extern "C" fn(number: i32, info: *mut Info, context: *mut Context);

/// Installs the `SIGSYS` handler, with `SA_NODEFER`: the program's signal handlers may run and make system calls while
/// another call is being handled.
pub fn install(handler: Handler) -> bool {
    install_with(handler, 0)
}

/// [`install`] with further `SA_*` flags.
pub fn install_with(handler: Handler, flags: u64) -> bool {
    let mut action = action_of(handler);
    action.flags |= flags;
    // SAFETY: the kernel reads the action; the handler is async-signal-safe.
    unsafe { syscall6(RT_SIGACTION, SIGSYS as usize, (&raw const action).addr(), 0, 8, 0, 0) == 0 }
}

/// An action that runs `handler` with `SA_NODEFER` and the runtime's restorer.
pub(crate) fn action_of(handler: Handler) -> KernelAction {
    let restorer = relive_sigaction_restorer as *const () as usize;
    KernelAction { handler: handler as usize, flags: SA_SIGINFO | SA_RESTORER | SA_NODEFER, restorer, mask: 0 }
}

// The signal restorer (`rt_sigreturn`). It has no call frame information, because unwinders and debuggers recognise a
// signal frame by these exact bytes. They look up the information for the preceding byte, so that byte must not belong
// to a function that has any. gdb checks the bytes only if the symbol's name contains `sigaction`.
global_asm!(
    ".balign 16",
    ".skip 16, 0x90",
    ".globl relive_sigaction_restorer",
    ".hidden relive_sigaction_restorer",
    ".type relive_sigaction_restorer,@function",
    "relive_sigaction_restorer:",
    "mov rax, 15",
    "syscall",
    ".size relive_sigaction_restorer, . - relive_sigaction_restorer",
);

global_asm!(
    ".globl relive_program_call",
    ".hidden relive_program_call",
    ".type relive_program_call,@function",
    "relive_program_call:",
    // A cancellation unwinds from here.
    ".cfi_startproc",
    "mov rax, rdi",
    // Saves the number for `restart_program_syscall`. The kernel puts signal frames below the red zone.
    "mov [rsp - 8], rdi",
    "mov r11, rsi",
    "mov rdi, [r11]",
    "mov rsi, [r11 + 8]",
    "mov rdx, [r11 + 16]",
    "mov r10, [r11 + 24]",
    "mov r8, [r11 + 32]",
    "mov r9, [r11 + 40]",
    "syscall",
    ".globl relive_program_call_end",
    ".hidden relive_program_call_end",
    "relive_program_call_end:",
    "ret",
    ".cfi_endproc",
    ".size relive_program_call, . - relive_program_call",
);

/// A bit in the argument for the child of a `clone`, with which the child clears the callee-saved registers. libc
/// clears `rbp` itself.
pub const CLEAR_REGISTERS: usize = 2;

global_asm!(
    ".globl relive_program_clone",
    ".hidden relive_program_clone",
    ".type relive_program_clone,@function",
    "relive_program_clone:",
    "syscall",
    "test rax, rax",
    "jz 1f",
    // The parent, whose stack pointer is below its red zone. A system call preserves all registers but rax, rcx and
    // r11.
    "push rbp",
    "mov rbp, rsp",
    "and rsp, -16",
    "sub rsp, 304",
    "mov [rsp + 256], rdi",
    "mov [rsp + 264], rsi",
    "mov [rsp + 272], rdx",
    "mov [rsp + 280], r10",
    "mov [rsp + 288], r8",
    "mov [rsp + 296], r9",
    save_xmm!(),
    "mov rsi, rax",
    "call qword ptr [rip + {after}]",
    restore_xmm!(),
    "mov rdi, [rsp + 256]",
    "mov rsi, [rsp + 264]",
    "mov rdx, [rsp + 272]",
    "mov r10, [rsp + 280]",
    "mov r8, [rsp + 288]",
    "mov r9, [rsp + 296]",
    "mov rsp, rbp",
    "pop rbp",
    "ret 128",
    // The child, on its own stack.
    "1:",
    "push rdi",
    "push rsi",
    "push rdx",
    "push r10",
    "push r8",
    "push r9",
    "mov eax, 157",
    "mov edi, 59",
    "mov esi, 1",
    "lea rdx, [rip + __ehdr_start]",
    "lea r10, [rip + etext]",
    "sub r10, rdx",
    "xor r8d, r8d",
    "syscall",
    // The argument that the parent stored below the resume address.
    "mov rdi, [rsp + 48]",
    "test rdi, {clear}",
    "jz 3f",
    "xor ebx, ebx",
    "xor r12d, r12d",
    "xor r13d, r13d",
    "xor r14d, r14d",
    "xor r15d, r15d",
    "3:",
    "and rdi, ~{clear}",
    "jz 2f",
    "mov [rsp + 48], rbp",
    "mov rbp, rsp",
    "and rsp, -16",
    "call qword ptr [rip + {child}]",
    "mov rsp, rbp",
    "mov rbp, [rsp + 48]",
    "2:",
    "pop r9",
    "pop r8",
    "pop r10",
    "pop rdx",
    "pop rsi",
    "pop rdi",
    "lea rsp, [rsp + 8]",
    "xor eax, eax",
    "ret",
    ".size relive_program_clone, . - relive_program_clone",
    clear = const CLEAR_REGISTERS,
    after = sym AFTER_CLONE,
    child = sym IN_CHILD,
);

/// The hook that the child of a `clone` calls first, with the argument from its parent.
static IN_CHILD: AfterClone = AfterClone(AtomicPtr::new(core::ptr::null_mut()));

/// The hook that the parent calls after a `clone`, with the flags and the result. It returns the program's result.
static AFTER_CLONE: AfterClone = AfterClone(AtomicPtr::new(unchanged as *mut ()));

#[repr(transparent)]
struct AfterClone(AtomicPtr<()>);

extern "C" fn unchanged(_flags: usize, result: isize) -> isize {
    result
}

/// Sets the hooks for each `clone` with a new stack. The parent calls `function` with the flags and the result, and the
/// program gets its return value. A child with a non-zero argument first calls `child` with it.
pub fn after_clone(function: extern "C" fn(flags: usize, result: isize) -> isize, child: extern "C" fn(given: usize)) {
    AFTER_CLONE.0.store(function as *mut (), Ordering::Release);
    IN_CHILD.0.store(child as *mut (), Ordering::Release);
}

unsafe extern "C" {
    fn relive_program_call(number: usize, arguments: *const [usize; 6]) -> isize;
    static relive_program_call_end: [u8; 0];
    fn relive_program_clone();
    fn relive_sigaction_restorer();
}

/// Executes a system call of the program from the one instruction that [`is_plain_call`] recognises.
///
/// # Safety
/// As for the system call itself.
#[inline]
pub unsafe fn plain_call(number: usize, arguments: &[usize; 6]) -> isize {
    // SAFETY: the caller's promise.
    unsafe { relive_program_call(number, arguments) }
}

/// Whether `pc` is in [`plain_call`], up to the instruction after its `syscall`.
pub fn is_plain_call(pc: usize) -> bool {
    let start = relive_program_call as *const () as usize;
    (start..=(&raw const relive_program_call_end).addr()).contains(&pc)
}

const RED_ZONE: u64 = 128;

impl Context {
    /// If this context's signal made a [`plain_call`] fail with `EINTR`, rewinds the thread so that it repeats the
    /// call.
    ///
    /// # Safety
    /// The kernel must have made the context for the calling thread.
    pub unsafe fn restart_program_syscall(&mut self) {
        const SYSCALL_BYTES: usize = 2;
        if self.pc() == (&raw const relive_program_call_end).addr() && self.number() as isize == EINTR {
            // SAFETY: `relive_program_call` saved the system call's number there.
            self.set_result(unsafe { ((self.stack_pointer() - 8) as *const isize).read() });
            self.set_pc(self.pc() - SYSCALL_BYTES);
        }
    }

    /// Makes the thread execute `rt_sigreturn` once the runtime's handler has returned. That ends the program's own
    /// handler, whose signal frame is at the stack pointer.
    pub fn leave_handler(&mut self) {
        self.set_pc(relive_sigaction_restorer as *const () as usize);
    }

    /// Makes the thread execute the trapped `clone` once the runtime's handler has returned. Argument 1 is the child's
    /// stack. Unless `child_argument` without [`CLEAR_REGISTERS`] is 0, the child first passes that to the hook set by
    /// [`after_clone`].
    ///
    /// # Safety
    /// The context must be that of a trapped `clone` with a new stack.
    pub unsafe fn clone_on_return(&mut self, child_argument: usize) {
        let back = self.pc() as u64;
        let (own, child) = (self.stack_pointer() - RED_ZONE - 8, self.argument(1) - 16);
        // SAFETY: the memory below the program's red zone is unused, and so is the child's stack.
        unsafe {
            (own as *mut u64).write(back);
            (child as *mut [u64; 2]).write([child_argument as u64, back]);
        }
        self.set_stack_pointer(own);
        self.set_argument(1, child);
        self.set_pc(relive_program_clone as *const () as usize);
    }
}

#[cfg(test)]
mod tests {
    use super::{arm, install};
    use super::{is_plain_call, plain_call};
    use crate::linux::signal::{Context, Info};
    use crate::linux::syscall::number::{FORK, GETPID, MPROTECT, WAIT4};
    use std::sync::atomic::{AtomicUsize, Ordering};

    static SEEN: AtomicUsize = AtomicUsize::new(0);

    unsafe extern "C" fn add_one(_number: i32, _info: *mut Info, context: *mut Context) {
        // SAFETY: the kernel's context.
        let context = unsafe { &mut *context };
        SEEN.store(context.number(), Ordering::Relaxed);
        context.set_result(context.argument(0) as isize + 1);
    }

    #[test]
    fn calls_of_other_code_come_to_the_handler_and_own_ones_do_not() {
        // Machine code outside of this program's text: `mov eax, edi; mov rdi, rsi; syscall; ret`.
        const CODE: [u8; 8] = [0x89, 0xF8, 0x48, 0x89, 0xF7, 0x0F, 0x05, 0xC3];
        let page = crate::linux::syscall::mmap(4096, crate::linux::syscall::MAP_PRIVATE_ANONYMOUS, -1, 0);
        assert!(page > 0);
        // SAFETY: a fresh page of our own, made executable (5 is read and execute).
        let call: extern "C" fn(u32, usize) -> isize = unsafe {
            core::ptr::copy_nonoverlapping(CODE.as_ptr(), page as *mut u8, CODE.len());
            assert_eq!(plain_call(MPROTECT, &[page as usize, 4096, 5, 0, 0, 0]), 0);
            core::mem::transmute(page)
        };
        // Dispatch stays enabled for the thread, and libc's system calls at thread exit would get wrong results. So use
        // a child process.
        // SAFETY: the forked child makes system calls only through this crate's code.
        let child = unsafe { plain_call(FORK, &[0; 6]) };
        if child == 0 {
            let ok = install(add_one)
                && arm()
                && call(GETPID as u32, 1233) == 1234
                && SEEN.load(Ordering::Relaxed) == GETPID;
            crate::linux::syscall::exit_group(u32::from(!ok));
        }
        let mut status = 0i32;
        // SAFETY: wait4 writes the status.
        let reaped = unsafe { plain_call(WAIT4, &[child as usize, (&raw mut status).addr(), 0, 0, 0, 0]) };
        assert_eq!((reaped, status), (child, 0));
        assert!(!is_plain_call(page as usize));
    }
}
