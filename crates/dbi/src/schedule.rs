//! The interface for a scheduler: it counts a thread's progress, stops the thread at a chosen instruction, and sees its
//! system calls.
//!
//! A *tick* is an arrival at counted code by an indirect branch, by a backward branch, from code that is not counted,
//! or from the handler of a fault. Between two ticks the instruction pointer only grows, so a number of ticks and an
//! address name one execution of one instruction. Ticks depend only on what the program executes, and not on where
//! blocks begin or which of them are cached.
//!
//! A thread stops at the tick that exhausts its budget. From there it can step to any later instruction.

mod dispatch;

use crate::context_switch;
use crate::spill_area::{CONTEXT, Context, PROGRESS, VECTORS};
use core::sync::atomic::{AtomicBool, AtomicPtr, AtomicU32, AtomicU64, AtomicUsize, Ordering::Relaxed};
use iced_x86::{Decoder, DecoderOptions, Instruction, Mnemonic, OpKind};

static EMULATES_LSL: AtomicBool = AtomicBool::new(true);

/// From now on `lsl` is translated like any other instruction, for a host that has no recorded results of it.
pub fn leave_lsl_alone() {
    EMULATES_LSL.store(false, Relaxed);
}

pub(crate) fn emulates_lsl() -> bool {
    EMULATES_LSL.load(Relaxed)
}

/// Decides when the threads of a translated process run. All methods run natively on the translator stack.
pub trait Scheduler: Sync {
    /// Whether the code at `address` is counted. The answer must not change while that code is mapped.
    fn counts(&self, address: u64) -> bool;

    /// The offset from the thread pointer of a word that suspends counting while it is not zero, if there is one.
    fn suspend_word(&self) -> Option<i32>;

    /// Whether a thread calls [`Self::stop`] before every execution of the counted instruction at `address`.
    fn is_point(&self, address: u64, kind: PointKind) -> bool;

    /// Like [`Self::is_point`], for an instruction of any kind, counted or not.
    fn is_breakpoint(&self, address: u64) -> bool;

    /// Called before the counted instruction at `context.ip`. The thread continues with `context`.
    fn stop(&self, progress: &Progress, context: &mut Context, cause: Cause) -> Pace;

    /// Called before a system call, whose instruction is at `context.ip`.
    fn before_syscall(&self, progress: &Progress, context: &mut Context) -> SyscallAction;

    /// Called when a call that got [`SyscallAction::Report`] has returned, or a signal has interrupted it.
    fn after_syscall(&self, progress: &Progress, has_signal: bool);

    /// Called in the parent before the kernel creates a thread. Returning `false` makes the `clone` fail.
    fn thread_prepared(&self, parent: &Progress, child: &'static Progress) -> bool;

    /// Called in the parent if the kernel refused to create that thread.
    fn thread_refused(&self, child: &Progress);

    /// Called in a new thread before its first instruction.
    fn thread_starts(&self, progress: &Progress);

    /// Called before the handler of `signal` starts, and again when it `has_returned`.
    fn handles(&self, progress: &Progress, signal: u32, has_returned: bool);

    /// Called when a thread has executed its last instruction.
    fn thread_ends(&self, progress: &Progress);

    /// Called in a fork child before its first instruction.
    fn forked(&self, progress: &Progress);
}

/// The instructions that can be points.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PointKind {
    /// `pause`, which marks a spin loop.
    Pause,
    /// An atomic read-modify-write instruction.
    Atomic,
    /// Any other instruction that accesses memory and does not branch.
    Access,
}

/// Why a thread has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// Its budget is exhausted, or it has made a step.
    Due,
    /// The scheduler has made the instruction a point or a breakpoint, or the tool has asked for the stop.
    Point,
}

/// How a stopped thread continues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pace {
    /// Until its budget is exhausted.
    Run,
    /// Until the next counted instruction. A signal may cause a second stop at the same one.
    Step,
}

