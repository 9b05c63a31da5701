//! Signals for a host that stands in for the kernel. The handler runs none of the program's code.
//!
//! A fault takes the thread to the dispatcher. Any other signal is stored, and makes the thread stop at its next tick.

use super::{ThreadBlock, untranslated};
use crate::context_switch;
use crate::engine::Engine;
use crate::host::Host;
use crate::process::signals::{is_fault, read_ucontext, write_ucontext};
use crate::spill_area::Area;
use crate::tool::Tool;
use core::arch::global_asm;
use core::sync::atomic::{AtomicBool, Ordering};
use relive_sys::linux::constants::{SIGBUS, SIGFPE, SIGILL, SIGSEGV, SIGSYS, SIGTRAP};
use relive_sys::linux::signal::{self, Info, bit, is_own_code};
use relive_sys::linux::syscall;

/// The exit number of a thread that has faulted.
pub(crate) const FAULTED: u32 = u32::MAX - 16;
/// The result of a call that is to be made again after a signal's handler. It is the kernel's `ERESTARTNOINTR`.
pub const RESTART: isize = -513;
/// The signals that an instruction can raise.
pub const FAULT_SIGNALS: u64 = bit(SIGILL) | bit(SIGTRAP) | bit(SIGBUS) | bit(SIGFPE) | bit(SIGSEGV) | bit(SIGSYS);

/// A signal that an instruction has raised.
#[derive(Clone, Copy, Debug)]
#[repr(C)]
pub struct Fault {
    /// Its `siginfo_t`.
    pub info: Info,
    /// The words `err`, `trapno`, `oldmask` and `cr2` of its context.
    pub details: [u64; 4],
}

impl Fault {
    /// The index of the first of those words among the registers of a `ucontext_t`.
    pub const FIRST_DETAIL: usize = 19;
}

// The handler moves a thread that is between the test and the call to the second return. That includes one whose call
// the kernel is about to restart.
global_asm!(
    ".pushsection .text.relive_dbi,\"ax\",@progbits",
    ".irp name, call, test, made, restart",
    r".globl relive_interruptible_\name",
    r".hidden relive_interruptible_\name",
    ".endr",
    "relive_interruptible_call:",
    "mov rax, rdi; mov rcx, rdx",
    "mov rdi, [rsi]; mov rdx, [rsi + 16]; mov r10, [rsi + 24]; mov r8, [rsi + 32]; mov r9, [rsi + 40]",
    "mov rsi, [rsi + 8]",
    "relive_interruptible_test:",
    "cmp byte ptr [rcx], 0",
    "jne relive_interruptible_restart",
    "syscall",
    "relive_interruptible_made:",
    "ret",
    "relive_interruptible_restart:",
    "mov rax, {restart}",
    "ret",
    ".popsection",
    restart = const RESTART,
);

unsafe extern "C" {
    fn relive_interruptible_call(number: usize, arguments: *const [usize; 6], has_signal: *const AtomicBool) -> isize;
    static relive_interruptible_test: u8;
    static relive_interruptible_made: u8;
    static relive_interruptible_restart: u8;
}

impl ThreadBlock {
    /// Makes a system call that may block. Returns [`RESTART`] if a signal has arrived before it, or restarts it.
    ///
    /// # Safety
    /// As for the system call. The block must be the calling thread's.
    pub unsafe fn interruptible_call(&self, number: usize, arguments: &[usize; 6]) -> isize {
        // SAFETY: guaranteed by the caller.
        unsafe { relive_interruptible_call(number, arguments, &raw const self.has_signal) }
    }
}

fn store_signal(area: &Area, block: &ThreadBlock, info: &Info, context: &mut signal::Context) {
    if block.signal().is_some() {
        signal::queue(syscall::getpid(), syscall::gettid(), info);
        context.mask = u64::MAX;
        return;
    }
    block.signal.set(*info);
    block.has_signal.store(true, Ordering::Release);
    context.mask |= !FAULT_SIGNALS;
    if ((&raw const relive_interruptible_test).addr()..(&raw const relive_interruptible_made).addr())
        .contains(&context.pc())
    {
        context.set_pc((&raw const relive_interruptible_restart).addr());
    }
    area.progress.allow(0);
    // SAFETY: the scheduler stores null, or a word that outlives its wait.
    if let Some(word) = unsafe { area.progress.interrupt.load(Ordering::Relaxed).as_ref() } {
        word.fetch_add(1, Ordering::Release);
    }
}

impl<H: Host, T: Tool> Engine<H, T> {
    /// The thread pointer may be the program's here.
    pub(super) unsafe extern "C" fn on_signal(number: i32, info: *mut Info, context: *mut signal::Context) {
        // SAFETY: the kernel has built the frame. Signals are blocked until a thread has its area, which points to its block
        // and its engine. A thread that has faulted in the program's code does not use the fields that are written.
        unsafe {
            // The kernel does not clear the program's alignment check flag.
            core::arch::asm!("push 0x202", "popfq");
            let (mut info, context, area) = (*info, &mut *context, context_switch::area());
            let block = &*(*area).block;
            if info.code <= 0 || !is_fault(number) {
                store_signal(&*area, block, &info, context);
                return untranslated::interrupt(area, context);
            }
            let engine = &*(*area).engine.cast::<Self>();
            if engine.repeats_write(&info, context, area) {
                return;
            }
            if is_own_code(context.pc()) {
                return signal::restore_default_action(number as u32);
            }
            if (*area).is_untranslated.swap(false, Ordering::Relaxed) {
                untranslated::take_trap_flag(&mut *area, context);
            }
            let mut program = read_ucontext(context);
            engine.recover(&mut program);
            if info.address() == context.pc() {
                info.set_address(program.ip as usize);
            }
            let details = core::array::from_fn(|index| context.register(Fault::FIRST_DETAIL + index));
            block.fault.set(Fault { info, details });
            write_ucontext(context, &program);
            context.set_pc(context_switch::leave());
            (*area).context.ip = program.ip;
            (*area).exit = FAULTED;
        }
    }

    pub(crate) fn serve_fault(&self, area: &mut Area) {
        // SAFETY: only a thread with a block takes this exit.
        let fault = unsafe { (*area.block).fault.get() };
        area.is_trap_due = false;
        self.emulate(area, true, |kernel, context| kernel.fault(context, &fault));
    }
}
