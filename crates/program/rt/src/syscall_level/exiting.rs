//! The end of a thread or a process, by a system call or by a signal, and the end of an image.

use super::memory::store;
use super::task::Task;
use super::{
    RDI, actions, calls, crashes, delivery, follows_kernel_rules, from_ucontext, futex, is_replay, recorded, sharing,
    snapshot, suspension, to_ucontext,
};
use crate::environment::dispatch;
use crate::environment::signals::fatal;
use crate::gate::operation::Action;
use crate::lifecycle;
use crate::scheduler::{self, direct};
use crate::state::{control, log, thread, vfork_child};
use crate::tools::dbi;
use relive_dbi::{Context, RESTART};
use relive_sys::linux::constants::{SIGILL, SIGSEGV, SIGSYS, SIGTRAP, X_OK};
use relive_sys::linux::signal::{self, Info, bit};
use relive_sys::linux::syscall::number::{EXECVE, EXIT_GROUP, FACCESSAT2};
use relive_sys::linux::syscall::{self, syscall6};
use relive_trace::layout::NONE;
use relive_trace::layout::fatal::{FatalSignal, is_crash_signal};

/// Emulates `exit` and `exit_group`.
pub(super) fn exit(task: &Task, context: &Context, number: usize) -> ! {
    actions::block_all(task, u64::MAX);
    let code = context.general[RDI] as u32;
    if vfork_child::is_child() {
        leave_as_vfork_child(task);
    } else {
        if task.state.is_process.get() || number != EXIT_GROUP && has_siblings(task) {
            end_thread(task);
        }
        snapshot::process_ends(code != 0);
        crashes::image_ends(code != 0, false);
        leave_image();
        lifecycle::exiting(code, context.ip as usize);
        Action::LeavesImage.report();
        lifecycle::ended();
        dbi::process_ends();
    }
    // SAFETY: the call has no pointers.
    unsafe { dispatch::call(EXIT_GROUP, [code as usize, 0, 0, 0, 0, 0]) };
    syscall::exit_group(code)
}

/// Whether the task's process has other threads.
pub(super) fn has_siblings(task: &Task) -> bool {
    let is_thread = |task: &Task| !task.state.is_process.get();
    is_thread(task) && !vfork_child::is_child() && Task::live().filter(|other| is_thread(other)).nth(1).is_some()
}

/// Does what the kernel does when all threads of a process give up their memory.
fn leave_image() {
    sharing::end_all();
    Task::live().for_each(futex::release_robust);
    suspension::resume_parent();
}

fn leave_as_vfork_child(task: &Task) {
    if follows_kernel_rules() {
        futex::release_robust(task);
    }
}

/// Emulates `execve` and `execveat`.
///
/// Other processes run during the call. So what they can see of the end of the image comes before it, at a recorded moment,
/// if the file can be executed.
pub(super) fn execute(task: &Task, number: usize, arguments: &[usize; 6]) -> isize {
    let holds_futex = |task: &Task| futex::held_robust(task).next().is_some();
    let is_seen = if vfork_child::is_child() {
        holds_futex(task)
    } else {
        suspension::has_parent() || sharing::exist() || Task::live().any(holds_futex)
    };
    let leaves = follows_kernel_rules() && is_seen && is_executable(number, arguments);
    if leaves && vfork_child::is_child() {
        leave_as_vfork_child(task);
    } else if leaves {
        leave_image();
    }
    crashes::image_ends(false, false);
    scheduler::marks::bequeath(thread::current());
    let result = calls::pass_on(task, number, arguments);
    if leaves && result != RESTART && !is_replay() {
        log::line(format_args!(
            "process {}: its execve has failed after relive released its robust futexes, or a parent that waited for it",
            control::pid()
        ));
    }
    result
}

fn is_executable(number: usize, &[first, second, _, _, fifth, _]: &[usize; 6]) -> bool {
    const AT_FDCWD: usize = -100isize as usize;
    const AT_EACCESS: usize = 0x200;
    let [folder, path, flags] = if number == EXECVE { [AT_FDCWD, first, 0] } else { [first, second, fifth] };
    // SAFETY: the kernel checks the program's path, and writes nothing.
    recorded(FACCESSAT2, || unsafe { syscall6(FACCESSAT2, folder, path, X_OK, flags | AT_EACCESS, 0, 0) }) == 0
}

/// Does to the program's memory what the kernel does when a thread ends, and frees the task.
pub(super) fn release(task: &Task) {
    crashes::leave_handler(task);
    futex::inheritance::abandon(task);
    futex::release_robust(task);
    let word = task.state.exit_word.get();
    if word != 0 && store(word, &0u32).is_ok() {
        futex::wake_unrecorded(word, 1);
    }
    task.begin(0);
}

fn finish_thread(task: &Task) {
    release(task);
    super::functions::thread_ends();
    lifecycle::thread_finished();
    task.sharer.get().inspect(|sharer| sharer.finish());
}

fn end_thread(task: &Task) -> ! {
    finish_thread(task);
    // SAFETY: this is a method of the kernel, and the thread is finished.
    unsafe { dbi::emulator().exit_thread() }
}

/// Ends a process that shares this memory with a signal.
pub(super) fn end_sharer(task: &Task, context: &mut Context, signal: u32) -> ! {
    if is_replay() {
        // A thread stands in for it, which a signal cannot end alone. Its parent gets the recorded status.
        context.general[RDI] = 0;
        end_thread(task);
    }
    syscall::set_signal_mask(u64::MAX);
    finish_thread(task);
    // SAFETY: this is a method of the kernel, and the thread is finished.
    unsafe { dbi::emulator().retire_thread() };
    raise_fatal(signal)
}

/// Ends the process with a signal. Returns only if gdb calls a function instead.
pub(super) fn die(task: &Task, context: &mut Context, info: &Info) {
    let signal = info.number as u32;
    if task.state.is_process.get() {
        end_sharer(task, context, signal);
    }
    if vfork_child::is_child() {
        leave_as_vfork_child(task);
    } else {
        let mut registers = to_ucontext(context);
        if scheduler::before_fatal_signal(info, &mut registers) {
            *context = from_ucontext(registers);
            return;
        }
        syscall::set_signal_mask(u64::MAX);
        let thread = thread::current();
        let is_fault = delivery::is_fault(info);
        let is_crash = is_crash_signal(signal) && (is_fault || task.state.raised.get() == signal);
        snapshot::process_ends(true);
        // The sender does not matter: a watchdog aborts a process in order to have it examined.
        crashes::image_ends(true, is_crash_signal(signal) || matches!(signal, SIGTRAP | SIGSYS));
        let instruction = if is_crash && is_fault { context.ip } else { 0 };
        fatal::prepare_death(
            FatalSignal { signal, thread: if is_crash { thread.index.get() } else { NONE }, instruction },
            info,
            &registers,
        );
        leave_image();
        Action::LeavesImage.report();
        // To the scheduler this is an exit.
        direct::system_call(EXIT_GROUP, &[0; 6], |_| 0);
        if !is_replay() {
            crate::gate::kernel_clock::ending();
        }
    }
    raise_fatal(signal)
}

fn raise_fatal(signal: u32) -> ! {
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
