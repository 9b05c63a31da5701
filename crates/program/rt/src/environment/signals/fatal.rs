//! Signals whose default action terminates the process.
//!
//! The kernel would end the process in the middle of whatever its threads do. So the runtime installs a handler
//! wherever the program leaves such a signal at `SIG_DFL`, and `sigaction` hides that handler. The handler does its
//! work, restores the default action and sends the signal again. The exit status and the core dump are those of a
//! native run.
//!
//! - A recording first stores the writes that have taken effect ([`writes`]), and then which signal ended the process.
//! - A replay checks that a fault is the recorded one, and lets the other threads finish their records ([`crash`]).
//!
//! A replay under gdb or under the race detector has no such handler: both must see the first delivery.

mod crash;
pub(crate) mod writes;

pub(crate) use crash::before_unlocated_crash;
pub use crash::{note_abort, note_reported};

use super::spawn_child;
use crate::environment::dispatch::probes;
use crate::gate::operation;
use crate::state::control::{self, Mode};
use crate::state::vfork_child;
use crate::stream::chunk;
use core::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use relive_sys::interpose::runtime_stack;
use relive_sys::linux::action::{self, Action};
use relive_sys::linux::constants::{SA_ONSTACK, SIG_DFL, SIGBUS, SIGSEGV};
use relive_sys::linux::signal::{self, Context, Info, restore_default_action};
use relive_sys::linux::syscall;
use relive_trace::control::flag;
use relive_trace::layout::NONE;
use relive_trace::layout::fatal::{FatalSignal, is_crash_signal};

const SIGNALS: usize = 65;
/// The id of the first process of a PID namespace, which ignores signals that have their default action.
const INIT: u32 = 1;

/// The signals that have the handler while their disposition is the default, as a signal mask.
static WATCHED: AtomicU64 = AtomicU64::new(0);
/// For each signal, the default action as the program set it: `sigaction` returns its flags and mask.
static HIDDEN: [[AtomicUsize; 4]; SIGNALS] = [const { [const { AtomicUsize::new(0) }; 4] }; SIGNALS];

/// Whether the handler serves `signal`. The runtime uses `SIGTRAP` and `SIGSYS` itself, and glibc uses 32 and 33.
fn applies_to(signal: u32) -> bool {
    // SIGKILL, the signals that stop or are ignored by default, and the four reserved ones.
    let is_exempt = matches!(signal, 5 | 9 | 17..=23 | 28 | 31..=33);
    // Only a recording of the environment has writes to save.
    is_crash_signal(signal) || !is_exempt && control::has_environment() && control::pid() != INIT
}

/// Installs the handler for each fatal signal that has its default action. Called once, at start-up.
pub fn start() {
    if control::process_mode() == Mode::Off || control::has_flag(flag::DEBUGGER | flag::RACES | flag::RACES_WATCHED) {
        return;
    }
    let signals = (1..SIGNALS as u32).filter(|&signal| applies_to(signal));
    WATCHED.store(signals.clone().fold(0, |mask, signal| mask | 1 << (signal - 1)), Ordering::Relaxed);
    signals.for_each(watch);
}

fn is_watched(signal: u32) -> bool {
    (1..SIGNALS as u32).contains(&signal) && WATCHED.load(Ordering::Relaxed) >> (signal - 1) & 1 != 0
}

/// Installs the handler if `signal` is fatal and has its default action. Called after the program has changed an
/// action.
pub fn watch(signal: u32) {
    // A child that shares this memory also shares the translator's table of handlers, and would replace its parent's
    // handler there.
    if spawn_child().is_some() {
        return;
    }
    if !is_watched(signal) {
        return;
    }
    let Some(default) = action::get(signal).filter(|action| action[0] == SIG_DFL) else { return };
    for (word, value) in HIDDEN[signal as usize].iter().zip(default) {
        word.store(value, Ordering::Relaxed);
    }
    // A stack overflow raises these two.
    action::install(signal, on_signal, if matches!(signal, SIGSEGV | SIGBUS) { SA_ONSTACK } else { 0 });
}

