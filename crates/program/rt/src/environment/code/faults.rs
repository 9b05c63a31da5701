//! Signals that instructions raise, and how the runtime shares them with the program.
//!
//! Patched instructions raise some of these signals. For those the kernel keeps the runtime's handler, while the
//! program sees the action that it set. For the others the kernel has the program's action, with the handler wrapped so
//! that addresses of relocated instructions are translated first. `SIGTRAP` and `SIGSYS` are shared in the same way,
//! and the default action of `SIGBUS` goes through the runtime too (`past_eof`).

pub(crate) mod past_eof;

use super::nondet_insns;
use crate::environment::signals::{after_syscall, fatal, masks, pending, spawn_child};
use crate::gate::signals::async_replay;
use crate::state::checked_memory;
use crate::state::control::{self, Mode};
use core::sync::atomic::{AtomicUsize, Ordering};
use relive_patch::nondet::{self, is_wrapped, tsc_trap, wrap_action};
use relive_patch::syscalls::program_call::program_syscall;
use relive_sys::linux::constants::neg_errno::EFAULT;
use relive_sys::linux::constants::{
    SA_ONSTACK, SA_RESETHAND, SA_RESTART, SA_RESTORER, SIG_DFL, SIG_IGN, SIGBUS, SIGFPE, SIGILL, SIGSEGV, SIGSYS,
    SIGTRAP,
};
use relive_sys::linux::signal::{self, Context, Info, bit, restore_default_action};
use relive_sys::linux::syscall::number::RT_SIGACTION;
use relive_sys::linux::{syscall, syscall_dispatch};

const ACTION_WORDS: usize = 4;
const FLAGS: usize = 1;
const MASK: usize = 3;
/// `SIGKILL` and `SIGSTOP`, which the kernel removes from each mask.
const UNBLOCKABLE: usize = 1 << 8 | 1 << 18;

type Action = [usize; ACTION_WORDS];

/// The signals whose actions this module keeps.
const SIGNALS: [u32; 6] = [SIGILL, SIGTRAP, SIGBUS, SIGFPE, SIGSEGV, SIGSYS];

/// The program's action for each of them: handler, flags, restorer and mask.
static PROGRAM_ACTIONS: [[AtomicUsize; ACTION_WORDS]; SIGNALS.len()] =
    [const { [const { AtomicUsize::new(0) }; ACTION_WORDS] }; SIGNALS.len()];

fn wanted(signal: u32) -> Option<&'static [AtomicUsize; ACTION_WORDS]> {
    let index = SIGNALS.iter().position(|&known| known == signal)?;
    Some(&PROGRAM_ACTIONS[index])
}

/// The mask of the fault signals that must never be blocked in the kernel.
pub(crate) fn reserved_mask() -> u64 {
    let time = if tsc_trap::is_on() { 1 << (SIGSEGV - 1) } else { 0 };
    1 << (SIGILL - 1) | time
}

/// Whether the kernel keeps the runtime's own action for `signal`.
fn is_shared(signal: u32) -> bool {
    match signal {
        SIGILL | SIGTRAP | SIGSYS => true,
        SIGSEGV => tsc_trap::is_on(),
        _ => false,
    }
}

/// Whether this module keeps the action of `signal`.
pub(crate) fn has(signal: usize) -> bool {
    wanted(signal as u32).is_some()
}

/// The program's handler, `SIG_DFL` or `SIG_IGN`, for a signal whose action is kept here.
fn handler_of(signal: u32) -> Option<usize> {
    wanted(signal).map(|wanted| wanted[0].load(Ordering::Relaxed))
}

/// Whether the kernel would hand this signal to the interceptor that runs the program's handlers.
pub(crate) fn has_handler(signal: u32) -> bool {
    fatal::is_handled_by_program(signal)
        && (!crate::state::control::has_environment() || handler_of(signal).is_none_or(|handler| handler > SIG_IGN))
}

/// Whether a fault with this shared signal would run a handler in the calling thread.
pub(crate) fn can_handle(signal: u32) -> bool {
    handler_of(signal).is_some_and(|handler| handler > SIG_IGN) && masks::blocked() & bit(signal) == 0
}

/// Whether the program ignores a signal for which the kernel has our handler.
fn is_ignored(signal: u32) -> bool {
    is_shared(signal) && handler_of(signal) == Some(SIG_IGN)
}

