//! The program's signal actions, masks and alternate stacks.
//!
//! In a recording the kernel has the same masks, so it still queues signals and chooses their threads. But its handler is
//! always the translator's. In a replay the kernel delivers only faults.

use super::memory::{Outcome, Plain, load_given, store_wanted};
use super::task::Task;
use super::{is_replay, recorded, untranslated};
use crate::gate::operation;
use crate::scheduler;
use crate::state::arena;
use crate::tools::dbi;
use core::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use relive_dbi::FAULT_SIGNALS;
use relive_sys::linux::action;
use relive_sys::linux::constants::neg_errno::{EINVAL, ENOMEM, EPERM};
use relive_sys::linux::constants::{
    SA_ONSTACK, SA_RESTART, SIG_BLOCK, SIG_DFL, SIG_IGN, SIG_SETMASK, SIG_UNBLOCK, SIGCHLD, SIGKILL, SIGSEGV, SIGSTOP,
    SIGURG, SIGWINCH,
};
use relive_sys::linux::signal::inherited::Inherited;
use relive_sys::linux::signal::{self, Info, bit, numbers};
use relive_sys::linux::syscall::number::RT_SIGACTION;
use relive_sys::linux::syscall::{self, syscall6};
use relive_trace::record::INHERITED;

/// The signals whose action cannot be changed, and that cannot be blocked.
const FIXED: u64 = bit(SIGKILL) | bit(SIGSTOP);
const SIGNALS: usize = u64::BITS as usize;
const MASK_BYTES: usize = 8;
/// `SA_NOCLDSTOP` and `SA_NOCLDWAIT`.
const FLAGS_FOR_CHILDREN: usize = 3;
/// The flags that the kernel knows. It clears the others.
const KNOWN_FLAGS: usize = 0xDC00_0807;

/// The kernel's `struct sigaction`.
#[derive(Clone, Copy)]
#[repr(C)]
pub(super) struct Action {
    pub(super) handler: usize,
    pub(super) flags: usize,
    pub(super) restorer: usize,
    pub(super) mask: u64,
}

// SAFETY: it consists of four words.
unsafe impl Plain for Action {}

impl Action {
    const DEFAULT: Self = Self { handler: SIG_DFL, flags: 0, restorer: 0, mask: 0 };

    pub(super) fn has_handler(self) -> bool {
        self.handler > SIG_IGN
    }
}

/// An [`Action`] that threads share.
struct SharedAction {
    handler: AtomicUsize,
    flags: AtomicUsize,
    restorer: AtomicUsize,
    mask: AtomicU64,
}

impl SharedAction {
    const fn new(Action { handler, flags, restorer, mask }: Action) -> Self {
        Self {
            handler: AtomicUsize::new(handler),
            flags: AtomicUsize::new(flags),
            restorer: AtomicUsize::new(restorer),
            mask: AtomicU64::new(mask),
        }
    }
}

/// The action of each signal.
pub(super) struct Actions([SharedAction; SIGNALS]);

static OF_PROCESS: Actions = Actions([const { SharedAction::new(Action::DEFAULT) }; SIGNALS]);

pub(super) fn is_signal(number: i32) -> bool {
    (1..=SIGNALS as i32).contains(&number)
}

impl Actions {
    pub(super) fn of(task: &Task) -> &'static Self {
        task.state.actions.get().unwrap_or(&OF_PROCESS)
    }

    pub(super) fn get(&self, signal: u32) -> Action {
        let SharedAction { handler, flags, restorer, mask } = &self.0[signal as usize - 1];
        Action {
            handler: handler.load(Relaxed),
            flags: flags.load(Relaxed),
            restorer: restorer.load(Relaxed),
            mask: mask.load(Relaxed),
        }
    }

    pub(super) fn set(&self, signal: u32, new: Action) {
        let shared = &self.0[signal as usize - 1];
        shared.handler.store(new.handler, Relaxed);
        shared.flags.store(new.flags, Relaxed);
        shared.restorer.store(new.restorer, Relaxed);
        shared.mask.store(new.mask, Relaxed);
        scheduler::note_action(signal, new.handler);
        if new.handler > SIG_IGN {
            operation::Action::InstallsHandler(signal).report();
        }
        if signal == SIGSEGV && new.handler == SIG_IGN {
            dbi::emulator().stop_protecting();
        }
        if !is_replay() {
            install(signal, new);
        }
    }

    pub(super) fn copy(&self) -> Self {
        Self(core::array::from_fn(|index| SharedAction::new(self.get(index as u32 + 1))))
    }

    /// Like [`Self::copy`], into memory that is never freed.
    pub(super) fn lasting_copy(&self) -> Option<&'static Self> {
        let place = arena::allocate(size_of::<Self>())?.cast::<Self>();
        // SAFETY: the memory is new, aligned and large enough.
        unsafe {
            place.write(self.copy());
            place.as_ref()
        }
    }

    pub(super) fn clear_handlers(&self) {
        for signal in numbers(!FIXED).filter(|&signal| self.get(signal).has_handler()) {
            self.set(signal, Action::DEFAULT);
        }
    }
}

