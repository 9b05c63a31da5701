//! Signal handling for whole-process translation.
//!
//! `relive_dbi_signal` is installed for every signal that the program handles. If the thread was in the cache, the
//! handler writes the program's registers into the kernel's signal frame. It then enters the program's handler,
//! translated, on that same frame, so the program can inspect or change its context, or leave with `longjmp`. The final
//! `rt_sigreturn` is intercepted like any other call: the kernel restores the mask, stack and vector registers, and
//! `relive_dbi_go` continues under translation with the frame's registers.
//!
//! A signal that is left at a default action that terminates the process gets a handler too, `relive_dbi_fatal`. It
//! notifies the host and raises the signal again with the default action. Only the kernel records which of the two
//! handlers is installed, so a `vfork` child, which shares this memory, can change its own dispositions before
//! `execve`.
//!
//! If a signal interrupts the translator itself, the handler blocks all signals, queues the signal again and returns.
//! `relive_dbi_load` restores the program's mask as soon as the program's stack pointer is back, so that the kernel
//! builds the frame on the right stack.

use super::protection::signal_stack;
use super::{Process, SIGNALS, native_threads};
use crate::context_switch::kernel_boundary::{self, Location};
use crate::engine::{Arrival, Engine};
use crate::host::{Host, read_own_memory, write_own_memory};
use crate::register::Gpr;
use crate::spill_area::{Area, Context};
use crate::tool::Tool;
use core::sync::atomic::Ordering;
use relive_sys::linux::constants::{self, SA_ONSTACK, SA_RESTORER, SA_SIGINFO, SIG_DFL, SIG_IGN, neg_errno};
use relive_sys::linux::signal::{self, Info};
use relive_sys::linux::syscall::number::RT_SIGACTION;
use relive_sys::linux::syscall::{self, syscall6};

/// Words in the kernel's `struct sigaction`: handler, flags, restorer, mask.
pub(super) const ACTION_WORDS: usize = 4;
const MASK_BYTES: u64 = 8;
/// The size of the kernel's `struct ucontext`.
const UCONTEXT_BYTES: u64 = 304;
/// The signals that terminate a process by default, except `SIGKILL` and the two that libc reserves.
const FATAL: u64 = !(1 << 8 | 1 << 16 | 1 << 17 | 1 << 18 | 1 << 19 | 1 << 20 | 1 << 21 | 1 << 22 | 1 << 27 | 3 << 31);
const EFAULT: i64 = neg_errno::EFAULT as i64;
/// The flags on entry to a handler: interrupts enabled, direction and trap flags clear.
const FLAGS: u64 = 0x202;

impl Process {
    /// Records the program's handler for a signal.
    fn set_handler(&self, number: usize, handler: usize, flags: usize) {
        let bit = 1 << (number - 1);
        if flags & SA_SIGINFO != 0 {
            self.wants_siginfo.fetch_or(bit, Ordering::Relaxed);
        } else {
            self.wants_siginfo.fetch_and(!bit, Ordering::Relaxed);
        }
        self.handlers[number].store(handler, Ordering::Release);
    }

    /// Returns the program's handler, and [`SA_SIGINFO`] if its flags had that bit.
    fn handler_and_flags(&self, number: usize) -> (usize, usize) {
        let wants_siginfo = self.wants_siginfo.load(Ordering::Relaxed) >> (number - 1) & 1 != 0;
        (self.handlers[number].load(Ordering::Acquire), if wants_siginfo { SA_SIGINFO } else { 0 })
    }
}

