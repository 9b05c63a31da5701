//! Reserved signals (see `masks.rs`) that were sent while the program had them blocked.
//!
//! The kernel delivers them at once, so the runtime keeps them, for the thread or for the process, and sends them again
//! when the program unblocks or waits for them. As in the kernel, a second instance of a pending signal is dropped.

use super::masks;
use crate::state::control::{self, Mode};
use crate::state::signal_masks::{self, Masks, Pending, RESERVED, process_tag};
use crate::state::{checked_memory, thread};
use core::mem::offset_of;
use core::sync::atomic::{AtomicU32, Ordering};
use relive_patch::syscalls::program_call::{is_program_syscall, program_syscall};
use relive_sys::linux::constants::SIGSYS;
use relive_sys::linux::signal::{self, Context, Info, SI_TKILL, SI_USER, bit, is_own_code};
use relive_sys::linux::syscall;
use relive_sys::linux::syscall::number::{GETUID, TGKILL};

/// Replaces `SI_USER` in a signal that is forwarded to another thread: the kernel accepts only negative codes there.
const SI_FORWARDED: i32 = -0x524C;
static OF_PROCESS: Pending = Pending::new();
/// The signals of new threads that don't know their state yet, by the low bits of the thread's id.
static EARLY: [Pending; 16] = [const { Pending::new() }; 16];
/// The number of such threads.
pub(super) static STARTING: AtomicU32 = AtomicU32::new(0);

/// The calling thread's pending signals, then the process's.
fn both() -> impl Iterator<Item = &'static Pending> {
    signal_masks::own().map(|masks| &masks.pending).into_iter().chain([&OF_PROCESS])
}

/// The reserved signals that are pending for the calling thread, as a mask.
pub(super) fn signals() -> u64 {
    both().flat_map(|pending| pending.filled(u64::MAX, process_tag)).fold(0, |mask, (number, _)| mask | bit(number))
}

/// Sends the pending signals in `mask` to the calling thread.
pub(crate) fn release(mask: u64) {
    both().for_each(|pending| pending.take(mask, |info| _ = signal::queue(syscall::getpid(), syscall::gettid(), info)));
}

/// Drops the pending signals in `mask`.
pub(crate) fn discard(mask: u64) {
    both().for_each(|pending| pending.take(mask, |_| {}));
}

/// Keeps a signal for the process without looking for a thread that accepts it.
pub(super) fn keep_for_process(info: &Info) {
    OF_PROCESS.put(info);
}

/// Keeps a signal if it has reached a new thread that doesn't know its state yet. [`masks::start`] releases it.
pub(crate) fn keep_until_started(info: &Info) -> bool {
    let is_early = signal_masks::own().is_none()
        && STARTING.load(Ordering::SeqCst) > 0
        && masks::emulated() & bit(info.number as u32) != 0;
    if is_early {
        let tid = syscall::gettid();
        EARLY[tid as usize % EARLY.len()].put_for(tid, info);
    }
    is_early
}

/// Sends the calling thread what [`keep_until_started`] has kept for it.
pub(super) fn release_early(tid: u32) {
    EARLY[tid as usize % EARLY.len()]
        .take_for(syscall::gettid, u64::MAX, |info| _ = signal::queue(control::pid(), tid, info));
}

/// Keeps a signal that arrived in `context` while the program has it blocked.
pub(crate) fn keep(info: &Info, context: &mut Context) {
    let Some(own) = signal_masks::own() else { return };
    let (number, in_runtime) = (info.number as u32, is_own_code(context.pc()));
    if in_runtime && own.awaited.load(Ordering::SeqCst) & bit(number) != 0 && control::mode() == Mode::Record {
        // The thread is about to call `rt_sigtimedwait` and has already checked for pending signals. `end_wait`
        // unblocks the signal.
        signal::block(number);
        context.mask |= bit(number);
        signal::queue(syscall::getpid(), syscall::gettid(), info);
    } else if info.is_process_directed(control::pid()) {
        OF_PROCESS.put(info);
        // Elsewhere in the runtime the thread may hold the registry's lock.
        if !in_runtime || is_program_syscall(context.pc()) {
            forward(number);
        }
    } else {
        own.pending.put(info);
    }
}

