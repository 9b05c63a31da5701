//! The interface for a scheduler: it counts a thread's progress, stops the thread at a chosen instruction, and sees its
//! system calls.
//!
//! A *tick* is an arrival at counted code by an indirect branch, by a backward branch, from code that is not counted,
//! or from the handler of a fault. Between two ticks the instruction pointer only grows, so a number of ticks and an
//! address name one execution of one instruction. Ticks depend only on what the program executes, and not on where
//! blocks begin or which of them are cached.
//!
//! A thread stops at the tick that exhausts its budget. From there it can step to any later instruction.
//!
//! Only uncounted code changes the [suspend word](Scheduler::suspend_word), so a tick need not test it. Counted code is
//! translated a second time for threads that reach it while the word is set, and a *guard* on each way from uncounted
//! code chooses between the two.

mod countdown;
mod dispatch;
mod progress;

pub use countdown::{COUNTDOWN_DEPTHS, COUNTDOWNS, Countdown, Countdowns};
pub use progress::{BUDGET_MAX, Progress};

use crate::context_switch;
use crate::host::Host;
use crate::spill_area::Context;
use core::ops::Range;
use core::sync::atomic::{AtomicBool, Ordering::Relaxed};
use iced_x86::{Decoder, DecoderOptions, Instruction, Mnemonic, OpKind};

/// The number of conditions that a breakpoint can have.
pub const CONDITIONS_MAX: usize = 8;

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
    /// Counted code must not change it.
    fn suspend_word(&self) -> Option<i32>;

    /// Whether a thread calls [`Self::stop`] before the counted instruction at `address`.
    fn is_point(&self, address: u64, kind: PointKind) -> bool;

    /// Like [`Self::is_point`], for an instruction of any kind, counted or not.
    fn is_breakpoint(&self, address: u64) -> bool;

    /// The number of the [`Countdown`] for a point or a breakpoint at `address`. Without one a thread stops there each time.
    fn countdown(&self, address: u64) -> Option<usize> {
        let _ = address;
        None
    }

    /// Condition `index` of the breakpoint at `address`. A thread stops there only if all of them hold.
    fn condition(&self, address: u64, index: usize) -> Option<Equality> {
        let _ = (address, index);
        None
    }

    /// Whether stores are points by a rule that depends only on the code. Such translations have a saved cache of their own.
    fn has_points_at_stores(&self) -> bool {
        false
    }

    /// Whether `code` may have a breakpoint by a rule that depends only on its file. A saved cache may have those.
    fn has_fixed_breakpoints(&self, code: &Range<u64>) -> bool {
        let _ = code;
        false
    }

    /// Whether `code` may have another breakpoint, or another point of the kind [`PointKind::Access`]. If not, translation is faster.
    fn names_instructions(&self, code: &Range<u64>) -> bool {
        let _ = code;
        true
    }

    /// Where a thread goes on after the `ud2` at `address`, if its handler would do nothing else.
    fn after_trap(&self, address: u64) -> Option<u64> {
        let _ = address;
        None
    }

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

/// A condition of a breakpoint: the place has this value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Equality(pub Place, pub u64);

/// What an [`Equality`] reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    /// The general register with this number.
    General(u8),
    /// The lowest eight bytes of the vector register with this number, which is below 16.
    Vector(u8),
    /// The byte at this address, which must be readable.
    Byte(u64),
    /// Eight bytes from there.
    Word(u64),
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
    /// Until the next counted instruction, which after an indirect branch needs a budget of 0. A signal or a change of the
    /// code may cause a second stop at the same instruction.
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

/// What a block is to the scheduler.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Uncounted,
    Counted,
    /// A translation of counted code for threads in which counting is suspended.
    Suspended,
}

/// What is known at an exit about the thread's suspend word.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    Counting,
    Suspended,
    Unknown,
}

impl Role {
    pub(crate) fn of(is_counted: bool, is_suspended: bool) -> Self {
        match (is_counted, is_suspended) {
            (false, _) => Self::Uncounted,
            (true, false) => Self::Counted,
            (true, true) => Self::Suspended,
        }
    }

    /// What a block of this role knows at its exits.
    pub(crate) fn mode(self, host: &impl Host) -> Mode {
        match self {
            Self::Suspended => Mode::Suspended,
            Self::Uncounted if has_suspend_word(host) => Mode::Unknown,
            _ => Mode::Counting,
        }
    }
}

pub(crate) fn has_suspend_word(host: &impl Host) -> bool {
    host.scheduler().is_some_and(|scheduler| scheduler.suspend_word().is_some())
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

/// `mov rax, 15; syscall`: libc's signal restorer. Beside a translated host it is not counted, because it also follows handlers that run in
/// only one of two executions.
pub(crate) const RESTORER: [u8; 9] = [0x48, 0xC7, 0xC0, 0x0F, 0, 0, 0, 0x0F, 0x05];