impl<H: Host, T: Tool> Engine<H, T> {
    /// Interposes the translator's handlers on those that are already installed.
    pub(super) fn interpose_handlers(&self) {
        self.process.has_handlers.store(true, Ordering::Relaxed);
        native_threads::HANDLERS.store(self.process.handlers.as_ptr().expose_provenance(), Ordering::Release);
        for number in 1..SIGNALS {
            let mut action = [0usize; ACTION_WORDS];
            // SAFETY: the kernel writes the action, four words.
            let known = unsafe { syscall6(RT_SIGACTION, number, 0, (&raw mut action).addr(), 8, 0, 0) == 0 };
            let [handler, flags, restorer, mask] = action;
            if !known || handler == SIG_IGN || handler == SIG_DFL && !is_fatal(number) {
                continue;
            }
            let mut ours = [handler, flags, restorer, mask];
            if handler == SIG_DFL {
                ours = fatal_action(&ours);
            } else {
                self.process.set_handler(number, handler, flags);
                self.note_handler(number, flags, mask as u64);
                ours = [kernel_boundary::signal(), flags | SA_SIGINFO, restorer, mask];
            }
            // SAFETY: the kernel reads the action.
            unsafe { syscall6(RT_SIGACTION, number, (&raw const ours).addr(), 0, 8, 0, 0) };
        }
    }

    /// Emulates the program's `rt_sigaction`. Returns `None` if the call should go to the kernel unchanged, because it
    /// is invalid or handlers are not interposed.
    pub(super) fn action(&self, area: &Area) -> Option<i64> {
        let [number, new, old, bytes] = [0, 1, 2, 3].map(|index| area.argument(index));
        let is_ours = self.process.has_handlers.load(Ordering::Relaxed);
        if !is_ours || bytes != MASK_BYTES || number == 0 || number as usize >= SIGNALS {
            return None;
        }
        let (mut wanted, mut before) = ([0usize; ACTION_WORDS], [0usize; ACTION_WORDS]);
        if new != 0 {
            let mut words = [0u8; ACTION_WORDS * 8];
            if read_own_memory(new, &mut words) < words.len() {
                return Some(EFAULT);
            }
            for (word, bytes) in wanted.iter_mut().zip(words.as_chunks::<8>().0) {
                *word = usize::from_le_bytes(*bytes);
            }
        }
        let (previous, previous_flags) = self.process.handler_and_flags(number as usize);
        let is_segv = number == u64::from(constants::SIGSEGV);
        let hidden_flags = if is_segv { self.added_fault_flags() } else { 0 };
        if wanted[0] > SIG_IGN {
            self.note_handler(number as usize, wanted[1], wanted[3] as u64);
            if is_segv {
                wanted[1] = self.fault_flags_for_kernel(wanted[1]);
            }
            // Record the handler before the first signal can arrive. A stale entry is harmless: it is not read while
            // the signal has no handler.
            self.process.set_handler(number as usize, wanted[0], wanted[1]);
            wanted = [kernel_boundary::signal(), wanted[1] | SA_SIGINFO, wanted[2], wanted[3]];
        } else if wanted[0] == SIG_DFL && is_fatal(number as usize) {
            wanted = fatal_action(&wanted);
        }
        let given = if new == 0 { 0 } else { wanted.as_ptr().addr() };
        // SAFETY: the kernel reads one action and writes another, both local to this function.
        let result = unsafe { syscall6(RT_SIGACTION, number as usize, given, before.as_mut_ptr().addr(), 8, 0, 0) };
        if result < 0 {
            self.process.set_handler(number as usize, previous, previous_flags);
            return Some(result as i64);
        }
        if old != 0 {
            if before[0] == kernel_boundary::signal() {
                before = [previous, before[1] & !(SA_SIGINFO | hidden_flags) | previous_flags, before[2], before[3]];
            } else if before[0] == kernel_boundary::fatal() {
                before = default_action(&before);
            }
            let mut words = [0u8; ACTION_WORDS * 8];
            for (bytes, word) in words.as_chunks_mut::<8>().0.iter_mut().zip(before) {
                *bytes = word.to_le_bytes();
            }
            if write_own_memory(old, &words) < words.len() {
                return Some(EFAULT);
            }
        }
        Some(0)
    }