/// The shared signals that the program ignores, as a mask.
pub(crate) fn ignored() -> u64 {
    let reset =
        spawn_child().map(|thread| thread.signals.spawn_defaults.get()).filter(|&(pid, _)| pid == syscall::getpid());
    let all = SIGNALS.into_iter().filter(|&signal| is_ignored(signal));
    all.map(bit).sum::<u64>() & !reset.map_or(0, |(_, signals)| signals)
}

/// Whether a signal may reach the calling thread although the program blocks or ignores it.
#[inline]
pub(crate) fn hides_signals() -> bool {
    masks::blocked() != 0 || SIGNALS.into_iter().any(is_ignored)
}

/// Installs the runtime's actions when the image starts. The image has inherited `SIG_IGN` for the signals in
/// `ignored`.
pub(crate) fn start(ignored: u64) {
    share(SIGTRAP);
    for signal in [SIGILL, SIGSYS] {
        keep(signal, &[if ignored & bit(signal) == 0 { SIG_DFL } else { SIG_IGN }, 0, 0, 0]);
    }
    let mut now = Action::default();
    exchange(SIGBUS, None, &mut now);
    watch_default(SIGBUS, &now);
}

/// The program's `rt_sigaction` for a signal whose action is kept here.
pub(crate) fn action(signal: usize, new: usize, old: usize) -> isize {
    let mut set = None;
    if new != 0 {
        let Some(mut read) = read(new) else { return EFAULT };
        read[MASK] &= !UNBLOCKABLE;
        set = Some(read);
    }
    let signal = signal as u32;
    let Some(wanted) = wanted(signal) else { return EFAULT };
    let mut before = wanted.each_ref().map(|word| word.load(Ordering::Relaxed));
    if !is_shared(signal) {
        // Store the action before the kernel has it: the signal may arrive at once.
        set.inspect(|set| store(signal, set));
        let mut now = Action::default();
        let given = set.as_ref().map(wrapped);
        let result = exchange(signal, given.as_ref(), &mut now);
        if result < 0 {
            store(signal, &before);
            return result;
        }
        if !is_wrapped(&now.map(|word| word as u64)) {
            before = now;
        }
        set.inspect(|set| watch_default(signal, set));
    }
    if old != 0 {
        let mut words = [0u8; ACTION_WORDS * 8];
        for (bytes, word) in words.as_chunks_mut::<8>().0.iter_mut().zip(before) {
            *bytes = word.to_le_bytes();
        }
        if !checked_memory::write(old, &words) {
            return EFAULT;
        }
    }
    if let Some(set) = set.filter(|_| is_shared(signal)) {
        keep(signal, &set);
        if set[0] == SIG_IGN {
            pending::discard(bit(signal));
        }
    }
    0
}

fn read(address: usize) -> Option<Action> {
    let mut words = [0u8; ACTION_WORDS * 8];
    let known = checked_memory::read(address, &mut words);
    let mut read = Action::default();
    for (word, bytes) in read.iter_mut().zip(words.as_chunks::<8>().0) {
        *word = usize::from_le_bytes(*bytes);
    }
    known.then_some(read)
}

/// The action to give the kernel: the program's, with its handler wrapped and the reserved signals unmasked.
fn wrapped(set: &Action) -> Action {
    let mut given = *set;
    given[MASK] &= !crate::environment::signals::reserved_mask() as usize;
    if given[0] > SIG_IGN {
        given = wrap_action(&given.map(|word| word as u64), on_fault).map(|word| word as usize);
    }
    given
}

fn exchange(signal: u32, new: Option<&Action>, old: &mut Action) -> isize {
    let new = new.map_or(0, |new| new.as_ptr().addr());
    // SAFETY: the kernel reads one action and writes another, of four words each.
    unsafe { program_syscall(RT_SIGACTION, &[signal as usize, new, old.as_mut_ptr().addr(), 8, 0, 0]) }
}

fn store(signal: u32, set: &Action) {
    if let Some(thread) = spawn_child() {
        let (pid, (last, reset)) = (syscall::getpid(), thread.signals.spawn_defaults.get());
        thread.signals.spawn_defaults.set((pid, bit(signal) | if last == pid { reset } else { 0 }));
        return;
    }
    for (word, value) in wanted(signal).into_iter().flatten().zip(set) {
        word.store(*value, Ordering::Relaxed);
    }
}

fn keep(signal: u32, set: &Action) {
    store(signal, set);
    install(signal, set);
}