/// What becomes of a system call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyscallAction {
    /// The call is made.
    Execute,
    /// The call is made, and [`Scheduler::after_syscall`] follows.
    Report,
    /// The call is not made, and returns this value.
    Return(i64),
    /// The thread continues with the context. If that is unchanged, the call starts again after pending signals.
    Resume,
}

/// The largest budget. A scheduler that wants more renews it at each stop.
pub const BUDGET_MAX: u32 = 1 << 30;

/// A thread's tick counter. It is part of the spill area, which is never freed.
#[derive(Debug)]
#[repr(C)]
pub struct Progress {
    /// The low half is the budget, which each tick decrements. The high half is the number of ticks at which the budget
    /// reaches zero, modulo 2^32. They share a word so that a signal handler never sees only one of them changed.
    counter: AtomicU64,
    /// The number of ticks at the last [`Self::renew`].
    epoch: AtomicU64,
    /// If not 0, the number of the tick at which the thread stops whatever its budget is.
    ceiling: AtomicU64,
    /// For the scheduler's own use.
    pub owner: AtomicUsize,
    /// Null, or a futex word that is incremented when a signal interrupts the translator in this thread.
    pub interrupt: AtomicPtr<AtomicU32>,
}

impl Progress {
    /// The calling thread's counter.
    ///
    /// # Safety
    /// The thread belongs to a translated process and runs natively, as in a [`native`](crate::native) call.
    pub unsafe fn current() -> &'static Self {
        // SAFETY: guaranteed by the caller; spill areas of a translated process are never freed.
        unsafe { &(*context_switch::area()).progress }
    }

    /// The number of ticks so far.
    #[inline]
    pub fn ticks(&self) -> u64 {
        let (counter, epoch) = (self.counter.load(Relaxed), self.epoch.load(Relaxed));
        let low = ((counter >> 32) as u32).wrapping_sub(counter as u32);
        epoch + u64::from(low.wrapping_sub(epoch as u32))
    }

    /// The number of ticks that the thread may still make without stopping.
    #[inline]
    pub fn budget(&self) -> u32 {
        (self.counter.load(Relaxed) as i32).max(0) as u32
    }

    /// Makes the thread stop at the tick that follows `budget` further ones, or after [`BUDGET_MAX`] of them.
    #[inline]
    pub fn allow(&self, budget: u64) {
        let below_ceiling = self.ceiling.load(Relaxed).wrapping_sub(1).saturating_sub(self.ticks());
        let budget = budget.min(below_ceiling).min(BUDGET_MAX.into()) as u32;
        let limit = (self.ticks() as u32).wrapping_add(budget);
        self.counter.store(u64::from(limit) << 32 | u64::from(budget), Relaxed);
    }

    /// Like [`Self::allow`]. Every stop must call this, so that the count does not wrap around unnoticed.
    pub fn renew(&self, budget: u64) {
        self.epoch.store(self.ticks(), Relaxed);
        self.allow(budget);
    }

    /// Makes the thread stop no later than at tick number `tick`, or at every tick if it is past that. This holds for
    /// all later budgets too. It is meant for a debugger, which must not interfere with the scheduler.
    pub fn stop_by(&self, tick: u64) {
        self.ceiling.store(tick.max(1), Relaxed);
        if !self.is_due() {
            self.allow(self.budget().into());
        }
    }

    /// The addresses of the thread's [`Context`] and of its `xsave` image. They hold its registers while it runs a
    /// method of the scheduler.
    pub fn register_addresses(&self) -> [u64; 2] {
        [CONTEXT, VECTORS].map(|offset| (core::ptr::from_ref(self).addr() - PROGRESS + offset) as u64)
    }

    /// Counts one tick.
    pub fn tick(&self) {
        let next = |counter: u64| Some(counter & !0xFFFF_FFFF | u64::from((counter as u32).wrapping_sub(1)));
        let _ = self.counter.fetch_update(Relaxed, Relaxed, next);
    }

    /// Whether a tick has exceeded the budget.
    fn is_due(&self) -> bool {
        (self.counter.load(Relaxed) as u32).cast_signed() < 0
    }
}

