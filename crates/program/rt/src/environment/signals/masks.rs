//! The signal mask as the program sees it.
//!
//! The runtime needs `SIGSYS`, `SIGILL` and `SIGTRAP` (and `SIGSEGV` once `rdtsc` traps) in every thread, and the
//! kernel kills a thread that raises one of them while it is blocked. So the kernel's mask never contains these
//! *reserved* signals. Their bits live in the thread's [`Masks`], and the program's mask is the union of both. This
//! file applies the kernel's rules to those bits: for `rt_sigprocmask`, for handlers, and for calls that wait with a
//! temporary mask.

use super::{MASK_BYTES, after_syscall, pending, reserved_mask};
use crate::gate::signals::deferred;
use crate::state::control::{self, Mode, has_environment};
use crate::state::signal_masks::{Masks, own};
pub use crate::state::signal_masks::{blocked, is_blocked};
use crate::state::{checked_memory, thread};
use core::sync::atomic::{AtomicU64, Ordering};
use relive_patch::syscalls::program_call;
use relive_sys::linux::constants::neg_errno::{EFAULT, EINTR, EINVAL};
use relive_sys::linux::signal::{self, Context, bit};
use relive_sys::linux::syscall::number::{RT_SIGPENDING, RT_SIGPROCMASK, RT_SIGTIMEDWAIT};
use relive_sys::linux::{constants, syscall};
use relive_syscall_table::{Call, SignalMask};

const SIG_BLOCK: u32 = constants::SIG_BLOCK as u32;
const SIG_UNBLOCK: u32 = constants::SIG_UNBLOCK as u32;
const SIG_SETMASK: u32 = constants::SIG_SETMASK as u32;

/// The reserved bits of each action's `sa_mask`, by signal number.
static ACTION_MASKS: [AtomicU64; 65] = [const { AtomicU64::new(0) }; 65];

/// The signals whose mask bits are kept here. Older recorders dropped those bits, and their traces replay that way.
pub(crate) fn emulated() -> u64 {
    if has_environment() && !control::quirks().drops_reserved_signals { reserved_mask() } else { 0 }
}

/// Sets the reserved bits of the calling thread's mask. Pending signals stay pending.
pub(crate) fn store(mask: u64) -> u64 {
    own().map_or(0, |masks| masks.blocked.swap(mask & emulated(), Ordering::SeqCst))
}

/// Like [`store`], but pending signals that are no longer blocked arrive.
fn store_and_release(mask: u64) -> u64 {
    let before = store(mask);
    pending::release(before & !mask);
    before
}

/// Replaces the program's mask in the calling thread, and returns the previous one.
pub fn set(mask: u64) -> u64 {
    store_and_release(mask) | syscall::set_signal_mask(super::without_reserved(mask))
}

/// Takes over the reserved bits of `mask`, for a thread that is about to be created. [`start`] or [`end_creation`]
/// must follow.
pub fn inherit(masks: &Masks, mask: u64) {
    pending::STARTING.fetch_add(1, Ordering::SeqCst);
    masks.blocked.store(mask & emulated(), Ordering::SeqCst);
}

/// A new thread is about to run its start routine: sets `mask`, if there is one, and lets early signals arrive.
pub fn start(mask: Option<u64>) {
    if let Some(mask) = mask {
        set(mask);
    }
    if let Some(thread) = thread::current_if_known() {
        pending::release_early(thread.tid.get());
    }
    end_creation();
}

/// The thread for which [`inherit`] was called has started, or could not be created.
pub fn end_creation() {
    pending::STARTING.fetch_sub(1, Ordering::SeqCst);
}

/// Blocks the signals that the runtime doesn't always need, and returns the program's mask for [`set`] to restore.
///
/// glibc's signal for `setuid` stays open. Its sender waits for each thread, and holds a lock that a thread creation needs.
pub fn block_temporarily() -> u64 {
    const SIGSETXID: u32 = 33;
    let open = [constants::SIGSYS, constants::SIGILL, constants::SIGTRAP, SIGSETXID];
    blocked() | syscall::set_signal_mask(!open.into_iter().fold(0, |mask, number| mask | bit(number)))
}

/// The reserved bits of the `sa_mask` of a signal's action.
pub(crate) fn of_action(number: usize) -> u64 {
    ACTION_MASKS.get(number).map_or(0, |mask| mask.load(Ordering::Relaxed))
}

/// Keeps the reserved bits of a new action's `sa_mask`.
pub(super) fn set_of_action(number: usize, mask: u64) {
    if let Some(kept) = ACTION_MASKS.get(number) {
        kept.store(mask & emulated(), Ordering::Relaxed);
    }
}

/// The program's handler of signal `number` is about to run. `blocks_itself` is false for `SA_NODEFER`.
pub fn enter_handler(number: u32, blocks_itself: bool, context: &mut Context) {
    let Some(masks) = own() else { return };
    masks.awaited.store(0, Ordering::SeqCst);
    masks.is_changing.store(false, Ordering::SeqCst);
    let before = blocked();
    context.mask |= before;
    store(before | of_action(number as usize) | if blocks_itself { bit(number) } else { 0 });
}

/// Called when the handler has returned. Its context holds the mask to continue with, which the handler may have
/// changed.
pub fn leave_handler(context: &mut Context) {
    let mask = context.mask;
    context.mask = super::without_reserved(mask);
    if let Some(thread) = thread::current_if_known() {
        thread.masks.returns.fetch_add(1, Ordering::Relaxed);
        deferred::handler_returned(thread);
    }
    store_and_release(mask);
}