/// The address of the handler, if it serves `signal`. For signals whose kernel action belongs to another part of the
/// runtime.
pub fn handler_for(signal: u32) -> Option<usize> {
    is_watched(signal).then_some(on_signal as *const () as usize)
}

/// Returns the default action that the program must see, if `handler` is the one of this module.
pub fn hidden_action(signal: u32, handler: usize) -> Option<Action> {
    let hidden = || HIDDEN[signal as usize].each_ref().map(|word| word.load(Ordering::Relaxed));
    (handler_for(signal) == Some(handler)).then(hidden)
}

/// Whether `signal` has a handler of the program, which the runtime's own handler calls.
pub(crate) fn is_handled_by_program(signal: u32) -> bool {
    let is_default = action::get(signal).is_some_and(|action| hidden_action(signal, action[0]).is_some());
    !is_default && signal::handler_is_own(signal)
}

unsafe extern "C" fn on_signal(_signal: i32, info: *mut Info, context: *mut Context) {
    // SAFETY: the kernel passes the information and the context of this signal.
    let (info, context) = unsafe { (&*info, &mut *context) };
    let signal = info.number as u32;
    syscall::block_signals();
    let (pid, in_runtime) = (syscall::getpid(), runtime_stack::program_stack_pointer().is_some());
    let is_own = vfork_child::is_own_process();
    if is_own && crate::scheduler::before_fatal_signal(info, context) {
        return;
    }
    // A child that shares or has just copied this memory is not the process that the runtime's state describes.
    if is_own && pid != INIT && !runtime_stack::with(|| is_ready_to_die(info, context, in_runtime)) {
        return;
    }
    restore_default_action(signal);
    signal::queue(pid, syscall::gettid(), info);
    if pid != INIT {
        // The signal arrives when this handler returns, with the original registers. `sigsuspend` may have unblocked
        // it.
        context.mask = !(1 << (signal - 1));
    }
}

/// Ends the process with a signal that it can neither block nor ignore, as a seccomp filter does. Returns only if gdb
/// calls a function instead.
pub(crate) fn force(mut info: Info, context: &mut Context) {
    let signal = info.number as u32;
    let mask = syscall::block_signals();
    if vfork_child::is_own_process() {
        if crate::scheduler::before_fatal_signal(&info, context) {
            syscall::set_signal_mask(mask);
            return;
        }
        // A replay lets the other threads finish only if the process has sent the signal itself.
        info.pid = control::pid() as i32;
        prepare_death(FatalSignal { signal, thread: NONE, instruction: 0 }, &info, context);
    }
    restore_default_action(signal);
    syscall::tgkill(syscall::getpid(), syscall::gettid(), signal);
    signal::unblock(signal::bit(signal));
    // The first process of a PID namespace cannot send itself such a signal.
    syscall::exit_group(128 + signal)
}

/// Does the work that must precede the process's death. Returns false if the thread has to record a write first.
fn is_ready_to_die(info: &Info, context: &Context, in_runtime: bool) -> bool {
    prepare_death(crash::classify(info, context, in_runtime), info, context)
}

/// Like [`is_ready_to_die`], for a signal that is classified already.
pub(crate) fn prepare_death(fatal: FatalSignal, info: &Info, context: &Context) -> bool {
    if control::process_mode() == Mode::Replay {
        if fatal.is_crash() {
            operation::Action::Crashes(fatal.signal, context).report();
        }
        crash::publish_state(fatal, info, context);
        crash::replay(info, fatal);
        syscall::forbid_core_dumps();
        return true;
    }
    probes::give_up();
    if writes::claim_end() {
        chunk::note_fatal_signal(fatal, &crash::state(fatal, info, context));
    }
    if !fatal.is_crash() && writes::defer(info) {
        return false;
    }
    writes::finish_all();
    true
}
