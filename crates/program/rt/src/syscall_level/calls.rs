//! Receives each system call of the program, and decides who handles it.

use super::memory::{Outcome, load, store};
use super::task::Task;
use super::{
    R11, RAX, RCX, RSP, actions, cloning, delivery, exiting, frame, functions, futex, is_replay, seccomp, sharing, vdso,
};
use crate::environment::dispatch;
use crate::environment::ordering::io;
use crate::gate::kernel_clock;
use crate::gate::operation::{Action, are_accesses_wanted};
use crate::gate::replay::syscalls as replayed;
use crate::scheduler::{self, direct};
use crate::state::{control, log, shared_mappings, thread, vfork_child};
use crate::tools::dbi;
use relive_dbi::{Context, RESTART, SyscallAction};
use relive_sys::linux::constants::neg_errno::{EINTR, EINVAL, ENOSYS, EPERM};
use relive_sys::linux::constants::{ARCH_GET_FS, ARCH_GET_GS, ARCH_SET_FS, ARCH_SET_GS, PR_GET_TID_ADDRESS, SIGKILL};
use relive_sys::linux::syscall::number::{
    ARCH_PRCTL, BRK, CLONE, CLONE3, EXECVE, EXECVEAT, EXIT, EXIT_GROUP, FORK, FUTEX, GET_ROBUST_LIST, GETPID, GETTID,
    MMAP, MPROTECT, MREMAP, MUNMAP, PKEY_MPROTECT, PRCTL, PRLIMIT64, RSEQ, RT_SIGACTION, RT_SIGPROCMASK, RT_SIGRETURN,
    SCHED_YIELD, SET_ROBUST_LIST, SET_TID_ADDRESS, SETRLIMIT, SHMAT, SIGALTSTACK, TGKILL, TKILL, VFORK,
};
use relive_sys::linux::syscall_dispatch::plain_call;
use relive_sys::linux::tight_limit::TightLimit;
use relive_syscall_table::SignalMask;
use relive_trace::interference::Kind;

pub(super) const SYSCALL_BYTES: u64 = 2;
/// The addresses of a program lie below this one.
const ADDRESS_END: usize = 1 << 47;
const RLIMIT_AS: usize = 9;
const ROBUST_HEAD_BYTES: usize = 24;

/// Leaves the registers as the `syscall` instruction does.
pub(super) fn complete(context: &mut Context, result: isize) {
    context.ip += SYSCALL_BYTES;
    context.general[RAX] = result as u64;
    context.general[RCX] = context.ip;
    context.general[R11] = context.flags;
}

pub(super) fn handle(task: &Task, context: &mut Context) {
    let (number, arguments) = direct::system_call_at(context);
    let number = number as u32 as usize;
    if let Some(action) = direct::enters_kernel(number, &arguments) {
        return complete(context, outside_recording(number, &arguments, action));
    }
    task.check_run();
    task.state.waiting_mask.set(None);
    let is_of_vdso = vdso::answers(context.ip, number, &arguments);
    task.state.vdso_return_slot.set(if is_of_vdso { Some(context.general[RSP] as usize) } else { None });
    if !is_of_vdso && !seccomp::allows(task, context, number, &arguments) {
        return;
    }
    let thread = thread::current();
    scheduler::at_syscall(thread, number, &arguments, None);
    if number == RT_SIGRETURN {
        functions::handler_returns();
        if frame::leave(task, context).is_err() {
            delivery::bad_frame(task, context);
        }
    } else {
        let (Ok(result) | Err(result)) = emulate(task, context, number, &arguments);
        scheduler::at_syscall(thread, number, &arguments, Some(result));
        if result != RESTART {
            complete(context, result);
        }
    }
    if is_replay() {
        replayed::publish_if_done();
    } else if task.block.signal().is_some() {
        scheduler::request_stop(thread);
    }
}

/// The result of a system call of a function that gdb has called.
fn outside_recording(number: usize, arguments: &[usize; 6], action: SyscallAction) -> isize {
    match (action, number) {
        (SyscallAction::Return(result), _) => result as isize,
        // The kernel's break is the starter's, and its signal state the runtime's.
        (_, BRK | RT_SIGACTION | RT_SIGPROCMASK | RT_SIGRETURN | SIGALTSTACK) => 0,
        // SAFETY: the program's own call, which the debugger's filter has allowed.
        _ => unsafe { plain_call(number, arguments) },
    }
}