    /// Emulates the `rt_sigreturn` of the program's handler: the thread continues, translated, with the state in the
    /// frame.
    ///
    /// # Safety
    /// The program's stack pointer points to the `ucontext_t` of a signal frame.
    pub(super) unsafe fn end_of_handler(&self, area: &mut Area) -> ! {
        let frame = area.context.general[usize::from(Gpr::RSP.number())];
        // A signal that arrives from here on must wait until the kernel has restored the frame's mask.
        block_all_signals();
        // SAFETY: the area is this thread's.
        unsafe { order_deferred(area) };
        // The scheduler may stop the thread before then, and must not take this mask for the program's.
        area.blocked = 1;
        area.deferred_signal = 0;
        // SAFETY: guaranteed by the caller.
        let context = unsafe { &mut *(frame as *mut signal::Context) };
        area.context = read_ucontext(context);
        let ip = area.context.ip;
        // SAFETY: the kernel puts the `siginfo_t` after the `ucontext_t`.
        let info = unsafe { &*((frame + UCONTEXT_BYTES) as *const Info) };
        self.host.scheduler().inspect(|scheduler| scheduler.handles(&area.progress, info.number as u32, true));
        self.arrive(area, ip, Arrival::Dispatcher, info.code > 0 && is_fault(info.number));
        area.blocked = 0;
        context.set_pc(kernel_boundary::go());
        let resumed = signal_stack::keep(context, area);
        // SAFETY: this is a copy of a frame that the kernel built, and the spill area holds the state to continue with.
        unsafe { kernel_boundary::return_from_signal((&raw const resumed).expose_provenance() as u64) }
    }

    /// Returns whether the signal is for the program, and can be delivered now. If it interrupted the translator, queues it
    /// again and blocks all signals.
    pub(crate) unsafe extern "C" fn arrived(
        number: i32,
        info: *const Info,
        context: *mut signal::Context,
        area: *mut Area,
    ) -> bool {
        // SAFETY: both point into the frame that the kernel built for this handler.
        let (info, context) = unsafe { (&*info, &mut *context) };
        // SAFETY: the area is this thread's, and points to its engine.
        if unsafe { &*(*area).engine.cast::<Self>() }.repeats_write(info, context, area) {
            return false;
        }
        if kernel_boundary::locate(context.pc() as u64) != Location::Translator {
            // SAFETY: the area is this thread's.
            return !unsafe { signal_stack::raise_again(info, context, area) };
        }
        if info.code > 0 && is_fault(number) {
            // The translator itself faulted. Restore the default action, so that the process dies at the faulting
            // instruction.
            relive_sys::linux::signal::restore_default_action(number as u32);
            return false;
        }
        block_all_signals();
        assert_eq!(signal::queue(syscall::getpid(), syscall::gettid(), info), 0, "cannot requeue a deferred signal");
        // If handlers are nested, the outermost one gets here last, so its mask wins.
        // SAFETY: only this thread uses these fields, and the interrupted code reads them later.
        unsafe {
            ((*area).mask, (*area).deferred_signal, (*area).blocked) = (context.mask, number as u32, 1);
            (*area).requeued = *info;
            if let Some(word) = (*area).progress.interrupt.load(Ordering::Relaxed).as_ref() {
                word.fetch_add(1, Ordering::Release);
            }
        }
        context.mask = u64::MAX;
        false
    }

    /// Returns the program's registers at the point where a signal interrupted the thread.
    fn interrupted_context(&self, program: &mut signal::Context, area: &Area) -> Context {
        let found = read_ucontext(program);
        let mut now = found;
        match kernel_boundary::locate(found.ip) {
            Location::EnteringCache | Location::BeforeSyscall => return area.context,
            Location::AfterSyscall => {
                now.ip = area.context.ip + 2;
                now.general[usize::from(Gpr::RCX.number())] = now.ip;
            }
            Location::Translator | Location::Program if self.contains(found.ip) => {
                // SAFETY: the thread is attached to this engine.
                let known = unsafe { self.recover(&mut now) };
                assert!(known, "no register state recorded for the interrupted cache address");
                // The copy of a `syscall` that has raised `SIGSYS` has left its own address in rcx.
                let rcx = &mut now.general[usize::from(Gpr::RCX.number())];
                if *rcx == found.ip {
                    *rcx = now.ip;
                }
            }
            Location::Translator | Location::Program => {
                if self.may_run(found.ip) {
                    self.host.escaped(found.ip);
                }
            }
        }
        now
    }