/// Gives the kernel the runtime's action for a signal whose action the program has set to `set`.
fn install(signal: u32, set: &Action) {
    // Without a handler the signal should interrupt no call.
    let flags = if set[0] > SIG_IGN { set[FLAGS] & (SA_ONSTACK | SA_RESTART) } else { SA_RESTART };
    if signal == SIGSYS {
        // Trapped calls must stay on the thread's own stack.
        syscall_dispatch::install_with(crate::environment::dispatch::on_sigsys, (flags & SA_RESTART) as u64);
    } else {
        nondet::install(signal, flags as u64, on_fault);
    }
}

/// A `SIGBUS` must be recorded even if it ends the process.
fn watch_default(signal: u32, set: &Action) {
    if signal == SIGBUS && set[0] == SIG_DFL && !control::quirks().drops_reserved_signals {
        install(signal, set);
    }
}

/// Installs the runtime's action for a signal that the program had to itself so far, and saves the program's action.
pub(crate) fn share(signal: u32) {
    let mut now = Action::default();
    exchange(signal, None, &mut now);
    if !is_wrapped(&now.map(|word| word as u64)) {
        store(signal, &now);
    }
    masks::store(masks::blocked() | signal::mask() & bit(signal));
    if let Some(wanted) = wanted(signal) {
        install(signal, &wanted.each_ref().map(|word| word.load(Ordering::Relaxed)));
    }
}

/// The kernel's handler for all these signals except `SIGSYS`. Returns the program's handler to run next, or 0.
unsafe extern "C" fn on_fault(signal: i32, info: *mut Info, context: *mut Context) -> usize {
    // SAFETY: the kernel passed this `siginfo_t` and `ucontext_t` to the handler.
    unsafe {
        if signal as u32 == SIGTRAP && async_replay::on_trap(&*info, &mut *context) {
            return 0;
        }
        nondet_insns::on_fault(signal, info, context)
    }
}

/// Forwards a signal that is meant for the program. Returns the program's handler, with its mask applied, or 0 if no
/// handler is to run.
pub(crate) fn forward_to_program(signal: u32, info: &mut Info, context: &mut Context) -> usize {
    let Some(wanted) = wanted(signal) else { return 0 };
    let [handler, flags, restorer, mask] = wanted.each_ref().map(|word| word.load(Ordering::Relaxed));
    pending::restore_code(info);
    let (fault, is_handled) = (info.code > 0, handler > SIG_IGN);
    if signal == SIGBUS && !past_eof::faulted(info, context, is_handled) {
        return 0;
    }
    if !is_shared(signal) && is_handled {
        // The kernel has applied the action's flags and mask.
        return handler;
    }
    let is_blocked = masks::blocked() & bit(signal) != 0;
    if !fault && !is_handled && was_harmless(info) {
        return 0;
    }
    if !fault && pending::keep_until_started(info) {
        return 0;
    }
    if !fault && (is_blocked || handler == SIG_IGN) {
        if is_blocked {
            pending::keep(info, context);
        }
        // Natively such a signal interrupts no call. A deferred signal may have interrupted the same call.
        if !after_syscall::has_deferred() {
            // SAFETY: the kernel passed this context to the handler.
            unsafe { context.restart_program_syscall() };
        }
        return 0;
    }
    if is_blocked || !is_handled {
        return fatal::handler_for(signal).unwrap_or_else(|| {
            act_by_default(signal, info);
            0
        });
    }
    if flags & SA_RESETHAND != 0 {
        keep(signal, &[SIG_DFL, flags, restorer, mask]);
    }
    if signal == SIGTRAP && flags & SA_RESTORER != 0 {
        // The handler may return into patched code, and only an intercepted `rt_sigreturn` redirects it to the
        // relocated copy.
        checked_memory::write(core::ptr::from_mut(context).addr() - size_of::<usize>(), &restorer.to_le_bytes());
    }
    syscall::set_signal_mask(signal::mask() | mask as u64 & !crate::environment::signals::reserved_mask());
    handler
}

/// Whether a replayed process has sent itself a signal that did not end it in the recording, where `sigwait` took it.
fn was_harmless(info: &Info) -> bool {
    control::process_mode() == Mode::Replay
        && info.pid as u32 == control::pid()
        && control::plan().process(control::process()).ends_by_itself()
}

/// Makes this signal end the process, at the interrupted instruction, as soon as the runtime's handler has returned.
fn act_by_default(signal: u32, info: &Info) {
    restore_default_action(signal);
    // An instruction that faulted runs again, and faults again. A trap has already happened.
    if info.code <= 0 || matches!(signal, SIGTRAP | SIGSYS) {
        signal::block(signal);
        signal::queue(syscall::getpid(), syscall::gettid(), info);
    }
}