/// Makes a system call of the program that sends a signal.
///
/// A thread has at most one `SIGSYS` pending. If another thread sends one just as a system call traps, the kernel drops
/// either that signal or the call. So a `SIGSYS` that its receiver would only keep is kept without being sent.
///
/// # Safety
/// The arguments must be valid for the system call.
pub(crate) unsafe fn send(number: usize, arguments: &[usize; 6]) -> isize {
    let [pid, tid, signal, ..] = arguments.map(|argument| argument as u32);
    let is_sigsys = number == TGKILL && signal == SIGSYS && masks::emulated() != 0;
    let is_for_sibling = is_sigsys && pid == control::pid() && tid != syscall::gettid();
    if is_for_sibling && keep_sigsys_for(tid) {
        return 0;
    }
    // SAFETY: guaranteed by the caller.
    unsafe { program_syscall(number, arguments) }
}

/// Makes `SIGSYS` pending for another thread, if that one blocks it or has not started. Returns whether it did.
///
/// The receiver changes its state before it looks for pending signals, and this function stores the signal before it
/// looks at that state. So at least one of the two sees the other, and only one can take the signal out.
fn keep_sigsys_for(tid: u32) -> bool {
    let mut info = Info::new(SIGSYS as i32, SI_TKILL);
    info.pid = control::pid() as i32;
    // SAFETY: `getuid` takes no arguments.
    info.uid = unsafe { syscall::syscall6(GETUID, 0, 0, 0, 0, 0, 0) } as u32;
    let early = &EARLY[tid as usize % EARLY.len()];
    let may_be_starting = STARTING.load(Ordering::SeqCst) > 0 && syscall::tgkill(control::pid(), tid, 0) == 0;
    let mut is_kept = may_be_starting;
    if may_be_starting {
        early.put_for(tid, &info);
    }
    thread::each(|other| {
        if other.tid() != tid {
            return true;
        }
        early.take_for(|| tid, bit(SIGSYS), |_| is_kept = false);
        if !is_kept && !other.finished() {
            is_kept = keep_if_blocked(other.masks(), &info);
        }
        false
    });
    is_kept
}

fn keep_if_blocked(masks: &Masks, info: &Info) -> bool {
    masks.pending.put(info);
    let mut accepted = !masks.blocked.load(Ordering::SeqCst);
    // A replayed `rt_sigtimedwait` takes its signal from the trace.
    if control::process_mode() != Mode::Replay {
        accepted |= masks.awaited.load(Ordering::SeqCst);
    }
    let mut is_kept = true;
    masks.pending.take(accepted & bit(info.number as u32), |_| is_kept = false);
    is_kept
}

/// Moves a signal of the process to a thread that accepts it, if there is one.
fn forward(number: u32) {
    thread::each(|other| {
        let masks = other.masks();
        let accepted = !masks.blocked.load(Ordering::SeqCst) | masks.awaited.load(Ordering::SeqCst);
        let mut is_pending = true;
        if accepted & bit(number) != 0 && other.tid() != 0 && !other.finished() {
            OF_PROCESS.take(bit(number), |info| {
                let mut sent = *info;
                sent.code = if info.code == SI_USER { SI_FORWARDED } else { info.code };
                is_pending = signal::queue(control::pid(), other.tid(), &sent) != 0;
                if is_pending {
                    OF_PROCESS.put(info);
                }
            });
        }
        is_pending
    });
}

/// Gives a forwarded signal its `si_code` back.
pub(crate) fn restore_code(info: &mut Info) {
    if info.code == SI_FORWARDED {
        info.code = SI_USER;
    }
}

/// `rt_sigtimedwait` has returned `result`, and written a `siginfo_t` at `info` unless that is 0.
pub(super) fn end_wait(result: isize, info: usize) {
    let awaited = signal_masks::own().map_or(0, |masks| masks.awaited.swap(0, Ordering::SeqCst));
    if awaited != 0 {
        signal::unblock(awaited);
    }
    if !RESERVED.contains(&(result as u32)) {
        return;
    }
    if control::mode() == Mode::Replay {
        discard(bit(result as u32));
    }
    let (at, mut code) = (info + offset_of!(Info, code), [0; 4]);
    if info != 0 && checked_memory::read(at, &mut code) && code == SI_FORWARDED.to_le_bytes() {
        checked_memory::write(at, &SI_USER.to_le_bytes());
    }
}