    /// For a thread started with [`Self::begin_single_thread`], in a signal handler that the kernel has entered
    /// natively. If the signal interrupted translated code, rewrites the frame with the program's state, and the
    /// handler runs translated once this returns.
    ///
    /// # Safety
    /// The calling thread is attached to this engine, and has not left it.
    pub unsafe fn take_handler(&self, info: &mut Info, context: &mut signal::Context) {
        let pc = context.pc() as u64;
        if self.contains(pc)
            || matches!(
                kernel_boundary::locate(pc),
                Location::EnteringCache | Location::BeforeSyscall | Location::AfterSyscall
            )
        {
            // SAFETY: at these addresses, all live contents of the spill area are copied into the frame.
            unsafe {
                self.rewrite_frame(info.number, info, context);
                kernel_boundary::begin(Self::begin_area);
            }
        }
    }

    /// Rewrites the frame of signal `number` with the program's instruction pointer and registers.
    ///
    /// # Safety
    /// The calling thread is attached to this engine, and the signal did not interrupt the translator's own code.
    unsafe fn rewrite_frame(&self, number: i32, info: &mut Info, context: &mut signal::Context) {
        let pc = context.pc();
        // SAFETY: the thread is attached, and no other thread writes to its spill area.
        let now = self.interrupted_context(context, unsafe { &*crate::context_switch::area() });
        write_ucontext(context, &now);
        // For some faults, `si_addr` is the address of the instruction.
        if info.code > 0 && is_fault(number) && info.address() == pc {
            info.set_address(now.ip as usize);
        }
    }

    /// Notifies the host, then terminates the process with a signal that the program does not handle. Runs on the
    /// translator stack.
    pub(crate) unsafe extern "C" fn die(
        number: i32,
        info: *const Info,
        context: *mut signal::Context,
        area: *mut Area,
    ) -> ! {
        // SAFETY: the pointers refer to the kernel's frame, to which nothing returns, and to this thread's spill area,
        // which points to its engine.
        let (info, program, area, engine) =
            unsafe { (&*info, &mut *context, &mut *area, &*(*area).engine.cast::<Self>()) };
        block_all_signals();
        area.context = engine.interrupted_context(program, area);
        engine.host.process_dies();
        native_threads::die(number, info)
    }

    /// Sets up the spill area so that the thread continues in the program's handler. Runs on the translator stack.
    pub(crate) unsafe extern "C" fn take_signal(
        number: i32,
        info: *mut Info,
        context: *mut signal::Context,
        frame: u64,
        area: *mut Area,
    ) {
        // SAFETY: the pointers refer to the kernel's frame and to this thread's spill area, which points to its engine.
        let (area, engine) = unsafe {
            let engine = &*(*area).engine.cast::<Self>();
            engine.rewrite_frame(number, &mut *info, &mut *context);
            (&mut *area, engine)
        };
        // SAFETY: as above.
        signal_stack::hide(unsafe { &mut *context }, area);
        engine.update_signal_stack(area);
        engine.before_handler(number);
        engine.report_syscall(area, true);
        engine.host.scheduler().inspect(|scheduler| scheduler.handles(&area.progress, number as u32, false));
        let handler = engine.process.handlers[number as usize].load(Ordering::Acquire) as u64;
        area.context = Context { flags: FLAGS, ..Context::default() };
        area.set_general(Gpr::RDI, number as u64);
        area.set_general(Gpr::RSI, info.addr() as u64);
        area.set_general(Gpr::RDX, context.addr() as u64);
        area.set_general(Gpr::RSP, frame);
        engine.arrive(area, handler, Arrival::Dispatcher, true);
    }
}