fn emulate(task: &Task, context: &mut Context, number: usize, arguments: &[usize; 6]) -> Outcome {
    let [first, second, third, ..] = *arguments;
    let state = &task.state;
    let tid = state.tid.get() as isize;
    match (number, first as u32 as usize) {
        (RT_SIGACTION, _) => actions::sigaction(task, arguments),
        (RT_SIGPROCMASK, _) => actions::sigprocmask(task, arguments),
        (SIGALTSTACK, _) => actions::sigaltstack(task, arguments, context.general[RSP]),
        (CLONE | CLONE3 | FORK | VFORK, _) => cloning::create(task, context, number, arguments),
        (EXIT | EXIT_GROUP, _) => exiting::exit(task, context, number),
        (EXECVE | EXECVEAT, _) if state.is_process.get() => {
            refuse("execute a program from a clone that shares its memory")
        }
        (EXECVE | EXECVEAT, _) => Ok(exiting::execute(task, number, arguments)),
        _ if sharing::victim(number, arguments).is_some_and(|victim| core::ptr::eq(victim, task)) => {
            exiting::end_sharer(task, context, SIGKILL)
        }
        (FUTEX, _) => {
            if are_accesses_wanted() && functions::is_raw_call() {
                Action::UsesFutex(first).report();
            }
            futex::call(task, arguments)
        }
        _ if let Some(result) = crate::environment::seccomp::request(number, arguments) => Ok(result),
        _ if let Some(outcome) = super::tracing::call(task, number, arguments) => outcome,
        (PRCTL, PR_GET_TID_ADDRESS) => store(second, &state.exit_word.get()),
        (SETRLIMIT, RLIMIT_AS) => Ok(limit_addresses(task, number, arguments, second)),
        (PRLIMIT64, 0) if second as u32 as usize == RLIMIT_AS => Ok(limit_addresses(task, number, arguments, third)),
        (GETTID, _) => Ok(tid),
        (GETPID, _) if state.is_process.get() => Ok(tid),
        // The kernel would write to the area at any time. Each libc does without it.
        (RSEQ, _) => Err(ENOSYS),
        (SET_TID_ADDRESS, _) => {
            state.exit_word.set(first);
            Ok(tid)
        }
        (SET_ROBUST_LIST, _) if second != ROBUST_HEAD_BYTES => Err(EINVAL),
        (SET_ROBUST_LIST, _) => {
            state.robust_list.set(first);
            if !is_replay() {
                // SAFETY: the kernel only notes the address. It needs it if `SIGKILL` ends the process.
                unsafe { plain_call(number, arguments) };
            }
            Ok(0)
        }
        (GET_ROBUST_LIST, 0) => store(second, &state.robust_list.get()).and_then(|_| store(third, &ROBUST_HEAD_BYTES)),
        (ARCH_PRCTL, ARCH_SET_FS) => set_thread_pointer(task, second),
        (ARCH_PRCTL, ARCH_GET_FS) => store(second, &task.block.program_fs.get()),
        (ARCH_PRCTL, ARCH_GET_GS) => store(second, &0u64),
        (ARCH_PRCTL, ARCH_SET_GS) => refuse("use the gs register"),
        _ => Ok(pass_on(task, number, arguments)),
    }
}

/// Makes a call that sets the limit on the address space from `limits`. What the translator has reserved would use that up.
fn limit_addresses(task: &Task, number: usize, arguments: &[usize; 6], limits: usize) -> isize {
    if load(limits).is_ok_and(TightLimit::limits_addresses) && Task::live().count() == 1 && !vfork_child::is_child() {
        // SAFETY: this is the only thread.
        unsafe { dbi::shrink_cache() }.unwrap_or_else(|why| super::fail(why));
    }
    pass_on(task, number, arguments)
}

pub(super) fn set_thread_pointer(task: &Task, base: usize) -> Outcome {
    if base >= ADDRESS_END {
        return Err(EPERM);
    }
    task.block.program_fs.set(base as u64);
    scheduler::note_thread_pointer();
    functions::has_thread_pointer(task);
    Ok(0)
}

fn refuse(what: &str) -> Outcome {
    if !is_replay() {
        log::interferes(Kind::RefusedCall, format_args!("it has refused to {what}"));
        log::line(format_args!(
            "process {}: it can't {what} at the syscall level; the call fails with EPERM",
            control::pid()
        ));
    }
    Err(EPERM)
}

/// Records or replays a call as the other levels do.
pub(super) fn pass_on(task: &Task, number: usize, arguments: &[usize; 6]) -> isize {
    let row = relive_syscall_table::row(number);
    super::snapshot::writer::before_call(number, arguments);
    // SAFETY: the program is responsible for its own arguments.
    let call = || unsafe { dispatch::call(number, *arguments) };
    let result = if row.order.is_none() || number == FUTEX {
        call()
    } else if shared_mappings::has_shared_memory() {
        io::around_instruction(number, arguments, 0, || Some(call())).unwrap_or_default()
    } else {
        // The schedule orders the threads. The clocks keep a cut of the trace consistent between processes.
        kernel_clock::may_wake();
        let result = if are_accesses_wanted() {
            io::with_edges(number, arguments, functions::is_in_stream(), call)
        } else {
            call()
        };
        kernel_clock::may_have_waited();
        result
    };
    match number {
        MMAP | MUNMAP | MPROTECT | PKEY_MPROTECT | MREMAP | SHMAT => {
            dbi::emulator().remapped(number, arguments, result);
            functions::remapped(number, arguments, result);
        }
        TKILL | TGKILL => {
            let [first, second, third, ..] = arguments.map(|argument| argument as u32);
            let (target, signal) = if number == TGKILL { (second, third) } else { (first, second) };
            task.state.raised.set(if target == task.state.tid.get() { signal } else { 0 });
        }
        _ if result == EINTR => task.state.waiting_mask.set(row.mask.and_then(|place| mask_at(place, arguments).ok())),
        _ => {}
    }
    if (row.blocking.is_some() || row.sends_signal() || matches!(number, FUTEX | SCHED_YIELD)) && sharing::exist() {
        if let (0, Some(victim)) = (result, sharing::victim(number, arguments)) {
            sharing::await_death(victim);
        }
        sharing::release_killed();
    }
    if row.order.is_some() && !is_replay() && !functions::points::is_internal_call(number) {
        scheduler::request_point(thread::current());
    }
    result
}

pub(super) fn mask_at(place: SignalMask, arguments: &[usize; 6]) -> Outcome<u64> {
    let address = arguments[place.argument()];
    load(if let SignalMask::Indirect(_) = place { load(address)? } else { address })
}
