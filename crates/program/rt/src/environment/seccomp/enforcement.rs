//! Applies the program's seccomp filters where the runtime is preloaded.
//!
//! `SECCOMP_RET_TRAP` needs a signal frame with the arguments of the call, and the handler may change the result in it.
//! Only a call that Syscall User Dispatch has trapped has one. So a denied call from a patched site or an interceptor is
//! repeated from a `syscall` instruction outside the runtime's code, and [`at_trap`] takes every action.
//!
//! The patched sites get the handlers of this file with the first filter. A program without one pays nothing there.

use super::recorded;
use crate::environment::code::{cancellation, faults};
use crate::environment::dispatch;
use crate::environment::signals::fatal;
use crate::lifecycle;
use crate::state::level::is_syscall_level;
use crate::state::{filters, thread, vfork_child};
use core::sync::atomic::{AtomicBool, Ordering};
use relive_patch::syscalls::{self, Answer, Handler, Handlers, caller};
use relive_sys::image::address_map::DENIED_CALLS;
use relive_sys::interpose::runtime_stack;
use relive_sys::linux::constants::{PAGE, PROT_EXEC, PROT_READ, SIGSYS};
use relive_sys::linux::seccomp::{Call, Denial};
use relive_sys::linux::signal::{Context, Info};
use relive_sys::linux::syscall::number::{CLONE, CLONE3, EXIT, MPROTECT, MREMAP};
use relive_sys::linux::syscall::{self, syscall6};
use relive_sys::linux::syscall_dispatch;

/// `syscall; ret`, at [`DENIED_CALLS`].
const CODE: [u8; 3] = [0x0F, 0x05, 0xC3];
const AFTER_SYSCALL: usize = DENIED_CALLS + 2;
/// The register in which [`repeat`] leaves the address of the original call.
const R12: usize = 12;

/// Prepares the process for a filter. Returns whether it could. Several threads may do so at once.
pub(super) fn start() -> bool {
    static IS_STARTED: AtomicBool = AtomicBool::new(false);
    if is_syscall_level() || IS_STARTED.load(Ordering::Acquire) {
        return true;
    }
    if !map_code() {
        return false;
    }
    syscalls::replace_handlers(Handlers { cancellable: on_cancellable_site, ordinary: on_ordinary_site });
    IS_STARTED.store(true, Ordering::Release);
    true
}

/// The page is complete before it appears at its address.
fn map_code() -> bool {
    const MAYMOVE_FIXED: usize = 3;
    let Ok(page) = usize::try_from(syscall::mmap(PAGE, syscall::MAP_PRIVATE_ANONYMOUS, -1, 0)) else { return false };
    // SAFETY: the page is new and larger than the code. It can replace only a page with the same contents.
    unsafe {
        (page as *mut [u8; CODE.len()]).write(CODE);
        syscall6(MPROTECT, page, PAGE, PROT_READ | PROT_EXEC, 0, 0, 0) == 0
            && syscall6(MREMAP, page, PAGE, PAGE, MAYMOVE_FIXED, DENIED_CALLS, 0) == DENIED_CALLS as isize
    }
}

/// What the calling thread's filters do in place of `call`.
fn denial(call: &Call) -> Option<Denial> {
    /// The size of the `struct clone_args` that glibc passes.
    const CLONE_ARGS_BYTES: usize = 88;
    let filter = filters::current()?;
    let denial = filter.denial(call)?;
    let Some(thread) = thread::current_if_known() else { return Some(denial) };
    // libc creates a thread or spawns a process with `clone` only because relive refuses `clone3`.
    let is_fallback = call.number as usize == CLONE && (!thread.newborn.get().is_null() || thread.passthrough.get());
    let native = Call { number: CLONE3 as u32, arguments: [0, CLONE_ARGS_BYTES, 0, 0, 0, 0], ..*call };
    if thread.is_unfiltered.get() || is_fallback && filter.denial(&native).is_none() { None } else { Some(denial) }
}

/// Runs `work`, in which relive calls libc for its own purposes, without the program's filters.
pub fn unfiltered(work: impl FnOnce()) {
    let Some(thread) = thread::current_if_known() else { return work() };
    let before = thread.is_unfiltered.replace(true);
    work();
    thread.is_unfiltered.set(before);
}

/// Whether the filters deny a call that an interceptor makes in place of libc.
pub fn denies(number: usize, arguments: &[usize; 6]) -> bool {
    denial(&Call::new(number, arguments, 0)).is_some()
}

/// Takes the filters' action if they deny such a call, and returns the result that the program gets.
pub fn denied_result(number: usize, arguments: &[usize; 6]) -> Option<isize> {
    denies(number, arguments).then(|| trap(number, arguments, 0))
}