/// Called when the thread is about to leave the translator. Makes sure that a signal which it has deferred comes first.
///
/// # Safety
/// `area` is the calling thread's.
#[inline]
pub(crate) unsafe fn order_deferred(area: *mut Area) {
    // SAFETY: guaranteed by the caller. With all signals blocked, no handler writes to the area.
    unsafe {
        if (&raw const (*area).blocked).read_volatile() != 0 {
            super::requeue::move_to_front(&(&raw const (*area).requeued).read_volatile());
            (*area).requeued.number = 0;
        }
    }
}

/// Called in a handler that returns without running the program's. A signal that has interrupted that handler is pending,
/// and arrives by itself when the kernel restores the frame's mask. All signals are blocked until then.
///
/// # Safety
/// `area` is the calling thread's.
pub(super) unsafe fn cancel_deferral(area: *mut Area) {
    block_all_signals();
    // SAFETY: guaranteed by the caller. With all signals blocked, no other handler writes to the area.
    unsafe {
        order_deferred(area);
        (&raw mut (*area).blocked).write_volatile(0);
    }
}

/// Blocks every signal, and returns the previous mask. The translator raises no `SIGILL`, `SIGTRAP` or `SIGSYS` itself,
/// but another thread may send one.
pub(super) fn block_all_signals() -> u64 {
    syscall::set_signal_mask(u64::MAX)
}

/// Returns the action to install for a fatal signal that the program sets to `SIG_DFL`.
fn fatal_action(wanted: &[usize; ACTION_WORDS]) -> [usize; ACTION_WORDS] {
    let [_, flags, restorer, mask] = *wanted;
    // This handler never returns, so the restorer field can record whether the program supplied one.
    let restorer = if flags & SA_RESTORER == 0 { kernel_boundary::fatal() } else { restorer };
    // `SA_SIGINFO`: queueing the signal again needs its `siginfo_t`. `SA_ONSTACK`: the cause may be a stack overflow.
    [kernel_boundary::fatal(), flags | SA_SIGINFO | SA_RESTORER | SA_ONSTACK, restorer, mask]
}

/// The inverse of [`fatal_action`]: the action that the program sees.
fn default_action(ours: &[usize; ACTION_WORDS]) -> [usize; ACTION_WORDS] {
    let [_, flags, restorer, mask] = *ours;
    let flags = flags & !(SA_SIGINFO | SA_ONSTACK);
    if restorer == kernel_boundary::fatal() {
        [SIG_DFL, flags & !SA_RESTORER, 0, mask]
    } else {
        [SIG_DFL, flags, restorer, mask]
    }
}

fn is_fatal(number: usize) -> bool {
    FATAL >> (number - 1) & 1 != 0
}

/// Copies the registers out of a `ucontext_t`.
pub(super) fn read_ucontext(context: &mut signal::Context) -> Context {
    let mut program = Context { ip: context.pc() as u64, flags: *context.flags_register(), ..Context::default() };
    for (number, register) in program.general.iter_mut().enumerate() {
        *register = *context.operand(number);
    }
    program
}

pub(super) fn write_ucontext(context: &mut signal::Context, program: &Context) {
    for (number, register) in program.general.iter().enumerate() {
        *context.operand(number) = *register;
    }
    *context.flags_register() = program.flags;
    context.set_pc(program.ip as usize);
}

/// Whether the signal can be raised synchronously by an instruction.
pub(super) fn is_fault(number: i32) -> bool {
    const SIGILL: i32 = constants::SIGILL as i32;
    const SIGTRAP: i32 = constants::SIGTRAP as i32;
    const SIGBUS: i32 = constants::SIGBUS as i32;
    const SIGFPE: i32 = constants::SIGFPE as i32;
    const SIGSEGV: i32 = constants::SIGSEGV as i32;
    const SIGSYS: i32 = constants::SIGSYS as i32;
    matches!(number, SIGILL | SIGTRAP | SIGBUS | SIGFPE | SIGSEGV | SIGSYS)
}
