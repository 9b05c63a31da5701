//! The end of a thread or a process, by a system call or by a signal.

use super::memory::store;
use super::task::Task;
use super::{RDI, actions, delivery, from_ucontext, futex, is_replay, to_ucontext};
use crate::environment::dispatch;
use crate::environment::signals::fatal;
use crate::gate::schedule::{self, direct};
use crate::lifecycle;
use crate::state::{thread, vfork_child};
use crate::tools::dbi;
use relive_dbi::Context;
use relive_sys::linux::constants::{SIGILL, SIGSEGV};
use relive_sys::linux::signal::{self, Info, bit};
use relive_sys::linux::syscall::{self, number::EXIT_GROUP};
use relive_trace::layout::NONE;
use relive_trace::layout::fatal::{FatalSignal, is_crash_signal};

/// Emulates `exit` and `exit_group`.
pub(super) fn exit(task: &Task, context: &Context, number: usize) -> ! {
    actions::block_all(task, u64::MAX);
    let code = context.general[RDI] as u32;
    let has_siblings = Task::live().filter(|other| !other.state.is_process.get()).nth(1).is_some();
    if !vfork_child::is_child() {
        if task.state.is_process.get() || number != EXIT_GROUP && has_siblings {
            end_thread(task);
        }
        Task::live().for_each(futex::release_robust);
        lifecycle::exiting(code, context.ip as usize);
        lifecycle::ended();
    }
    // SAFETY: the call has no pointers.
    unsafe { dispatch::call(EXIT_GROUP, [code as usize, 0, 0, 0, 0, 0]) };
    syscall::exit_group(code)
}

fn end_thread(task: &Task) -> ! {
    futex::release_robust(task);
    let word = task.state.exit_word.get();
    if word != 0 && store(word, &0u32).is_ok() {
        futex::wake_unrecorded(word);
    }
    task.begin(0);
    lifecycle::thread_finished();
    // SAFETY: this is a method of the kernel, and the thread is finished.
    unsafe { dbi::emulator().exit_thread() }
}

/// Ends the process with a signal. Returns only if gdb calls a function instead.
pub(super) fn die(task: &Task, context: &mut Context, info: &Info) {
    let signal = info.number as u32;
    if task.state.is_process.get() {
        // A replay has a thread in its place, which a signal cannot end alone.
        context.general[RDI] = 128 + u64::from(signal);
        end_thread(task);
    }
    if !vfork_child::is_child() {
        let mut registers = to_ucontext(context);
        if schedule::before_fatal_signal(info, &mut registers) {
            *context = from_ucontext(registers);
            return;
        }
        syscall::set_signal_mask(u64::MAX);
        let thread = thread::current();
        let is_fault = delivery::is_fault(info);
        let is_crash = is_crash_signal(signal) && (is_fault || task.state.raised.get() == signal);
        let instruction = if is_crash && is_fault { context.ip } else { 0 };
        fatal::prepare_death(
            FatalSignal { signal, thread: if is_crash { thread.index.get() } else { NONE }, instruction },
            info,
            &registers,
        );
        Task::live().for_each(futex::release_robust);
        // To the scheduler this is an exit.
        direct::system_call(EXIT_GROUP, &[0; 6], |_| 0);
        if !is_replay() {
            crate::gate::kernel_clock::ending();
        }
    }
    signal::restore_default_action(signal);
    syscall::tgkill(syscall::getpid(), syscall::gettid(), signal);
    syscall::set_signal_mask(!bit(signal));
    // The first process of a PID namespace cannot send itself such a signal, but a fault ends it.
    // SAFETY: the instructions only fault, and the signal has its default action.
    unsafe {
        match signal {
            SIGSEGV => core::arch::asm!("hlt"),
            SIGILL => core::arch::asm!("ud2"),
            _ => {}
        }
    }
    syscall::exit_group(128 + signal)
}