/// [`dispatch::call`], for a call that an interceptor makes in place of libc.
///
/// # Safety
/// The arguments must be valid for the system call.
pub unsafe fn filtered_call(number: usize, arguments: [usize; 6]) -> isize {
    // SAFETY: guaranteed by the caller.
    denied_result(number, &arguments).unwrap_or_else(|| unsafe { dispatch::call(number, arguments) })
}

unsafe extern "C" fn on_ordinary_site(number: usize, arguments: *const [usize; 6], back: *const usize) -> Answer {
    // SAFETY: these are the arguments of a `Handler`.
    unsafe { at_site(number, arguments, back, dispatch::on_site) }
}

unsafe extern "C" fn on_cancellable_site(number: usize, arguments: *const [usize; 6], back: *const usize) -> Answer {
    // SAFETY: these are the arguments of a `Handler`.
    unsafe { at_site(number, arguments, back, cancellation::on_site) }
}

/// Runs on the program's stack, where the handler of a trap must run too.
///
/// # Safety
/// The first three arguments must be those of a [`Handler`].
unsafe fn at_site(number: usize, arguments: *const [usize; 6], back: *const usize, allowed: Handler) -> Answer {
    // SAFETY: both pointers lead into the frame of the site's routine.
    unsafe {
        let (given, pc) = (&*arguments, caller(back));
        if runtime_stack::with(|| denial(&Call::new(number, given, pc)).is_some()) {
            Answer::done(trap(number, given, pc))
        } else {
            allowed(number, arguments, back)
        }
    }
}

/// Has [`at_trap`] handle a denied call that was made at `pc`.
fn trap(number: usize, arguments: &[usize; 6], pc: usize) -> isize {
    // A thread without dispatch would make the call for real.
    assert!(syscall_dispatch::arm(), "a thread can have Syscall User Dispatch");
    // SAFETY: the code is mapped since the first filter, and the kernel does not make the call.
    unsafe { repeat(number, arguments, pc) }
}

#[unsafe(naked)]
unsafe extern "C" fn repeat(number: usize, arguments: *const [usize; 6], pc: usize) -> isize {
    core::arch::naked_asm!(
        ".cfi_startproc",
        "push r12",
        ".cfi_adjust_cfa_offset 8",
        ".cfi_offset r12, -16",
        "mov r12, rdx",
        "mov rax, rdi",
        "mov r11, rsi",
        "mov rdi, [r11]",
        "mov rsi, [r11 + 8]",
        "mov rdx, [r11 + 16]",
        "mov r10, [r11 + 24]",
        "mov r8, [r11 + 32]",
        "mov r9, [r11 + 40]",
        "movabs rcx, {code}",
        "call rcx",
        "pop r12",
        ".cfi_adjust_cfa_offset -8",
        ".cfi_restore r12",
        "ret",
        ".cfi_endproc",
        code = const DENIED_CALLS,
    )
}

/// Takes the filters' action if they deny the call that Syscall User Dispatch has trapped. Then returns the handler that
/// must run next with `info` and `context`, or 0.
pub(crate) fn at_trap(info: &mut Info, context: &mut Context) -> Option<usize> {
    let mut call = Call::dispatched(info, context);
    if call.ip == AFTER_SYSCALL {
        call.ip = *context.operand(R12) as usize;
    }
    let denial = denial(&call)?;
    if let Some(thread) = thread::current_if_known() {
        lifecycle::init_fork_child(thread);
    }
    match denial {
        Denial::Returns(result) => context.set_result(result),
        Denial::Traps(signal) if faults::can_handle(SIGSYS) => {
            *info = signal;
            info.set_address(context.pc());
            return Some(faults::forward_to_program(SIGSYS, info, context));
        }
        Denial::KillsThread(_) if recorded(|| has_siblings().into()) != 0 => end_thread(),
        Denial::Traps(signal) | Denial::KillsThread(signal) | Denial::KillsProcess(signal) => {
            fatal::force(signal, context);
        }
    }
    Some(0)
}

/// Whether the caller's process has other threads.
fn has_siblings() -> bool {
    let own = thread::current_if_known().map(|thread| thread.index.get());
    let mut is_found = false;
    if vfork_child::is_own_process() {
        thread::each(|other| {
            is_found = Some(other.index()) != own && !other.finished();
            !is_found
        });
    }
    is_found
}

fn end_thread() {
    if thread::current_if_known().is_some_and(|thread| !thread.finished.get()) {
        lifecycle::thread_finished();
    }
    // SAFETY: the call has no pointers.
    unsafe { dispatch::call(EXIT, [0; 6]) };
}