/// Runs `call` for a trapped system call. A handler that runs meanwhile may return with another mask, which must
/// outlive the return of the `SIGSYS` handler.
pub(crate) fn keeping_changes<R>(context: &mut Context, call: impl FnOnce(&mut Context) -> R) -> R {
    let returns = || own().map(|masks| masks.returns.load(Ordering::Relaxed));
    let before = returns();
    let result = call(context);
    if returns() != before && emulated() != 0 {
        context.mask = signal::mask();
    }
    result
}

/// The program's `rt_sigprocmask`.
///
/// # Safety
/// The arguments must be valid for the system call.
pub(super) unsafe fn change(arguments: &[usize; 6]) -> isize {
    let [how, new, old, bytes, ..] = *arguments;
    if bytes != MASK_BYTES {
        return EINVAL;
    }
    let Some(set) = (if new == 0 { Some(0) } else { read(new) }) else { return EFAULT };
    let (added, removed) = match how as u32 {
        _ if new == 0 => (0, 0),
        SIG_BLOCK => (set, 0),
        SIG_UNBLOCK => (0, set),
        SIG_SETMASK => (set, !set),
        _ => return EINVAL,
    };
    let mut before = store(blocked() & !removed | added);
    let (given, mut unused) = (set & !(added & reserved_mask()), 0u64);
    let new = if new == 0 { 0 } else { (&raw const given).addr() };
    let old = if old == 0 { &raw mut unused } else { old as *mut u64 };
    let set_changing = |now| own().inspect(|masks| masks.is_changing.store(now, Ordering::SeqCst));
    set_changing(removed != 0);
    // SAFETY: the program's own call, with a copy of its set. If the call succeeds, the kernel has just written to
    // `old`.
    let result = unsafe {
        let result = program_call::program_syscall(RT_SIGPROCMASK, &[how, new, old.addr(), bytes, 0, 0]);
        if result == 0 {
            before |= old.read_unaligned();
            old.write_unaligned(before);
        }
        result
    };
    set_changing(false);
    pending::release(before & removed);
    after_syscall::mask_changed(before & removed);
    result
}

fn read(address: usize) -> Option<u64> {
    let mut word = [0; MASK_BYTES];
    checked_memory::read(address, &mut word).then(|| u64::from_le_bytes(word))
}

/// The state of a system call that waits with a temporary mask, or that inspects pending signals.
#[derive(Debug, Default)]
pub(crate) struct Wait {
    /// The call's temporary mask.
    temporary: Option<u64>,
    /// The reserved bits and the kernel's mask to restore, if they were changed.
    blocked: Option<u64>,
    kernel: Option<u64>,
}

impl Wait {
    /// Prepares the call. `None` for calls that have nothing to do with masks.
    #[inline]
    pub(crate) fn begin(row: &Call, number: usize, arguments: &[usize; 6]) -> Option<Self> {
        let has_mask = row.mask.is_some_and(|mask| arguments[mask.argument()] != 0);
        (has_mask || matches!(number, RT_SIGPENDING | RT_SIGTIMEDWAIT))
            .then(|| Self::prepare(row, number, arguments))?
    }

    #[inline(never)]
    fn prepare(row: &Call, number: usize, arguments: &[usize; 6]) -> Option<Self> {
        let mut wait = Self::default();
        let visible = match row.mask {
            Some(place) => {
                let address = match place {
                    SignalMask::Direct(index) => arguments[usize::from(index)],
                    SignalMask::Indirect(index) => read(arguments[usize::from(index)])? as usize,
                };
                let mask = (address != 0).then(|| read(address))??;
                (wait.temporary, wait.blocked) = (Some(mask), Some(store(mask)));
                !mask
            }
            None if number == RT_SIGPENDING => u64::MAX,
            None => {
                let awaited = read(arguments[0])? & emulated();
                own()?.awaited.store(awaited, Ordering::SeqCst);
                awaited
            }
        };
        if control::mode() == Mode::Replay {
            // Replay does not make the call, but handlers must run with the mask that the kernel would set.
            if let Some(mask) = wait.temporary {
                wait.kernel = Some(syscall::set_signal_mask(mask & !reserved_mask()));
                pending::release(visible);
            }
        } else if pending::signals() & visible != 0 {
            // The kernel must have these signals for the call. No handler can run until the call unblocks something.
            wait.kernel = Some(syscall::set_signal_mask(u64::MAX));
            pending::release(visible);
        }
        Some(wait)
    }

    /// The call has returned `result`. Runs `deliver` with the mask under which the kernel would run handlers.
    pub(crate) fn end(mut self, number: usize, arguments: &[usize; 6], result: isize, deliver: impl FnOnce()) {
        if number == RT_SIGTIMEDWAIT {
            pending::end_wait(result, arguments[1]);
        }
        let Some(mask) = self.temporary.filter(|_| result == EINTR) else {
            self.restore();
            return deliver();
        };
        let kernel = syscall::set_signal_mask(mask & !reserved_mask());
        self.kernel.get_or_insert(kernel);
        store(mask);
        deliver();
        self.restore();
    }

    fn restore(&self) {
        let during = self.blocked.map_or(0, store);
        if let Some(kernel) = self.kernel {
            syscall::set_signal_mask(kernel);
        }
        pending::release(during & !blocked());
    }
}