/// Whether the signal's default action ends the process. The others are ignored, or stop or continue it.
pub(super) fn is_fatal_by_default(signal: u32) -> bool {
    !matches!(signal, SIGCHLD..=SIGURG | SIGWINCH)
}

/// Gives the kernel the counterpart of the program's action.
fn install(signal: u32, Action { handler, flags, .. }: Action) {
    if handler == SIG_IGN || handler == SIG_DFL && !is_fatal_by_default(signal) {
        let plain = Action { handler, flags: flags & FLAGS_FOR_CHILDREN, ..Action::DEFAULT };
        // SAFETY: the kernel reads an action that has no handler.
        unsafe { syscall6(RT_SIGACTION, signal as usize, (&raw const plain).expose_provenance(), 0, MASK_BYTES, 0, 0) };
    } else {
        action::install(signal, dbi::emulator().handler(), SA_ONSTACK | flags & (SA_RESTART | FLAGS_FOR_CHILDREN));
    }
}

/// Takes over the state that survives `execve`. `taken` is that of the signals that the starter has used.
pub(super) fn inherit(task: &Task, mask: u64, taken: Inherited) {
    let is_ignored = |&signal: &u32| action::get(signal).is_some_and(|[handler, ..]| handler == SIG_IGN);
    let find_ignored = || numbers(!FIXED).filter(is_ignored).map(bit).sum::<u64>() | taken.ignored;
    task.state.mask.set(recorded(INHERITED.into(), || mask as isize) as u64);
    let ignored = recorded(INHERITED.into(), || find_ignored() as isize) as u64;
    for signal in numbers(!FIXED) {
        let handler = if ignored & bit(signal) == 0 { SIG_DFL } else { SIG_IGN };
        OF_PROCESS.set(signal, Action { handler, ..Action::DEFAULT });
    }
    if is_replay() {
        catch_faults();
    } else {
        // Nothing can take them yet.
        syscall::set_signal_mask(u64::MAX);
        numbers(taken.pending).for_each(|signal| _ = syscall::tgkill(syscall::getpid(), syscall::gettid(), signal));
    }
}

/// Gives the kernel the only handlers that a replay needs.
pub(super) fn catch_faults() {
    numbers(FAULT_SIGNALS).for_each(|signal| install(signal, Action::DEFAULT));
}

/// In a replay, gives the kernel what the next image inherits. An image at another level reads it from there.
pub(super) fn bequeath(task: &Task) {
    for signal in numbers(!FIXED) {
        install(signal, Actions::of(task).get(signal));
    }
    syscall::set_signal_mask(task.state.mask.get());
}

/// Blocks all signals. One that has arrived goes back to the kernel if it is in `unwanted`.
pub(super) fn block_all(task: &Task, unwanted: u64) {
    syscall::set_signal_mask(u64::MAX);
    let Some(info) = task.block.signal().filter(|info| bit(info.number as u32) & unwanted != 0) else { return };
    task.block.take_signal();
    give_back(&info);
}

/// Makes a signal that the kernel has delivered pending again. It must be blocked.
pub(super) fn give_back(info: &Info) {
    if info.is_process_directed(syscall::getpid()) {
        signal::queue_to_process(syscall::gettid(), info);
    } else {
        signal::queue(syscall::getpid(), syscall::gettid(), info);
        relive_dbi::move_to_front(info);
    }
}