/// The signal that has interrupted the translator in this thread, and that arrives when the program continues.
///
/// # Safety
/// As for [`Progress::current`].
pub unsafe fn deferred_signal() -> Option<u32> {
    // SAFETY: guaranteed by the caller. The reads are volatile because a signal handler writes these fields.
    unsafe {
        let area = context_switch::area();
        if let Some(block) = (*area).block.as_ref() {
            return block.signal().map(|info| info.number as u32);
        }
        let is_blocked = (&raw const (*area).blocked).read_volatile() != 0;
        Some((&raw const (*area).deferred_signal).read_volatile()).filter(|&signal| is_blocked && signal != 0)
    }
}

/// Whether the translator blocks all signals of this thread until the program continues.
///
/// # Safety
/// As for [`Progress::current`].
pub unsafe fn blocks_signals() -> bool {
    // SAFETY: guaranteed by the caller. The read is volatile because a signal handler writes this field.
    unsafe { (&raw const (*context_switch::area()).blocked).read_volatile() != 0 }
}

/// The memory operand of an instruction.
#[derive(Clone, Copy, Debug)]
pub struct MemoryOperand(Instruction);

impl MemoryOperand {
    /// Decodes the instruction at `ip`.
    pub fn at(ip: u64) -> Self {
        let mut code = [0; 15];
        let length = crate::read_own_memory(ip, &mut code);
        Self(Decoder::with_ip(64, &code[..length], ip, DecoderOptions::NONE).decode())
    }

    /// Its address for a thread that has stopped before the instruction, without a segment's base.
    pub fn address(&self, context: &Context) -> Option<u64> {
        let operand = self.0.op_kinds().position(|kind| kind == OpKind::Memory)?;
        self.0.virtual_address(operand as u32, 0, |register, _, _| {
            Some(if register.is_gpr64() { context.general[register.number()] } else { 0 })
        })
    }

    /// Whether the instruction may write memory, by itself or in a function that it calls.
    pub fn may_be_written(&self) -> bool {
        use Mnemonic::{Bt, Call, Cmp, Div, Idiv, Jmp, Push, Test};
        match self.0.mnemonic() {
            Call => true,
            Bt | Cmp | Div | Idiv | Jmp | Push | Test => false,
            _ => matches!(self.0.op0_kind(), OpKind::Memory | OpKind::MemoryESRDI),
        }
    }
}

/// The [address](MemoryOperand::address) that the instruction accesses before which a thread has stopped.
pub fn operand_address(context: &Context) -> Option<u64> {
    MemoryOperand::at(context.ip).address(context)
}

/// `mov rax, 15; syscall`: libc's signal restorer. Beside a translated host it is not counted, because it also follows handlers that run in
/// only one of two executions.
pub(crate) const RESTORER: [u8; 9] = [0x48, 0xC7, 0xC0, 0x0F, 0, 0, 0, 0x0F, 0x05];

#[cfg(test)]
mod tests {
    use super::{BUDGET_MAX, Progress};

    #[test]
    fn the_count_survives_changes_of_the_budget_and_passes_32_bits() {
        let start = u64::from(u32::MAX) - 2;
        let progress = Progress {
            counter: (start << 32).into(),
            epoch: start.into(),
            ceiling: 0.into(),
            owner: 0.into(),
            interrupt: core::ptr::null_mut::<core::sync::atomic::AtomicU32>().into(),
        };
        progress.allow(u64::MAX);
        assert_eq!((progress.ticks(), progress.budget()), (start, BUDGET_MAX));
        progress.allow(4);
        for made in 1..=5 {
            assert!(!progress.is_due());
            progress.tick();
            assert_eq!(progress.ticks(), start + made);
        }
        assert!(progress.is_due());
        progress.renew(0);
        assert_eq!((progress.ticks(), progress.is_due()), (start + 5, false));
    }
}
