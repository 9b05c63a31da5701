//! Delivers signals to the program.
//!
//! A fault recurs in a replay. Any other signal is delivered at a stop, whose position is in the schedule. A record holds
//! the `siginfo_t`, and the registers: those that the program no longer needs depend on how its code was translated.

use super::actions::{self, Action, Actions, is_signal};
use super::task::Task;
use super::{RAX, RSP, crashes, exiting, follows_kernel_rules, frame, is_replay, untranslated};
use crate::gate::kernel_clock;
use crate::gate::replay::syscalls as replayed;
use crate::scheduler::{self, direct};
use crate::state::control::{self, Mode};
use crate::state::invariant::{self, Invariant};
use crate::state::{log, thread};
use crate::stream::writer;
use crate::tools::dbi;
use relive_dbi::{Context, Fault};
use relive_sys::linux::constants::neg_errno::ENOSYS;
use relive_sys::linux::constants::{SA_NODEFER, SA_RESETHAND, SI_KERNEL, SIG_DFL, SIGBUS, SIGSEGV, SIGSYS};
use relive_sys::linux::signal::{Info, bit};
use relive_sys::linux::syscall_dispatch::SYS_USER_DISPATCH;
use relive_trace::layout::fatal::is_crash_signal;
use relive_trace::record::DELIVERY;

/// The data of a [`DELIVERY`] record.
#[repr(C)]
struct Delivery {
    signal: Fault,
    context: Context,
}

/// Stores the signal and the registers, or replaces both by the recorded ones.
fn as_recorded(signal: Fault, context: &mut Context) -> Fault {
    let mut data = Delivery { signal, context: *context };
    let address = (&raw mut data).expose_provenance();
    // SAFETY: the data is a local that consists of integers.
    unsafe {
        if is_replay() {
            let mut filler = replayed::take(DELIVERY.into()).filler().as_new();
            filler.fill(address, size_of::<Delivery>());
            filler.finish(DELIVERY.into());
            replayed::publish_if_done();
        } else {
            let number = signal.info.number as isize;
            writer::append_syscall(thread::current(), DELIVERY.into(), number, &|visit| {
                visit(address, size_of::<Delivery>());
            });
        }
    }
    // The race detector's checks overwrite the registers that the program no longer needs.
    let has_all_registers = !is_fault(&data.signal.info) && !crate::gate::operation::are_accesses_wanted();
    let is_same = data.context.ip == context.ip && (!has_all_registers || data.context.general == context.general);
    if !is_same || !is_signal(data.signal.info.number) {
        replayed::diverge(DELIVERY.into());
    }
    *context = data.context;
    data.signal
}

pub(super) fn is_fault(info: &Info) -> bool {
    info.code > 0 && is_signal(info.number) && bit(info.number as u32) & relive_dbi::FAULT_SIGNALS != 0
}

/// Delivers the signal that has arrived, or in a replay the one that the schedule names.
pub(crate) fn at_stop(context: &mut Context) {
    let task = Task::current();
    task.check_run();
    let arrived = task.block.take_signal();
    if invariant::check(arrived.is_some() || is_replay(), Invariant::SignalHasArrived) {
        // A replay takes the signal from the record.
        at_position(task, context, without_details(arrived.unwrap_or(Info::new(0, 0))));
        untranslated::leave_kernel(task, context);
    }
}

/// Leaves the signal that has arrived to the kernel if the program blocks it, which the kernel has not done because of
/// write-protected code. Returns whether it was such a signal.
pub(crate) fn give_back_blocked_signal() -> bool {
    let task = Task::current();
    let is_returned = task.has_blocked_signal();
    if is_returned {
        dbi::emulator().stop_protecting();
        actions::apply_mask(task);
    }
    is_returned
}

/// A signal that no instruction has raised.
fn without_details(info: Info) -> Fault {
    Fault { info, details: Default::default() }
}

fn at_position(task: &Task, context: &mut Context, signal: Fault) {
    if !is_replay() {
        direct::log_signal(thread::current(), context.ip, signal.info.number);
    }
    // The sender may be another process, or the signal may report the exit of one.
    kernel_clock::may_have_waited();
    let signal = as_recorded(signal, context);
    act(task, context, &signal);
}

pub(super) fn at_fault(task: &Task, context: &mut Context, fault: &Fault) {
    let number = fault.info.number as u32;
    if number == SIGSYS && fault.info.code == SYS_USER_DISPATCH {
        return refuse_32_bit_call(context);
    }
    if control::process_mode() == Mode::Off {
        return exiting::die(task, context, &fault.info);
    }
    if number == SIGBUS && !is_replay() {
        // A replay has anonymous memory in the place of a file, so an access past its end would not fault again.
        return at_position(task, context, *fault);
    }
    let signal = if can_handle(task, number) { as_recorded(*fault, context) } else { *fault };
    act(task, context, &signal);
}

fn refuse_32_bit_call(context: &mut Context) {
    if !is_replay() {
        log::line(format_args!(
            "process {}: its 32-bit system call can't be recorded and fails with ENOSYS",
            control::pid()
        ));
    }
    context.general[RAX] = ENOSYS as u64;
}

/// A fault that is blocked or ignored ends the process.
fn can_handle(task: &Task, fault: u32) -> bool {
    Actions::of(task).get(fault).has_handler() && task.state.mask.get() & bit(fault) == 0
}

/// Raises a fault that follows from the program's state alone, and so needs no record.
pub(super) fn force(task: &Task, context: &mut Context, info: &Info) {
    act(task, context, &without_details(*info));
}

pub(super) fn bad_frame(task: &Task, context: &mut Context) {
    force(task, context, &Info::new(SIGSEGV as i32, SI_KERNEL));
}

/// Takes the signal's action.
fn act(task: &Task, context: &mut Context, signal: &Fault) {
    let number = signal.info.number as u32;
    crashes::follow(task, context);
    let action = Actions::of(task).get(number);
    // The first process of a PID namespace ignores the signals for which it has no handler.
    let is_init =
        crate::environment::dispatch::program_pid() == 1 && !(task.state.is_process.get() && follows_kernel_rules());
    let is_fatal = action.handler == SIG_DFL && actions::is_fatal_by_default(number) && !is_init;
    if is_fatal || is_fault(&signal.info) && !can_handle(task, number) {
        return exiting::die(task, context, &signal.info);
    }
    let mask = task.state.waiting_mask.take().unwrap_or(task.state.mask.get());
    if !action.has_handler() {
        return actions::apply_mask(task);
    }
    let mut registers = super::to_ucontext(context);
    if scheduler::before_handler(&signal.info, &mut registers, 0) {
        // gdb calls a function instead.
        *context = super::from_ucontext(registers);
        return;
    }
    if action.flags & SA_RESETHAND != 0 {
        Actions::of(task).set(number, Action { handler: SIG_DFL, ..action });
    }
    let stack = task.state.stack.get();
    match frame::enter(task, context, signal, action) {
        Ok(()) => {
            if is_crash_signal(number) {
                let is_alternate = context.general[RSP].wrapping_sub(stack.base) < stack.bytes;
                crashes::handler_begins(task, context, if is_alternate { stack.base } else { 0 });
            }
            super::functions::handler_starts(context, number, is_fault(&signal.info));
            let itself = if action.flags as u64 & SA_NODEFER == 0 { bit(number) } else { 0 };
            actions::set_mask(task, mask | action.mask | itself);
        }
        Err(_) if number == SIGSEGV => exiting::die(task, context, &signal.info),
        Err(_) => bad_frame(task, context),
    }
}