/// Gives the kernel the mask that the calling thread needs.
pub(super) fn apply_mask(task: &Task) {
    if is_replay() {
        syscall::set_signal_mask(0);
        return;
    }
    let mask = task.state.mask.get();
    // The signal that has interrupted a call such as `sigsuspend` is delivered under the mask of that call.
    block_all(task, task.state.waiting_mask.get().unwrap_or(mask));
    let for_protection = if dbi::emulator().protects() { bit(SIGSEGV) } else { 0 };
    let mask = mask & !(untranslated::reserved_signals() | for_protection);
    syscall::set_signal_mask(if task.block.signal().is_some() { mask | !FAULT_SIGNALS } else { mask });
}

pub(super) fn set_mask(task: &Task, mask: u64) {
    task.state.mask.set(mask & !FIXED);
    if !is_replay() {
        apply_mask(task);
    }
}

pub(super) fn sigaction(task: &Task, &[signal, new, old, bytes, ..]: &[usize; 6]) -> Outcome {
    let signal = signal as u32;
    if bytes != MASK_BYTES || !is_signal(signal.cast_signed()) || new != 0 && bit(signal) & FIXED != 0 {
        return Err(EINVAL);
    }
    let before = Actions::of(task).get(signal);
    if let Some(new) = load_given::<Action>(new)? {
        Actions::of(task).set(signal, Action { flags: new.flags & KNOWN_FLAGS, mask: new.mask & !FIXED, ..new });
    }
    store_wanted(old, &before)
}

pub(super) fn sigprocmask(task: &Task, &[how, new, old, bytes, ..]: &[usize; 6]) -> Outcome {
    if bytes != MASK_BYTES {
        return Err(EINVAL);
    }
    let before = task.state.mask.get();
    let mask = match (load_given::<u64>(new)?, how as u32 as usize) {
        (None, _) => before,
        (Some(set), SIG_BLOCK) => before | set,
        (Some(set), SIG_UNBLOCK) => before & !set,
        (Some(set), SIG_SETMASK) => set,
        _ => return Err(EINVAL),
    };
    if mask != before {
        set_mask(task, mask);
    }
    store_wanted(old, &before)
}

/// A thread's stack for signal handlers. It has no bytes if it is disabled.
#[derive(Clone, Copy, Default)]
pub(super) struct AlternateStack {
    pub(super) base: u64,
    pub(super) bytes: u64,
    pub(super) disarms: bool,
}

impl AlternateStack {
    const ONSTACK: u64 = 1;
    const DISABLE: u64 = 2;
    const AUTODISARM: u64 = 1 << 31;
    const BYTES_MIN: u64 = 2048;

    pub(super) fn is_in_use(self, pointer: u64) -> bool {
        !self.disarms && pointer > self.base && pointer - self.base <= self.bytes
    }

    /// Its `stack_t`, for a thread with this stack `pointer`.
    pub(super) fn describe(self, pointer: u64) -> [u64; 3] {
        let state = if self.bytes == 0 { Self::DISABLE } else { u64::from(self.is_in_use(pointer)) };
        [self.base, state | if self.disarms { Self::AUTODISARM } else { 0 }, self.bytes]
    }

    pub(super) fn change(task: &Task, [base, flags, bytes]: [u64; 3], pointer: u64) -> Outcome<()> {
        let disarms = flags & Self::AUTODISARM != 0;
        task.state.stack.set(match flags & (Self::AUTODISARM - 1) {
            _ if task.state.stack.get().is_in_use(pointer) => return Err(EPERM),
            Self::DISABLE => Self { disarms, ..Self::default() },
            0 | Self::ONSTACK if bytes < Self::BYTES_MIN => return Err(ENOMEM),
            0 | Self::ONSTACK => Self { base, bytes, disarms },
            _ => return Err(EINVAL),
        });
        Ok(())
    }
}

pub(super) fn sigaltstack(task: &Task, &[new, old, ..]: &[usize; 6], pointer: u64) -> Outcome {
    let before = task.state.stack.get().describe(pointer);
    if let Some(wanted) = load_given(new)? {
        AlternateStack::change(task, wanted, pointer)?;
    }
    store_wanted(old, &before)
}
