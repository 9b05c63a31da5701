//! The synthesised `ucontext_t` that the program's handler gets when a signal interrupts the runtime on its own stack.
//!
//! The kernel put the `siginfo_t` and the context on the alternate stack or on the runtime stack, whose address differs
//! in replay, and that context describes the runtime's code. The handler runs on the program's stack or the alternate
//! one, as it would natively, and gets copies there: the unchanged `siginfo_t`, and a context that shows the thread at
//! the program's call of the intercepted function. Changes that the handler makes to the signal mask take effect.
//! Everything else is restored from the kernel's context, so a recording warns if the handler changes a register.
//!
//! The handler of a seccomp trap also sees the number and the arguments of the system call, and may set its result.

use core::sync::atomic::{AtomicBool, Ordering};
use relive_rt::state::{control, log};
use relive_rt::{Mode, mode};
use relive_sys::abi::caller_frame::CallerRegisters;
use relive_sys::interpose::trampoline::{Frame, SYNTHESISED_CONTEXT_BYTES};
use relive_sys::linux::seccomp::is_trap;
use relive_sys::linux::signal::{Context, Info};

/// Number of words of libc's `ucontext_t` after the part that the kernel writes.
const TAIL_WORDS: usize = 83;

/// The copies for the handler, stored above the trampoline's frame.
#[repr(C)]
struct HandlerContext {
    info: Info,
    context: Context,
    tail: [u64; TAIL_WORDS],
    real: *mut Context,
}

const _: () = assert!(size_of::<HandlerContext>() == SYNTHESISED_CONTEXT_BYTES);

fn copies_above(frame: *mut Frame) -> *mut HandlerContext {
    const WORDS: usize = 2;
    frame.wrapping_add(1).cast::<usize>().wrapping_add(WORDS).cast()
}

/// Builds the `siginfo_t` and the context for the handler, and stores pointers to them in the frame's arguments. `left`
/// is the stack pointer at which the thread left the program's stack.
///
/// # Safety
/// `frame` must be the signal trampoline's frame before the handler runs, in a thread that was on the runtime stack.
pub(super) unsafe fn synthesise(frame: *mut Frame, left: usize) {
    // SAFETY: the caller guarantees the kernel's `siginfo_t` and context, and the space above the frame. The thread
    // pushed a `CallerRegisters` when it left the program's stack.
    unsafe {
        let [_, info, context, ..] = (*frame).args;
        let copies = copies_above(frame);
        let real = context as *mut Context;
        let mut info = (info as *const Info).read();
        let context = shown(&info, &*real, left);
        if is_trap(&info) {
            info.set_address(context.pc());
        }
        copies.write(HandlerContext { info, context, tail: [0; TAIL_WORDS], real });
        let (info, context) = ((&raw const (*copies).info).addr(), (&raw const (*copies).context).addr());
        (*frame).args = [(*frame).args[0], info, context, 0, 0, 0];
    }
}

/// The context that the handler gets in place of `real`.
///
/// # Safety
/// The thread must have left the program's stack at `left`.
unsafe fn shown(info: &Info, real: &Context, left: usize) -> Context {
    // SAFETY: the thread pushed a `CallerRegisters` when it left the program's stack.
    let mut shown = real.of_caller(left, &unsafe { CallerRegisters::at(left) });
    if is_trap(info) {
        shown.set_result(real.number() as isize);
        for (index, argument) in real.arguments().into_iter().enumerate() {
            shown.set_argument(index, argument as u64);
        }
    }
    shown
}

/// Prints one line for the process if the handler of `signal` has changed the registers that it was `shown`.
fn report_lost_changes(signal: i32, shown: &Context, returned: &Context) {
    /// The general registers, the instruction pointer and the flags.
    const REGISTERS: usize = 18;
    static HAS_REPORTED: AtomicBool = AtomicBool::new(false);
    let has_changed = (0..REGISTERS).any(|index| shown.register(index) != returned.register(index));
    if has_changed && mode() == Mode::Record && !HAS_REPORTED.swap(true, Ordering::Relaxed) {
        log::line(format_args!(
            "process {}: its handler of signal {signal} changed the registers of an interrupted call, which has no \
             effect unless it is recorded with --level syscall",
            control::pid()
        ));
    }
}

/// Called after the handler has returned. Copies the signal mask back, and returns the context that the kernel
/// restores.
///
/// # Safety
/// `frame` must be a handler's frame, whether or not it was passed to [`synthesise`].
pub(super) unsafe fn restore(frame: *mut Frame) -> *mut Context {
    let copies = copies_above(frame);
    // SAFETY: guaranteed by the caller. The frame's argument shows whether a synthesised context exists.
    unsafe {
        if (*frame).args[2] != (&raw const (*copies).context).addr() {
            return (*frame).args[2] as *mut Context;
        }
        let real = (*copies).real;
        let left = (*frame).scratch[super::PROGRAM_STACK_POINTER];
        if is_trap(&(*copies).info) {
            (*real).set_result((*copies).context.number() as isize);
        }
        report_lost_changes((*copies).info.number, &shown(&(*copies).info, &*real, left), &(*copies).context);
        (*real).mask = (*copies).context.mask;
        copies.cast::<u8>().write_bytes(0, SYNTHESISED_CONTEXT_BYTES);
        real
    }
}
