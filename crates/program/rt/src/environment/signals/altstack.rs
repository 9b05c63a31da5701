//! `sigaltstack` handling while a signal handler runs on the alternate stack.
//!
//! The kernel decides from the stack pointer whether a thread is on its alternate stack. If it is, a nested handler's
//! frame goes below the current one, and the stack cannot be changed. But during an intercepted call the stack pointer
//! is on the runtime stack. The kernel would consider the alternate stack free, and overwrite the running handler's
//! frame with the next one.
//!
//! So the alternate stack is disabled while a handler runs on it. The thread state remembers the stack, and the kernel
//! restores it from the signal frame when the handler returns. A nested handler stays on the current stack, or switches
//! to the program's stack, which at that time is the alternate stack ([`relive_sys::trampoline!`] with
//! `signal`).

use crate::state::{checked_memory, control, thread};
use relive_patch::syscalls::program_call;
use relive_sys::interpose::runtime_stack;
use relive_sys::linux::constants::neg_errno::{EFAULT, EPERM};
use relive_sys::linux::constants::{SIGSYS, SIGTRAP};
use relive_sys::linux::signal::{Context, Info};
use relive_sys::linux::syscall;
use relive_sys::linux::syscall::number::SIGALTSTACK;

/// `SS_ONSTACK`
const ON_STACK: u64 = 1;
const DISABLED: u64 = 2;

/// `stack_t`: base address, flags and size.
type Stack = [u64; 3];

/// Called before a handler runs with its frame at `frame`, having interrupted `context`. Returns `true` if it is the
/// outermost handler on the alternate stack; the caller must then call [`handler_returned`] or [`handler_jumped_out`].
pub fn handler_starts(context: &Context, frame: usize) -> bool {
    let stack = context.altstack();
    let Some(thread) = thread::current_if_known().filter(|_| runtime_stack::is_installed()) else { return false };
    if thread.altstack.get().is_some() || !contains(stack, frame as u64) || !set([0, DISABLED, 0]) {
        return false;
    }
    thread.altstack.set(Some(stack));
    true
}

/// The outermost handler on the alternate stack returns. `rt_sigreturn` re-enables the stack.
pub fn handler_returned() {
    if let Some(thread) = thread::current_if_known() {
        thread.altstack.set(None);
    }
}

/// The outermost handler on the alternate stack is left by `longjmp`. Re-enables the stack.
pub fn handler_jumped_out() {
    if let Some(stack) = thread::current_if_known().and_then(|thread| thread.altstack.take()) {
        set(stack);
    }
}

/// Called for a fault of the program whose handler wants the alternate stack. If an earlier handler has left that stack
/// unnoticed, it is still disabled. Then this returns `true`, and the handler must not run: `context` enables the stack,
/// and the instruction faults again.
pub fn repeats_fault(info: &Info, context: &mut Context) -> bool {
    let Some(thread) = thread::current_if_known() else { return false };
    let Some(stack) = thread.altstack.get() else { return false };
    let has_completed = matches!(info.number as u32, SIGTRAP | SIGSYS);
    if has_completed || contains(stack, context.stack_pointer()) || control::quirks().misses_abandoned_handlers {
        return false;
    }
    thread.altstack.set(None);
    context.set_altstack(stack);
    true
}

/// Whether a handler is running on the alternate stack and `pointer` lies in that stack.
pub fn is_on_active_stack(pointer: usize) -> bool {
    let used = thread::current_if_known().and_then(|thread| thread.altstack.get());
    used.is_some_and(|stack| contains(stack, pointer as u64))
}

/// The program's `sigaltstack`. `pointer` is the program's stack pointer, if known. The `longjmp` of programs built
/// with `_FORTIFY_SOURCE` uses this call to ask whether the thread is on the alternate stack.
///
/// # Safety
/// The arguments must be valid for the system call.
pub(crate) unsafe fn sigaltstack(pointer: Option<usize>, arguments: &[usize; 6]) -> isize {
    let [new, old, ..] = *arguments;
    let used = thread::current_if_known().and_then(|thread| thread.altstack.get());
    let stack = used.unwrap_or_else(kernel_stack);
    let is_on = pointer.is_some_and(|pointer| contains(stack, pointer as u64));
    if !is_on {
        // The program may have left the handler in a way that is not intercepted, and may then change the stack.
        handler_jumped_out();
        // SAFETY: guaranteed by the caller.
        return unsafe { program_call::program_syscall(SIGALTSTACK, arguments) };
    }
    if new != 0 {
        return EPERM;
    }
    let [begin, flags, bytes] = stack;
    let mut encoded = [0; size_of::<Stack>()];
    for (to, word) in encoded.as_chunks_mut::<8>().0.iter_mut().zip([begin, flags | ON_STACK, bytes]) {
        *to = word.to_le_bytes();
    }
    if old == 0 || checked_memory::write(old, &encoded) { 0 } else { EFAULT }
}

/// The calling thread's alternate stack according to the kernel.
pub(crate) fn kernel_stack() -> Stack {
    let mut kernel_stack = [0; 3];
    // SAFETY: the kernel writes the three words of a `stack_t`.
    unsafe { syscall::syscall6(SIGALTSTACK, 0, kernel_stack.as_mut_ptr().addr(), 0, 0, 0, 0) };
    kernel_stack
}

fn set(stack: Stack) -> bool {
    // SAFETY: the stack is disabled, or was supplied by the program.
    unsafe { syscall::syscall6(SIGALTSTACK, stack.as_ptr().addr(), 0, 0, 0, 0, 0) == 0 }
}

/// Follows the kernel's rule: a stack pointer at the very top counts as on the stack.
const fn contains([begin, flags, bytes]: Stack, pointer: u64) -> bool {
    flags & DISABLED == 0 && pointer > begin && pointer - begin <= bytes
}
