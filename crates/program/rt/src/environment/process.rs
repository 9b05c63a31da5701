//! Thread and process creation, signals to processes, and exit. Replay creates real threads and processes.
//!
//! The program sees only recorded process ids. When it passes one to the kernel, the id of the corresponding live
//! process is substituted.

mod children;
pub mod exec;
pub mod new_thread;
pub(crate) mod restored;
pub mod setxid;
pub mod single_replay;
pub mod vfork;

use super::dispatch::Trapped;
use super::memory::heap;
use super::memory::malloc::{self, Arenas};
use super::ordering::ordered_lock::Ordered;
use super::ordering::sysv_ipc;
use super::signals::pending;
use crate::gate::replay::syscalls as replayed;
use crate::gate::{kernel_clock, replay};
use crate::lifecycle::{self, Child};
use crate::scheduler;
use crate::state::control::{self, Mode};
use crate::state::object_clock::Internal;
use crate::state::thread::{self, Thread};
use crate::state::vfork_child;
use crate::stream::{unsupported, writer};
use children::live_pid;
use relive_patch::syscalls::program_call;
use relive_sys::interpose::runtime_stack;
use relive_sys::linux::constants::{self, CLONE_THREAD, CLONE_VFORK, SIG_IGN, errno};
use relive_sys::linux::signal::Context;
use relive_sys::linux::syscall::number::{
    CLONE, CLONE3, EXIT, EXIT_GROUP, FORK, KILL, PIDFD_SEND_SIGNAL, RT_SIGACTION, RT_TGSIGQUEUEINFO, TGKILL, TKILL,
    VFORK,
};
use relive_sys::linux::{syscall, syscall_dispatch};
use relive_trace::control::flag;
use relive_trace::layout;

pub(super) use children::waited;

const ENOSYS: u16 = errno::ENOSYS as u16;
const CLONE_VM: usize = constants::CLONE_VM as usize;
/// `CLONE_NEWNS` to `CLONE_NEWNET`. Replay drops these flags: what the process saw in its namespaces is recorded, and
/// the replaying user may lack the privilege.
const NAME_SPACES: usize = 0x7E02_0000;
const CLONE_PIDFD: usize = 0x1000;
/// What [`started`] is given in a child that shares its parent's memory. No thread state has this address.
const VFORK_CHILD: usize = 1;
/// Held while a process is being created.
static FORKS: Ordered<()> = Ordered::new(Internal::Processes, ());

/// Runs `fork` in the recorded order, one fork at a time. Also returns in the child.
pub(super) fn in_turn<R>(fork: impl FnOnce() -> R) -> R {
    let turn = FORKS.enter();
    let result = fork();
    FORKS.raise();
    drop(turn);
    result
}

/// Releases the lock in a fork child.
///
/// # Safety
/// Call only in a fork child while it has one thread.
pub(super) unsafe fn reset_after_fork() {
    // SAFETY: guaranteed by the caller.
    unsafe { FORKS.reset_after_fork() };
}

/// Handles a trapped system call if it creates a thread or a process.
///
/// # Safety
/// `context` must be that of a trapped system call.
pub(super) unsafe fn create(context: &mut Context) -> Trapped {
    let (number, arguments) = (context.number(), context.arguments());
    if number == CLONE && arguments[1] != 0 {
        let mut given = 0;
        if arguments[0] & CLONE_THREAD != 0 {
            given = new_thread::argument(arguments[0], arguments[4]);
            lifecycle::about_to_clone();
        } else if arguments[0] & (CLONE_VM | CLONE_VFORK) == CLONE_VM {
            refuse_clone(context.pc());
        }
        let shares_memory = arguments[0] & (CLONE_VM | CLONE_THREAD) == CLONE_VM;
        // If the call trapped on the program's stack, only its handler is on the runtime stack.
        let is_on_runtime_stack = waits_on_runtime_stack(arguments[0], context);
        let left_at = runtime_stack::program_stack_pointer().filter(|_| is_on_runtime_stack).unwrap_or(0);
        if shares_memory && arguments[0] & CLONE_VFORK != 0 && vfork::before_clone(left_at, pidfd_address(&arguments)) {
            given = VFORK_CHILD;
        } else if shares_memory && !is_on_runtime_stack {
            // The child shares this thread's TLS, and may exit or exec in the middle of runtime code, or run
            // concurrently. So from now on neither uses the runtime stack.
            // SAFETY: a null runtime stack is never used.
            unsafe { runtime_stack::install(0) };
        }
        // SAFETY: guaranteed by the caller; the call supplies a stack.
        unsafe { context.clone_on_return(given) };
        return Trapped::ContextChanged;
    }
    // SAFETY: the program's own call.
    unsafe { create_directly(number, &arguments) }.map_or(Trapped::NotHandled, Trapped::Result)
}

/// Handles a `clone` whose child cannot be recorded. The recording ends here. A replay of recorded inputs must not create
/// the child either, because its system calls would be real, and it could outlive the replay.
pub fn refuse_clone(pc: usize) {
    if control::mode() == Mode::Replay
        && control::has_flag(flag::ENVIRONMENT)
        && let Some(thread) = thread::current_if_known()
    {
        replay::park(&thread.replay);
    }
    unsupported::refuse("clone", pc);
}

/// Whether this is a `CLONE_VFORK` call made when the thread was already on the runtime stack, as in `posix_spawn`. The
/// thread then waits there, and the child stays on its own stack.
fn waits_on_runtime_stack(flags: usize, context: &Context) -> bool {
    /// The most bytes between the context and the point where this call's own handler switched stacks.
    const NEAR: usize = 512;
    let context = core::ptr::from_ref(context).addr();
    flags & CLONE_VFORK != 0
        && runtime_stack::program_stack_pointer().is_some_and(|left| !(context - NEAR..context).contains(&left))
}

/// The first function that the child of a `clone` runs, if it has got an argument.
pub(super) extern "C" fn started(given: usize) {
    if given == VFORK_CHILD {
        return vfork::child_started();
    }
    // SAFETY: any other argument comes from `new_thread::argument`.
    unsafe { new_thread::started(given as Child) };
}

/// Like [`create`], for a call from a patched site. A child on a new stack could not return from here, but libc makes
/// such calls only at sites that cannot be patched.
///
/// # Safety
/// The arguments must be valid for the system call.
pub(super) unsafe fn create_directly(number: usize, arguments: &[usize; 6]) -> Option<isize> {
    match number {
        // Drop `CLONE_VM`: without its own stack, a child that shares memory would overwrite the runtime's frames on
        // the parent's stack.
        CLONE if arguments[0] & CLONE_THREAD == 0 => {
            let without = if control::mode() == Mode::Replay { CLONE_VM | NAME_SPACES } else { CLONE_VM };
            let given = [arguments[0] & !without, arguments[1], arguments[2], arguments[3], arguments[4], 0];
            // SAFETY: the program's own call.
            Some(unsafe { fork(CLONE, &given) })
        }
        // Refused for foreign threads too: the child would continue in the runtime's code on an empty stack.
        CLONE3 => Some(super::dispatch::denied::refuse(CLONE3, arguments, ENOSYS)),
        // SAFETY: the program's own call. `vfork` becomes `fork`, because a vfork child would continue in the handler's
        // frame.
        FORK | VFORK => Some(unsafe { fork(FORK, &[0; 6]) }),
        _ => None,
    }
}

unsafe fn fork(number: usize, arguments: &[usize; 6]) -> isize {
    single_replay::check_sharing();
    // libc's `fork` has locked the arenas already, but `_Fork` and a raw system call have not.
    let has_locked_arenas = malloc::enter(|| Arenas::ALL);
    // This is the only event of a fork while libc holds its internal locks; see `replay::await_next`.
    let held = heap::lock_for_fork();
    lifecycle::about_to_fork();
    let live_result = if single_replay::forks_absent() {
        -1
    } else {
        // SAFETY: guaranteed by the caller.
        unsafe { program_call::program_syscall(number, arguments) }
    };
    if live_result == 0 {
        lifecycle::note_fork_child();
    }
    drop(held);
    if has_locked_arenas {
        malloc::leave_after_fork();
    }
    if live_result == 0 {
        syscall_dispatch::arm();
        children::forget_all();
        // At the serial level the child must not run any of the program's code before it is scheduled.
        thread::current_if_known()
            .filter(|thread| thread.serial.is_on())
            .into_iter()
            .for_each(lifecycle::init_fork_child);
        return 0;
    }
    let seen = translate_child_pid_with_pidfd(live_result, if number == CLONE { pidfd_address(arguments) } else { 0 });
    single_replay::child_created(live_result);
    scheduler::at_fork(seen, false);
    seen
}

/// Where a `clone` with these arguments stores a pidfd, or 0.
fn pidfd_address(arguments: &[usize; 6]) -> usize {
    if arguments[0] & CLONE_PIDFD == 0 { 0 } else { arguments[2] }
}

/// Records or replays the result of creating a process. Returns the pid or error that the program sees.
pub(super) fn translate_child_pid(live_result: isize) -> isize {
    translate_child_pid_with_pidfd(live_result, 0)
}

/// Like [`translate_child_pid`], for a call that has stored a pidfd at `address`, unless that is 0.
fn translate_child_pid_with_pidfd(live_result: isize, address: usize) -> isize {
    let Some(thread) = thread::current_if_known() else { return live_result };
    let bytes = |result: isize| if address != 0 && result > 0 { size_of::<u32>() } else { 0 };
    match control::mode() {
        Mode::Off => live_result,
        Mode::Record => {
            control::note_child(live_result);
            // SAFETY: the kernel has just written these bytes.
            unsafe { writer::append_single(thread, CLONE, live_result, [address, bytes(live_result)]) };
            live_result
        }
        Mode::Replay => {
            let taken = replayed::take(CLONE);
            if live_result > 0 && taken.result > 0 {
                let first_thread = thread.forking.get().map_or(layout::NONE, |child| child.index);
                children::remember(taken.result as u32, live_result as u32, first_thread);
            }
            // SAFETY: the kernel wrote there in this run, or in the recording. No descriptor of a replayed program is
            // real.
            unsafe {
                if bytes(live_result) > 0 {
                    syscall::close((address as *const u32).read_unaligned());
                }
                if bytes(taken.result) > 0 && taken.bytes > 0 {
                    taken.filler().fill(address, size_of::<u32>());
                }
            }
            taken.result
        }
    }
}

/// The parent of a child that shared its memory has resumed. Returns the call's result as the program sees it.
pub(crate) fn vfork_returned(live_result: isize, pidfd_address: usize) -> isize {
    if !crate::state::control::has_environment() {
        control::note_child(live_result);
        return live_result;
    }
    if live_result > 0 {
        exec::release(live_result as u32);
    }
    let seen = translate_child_pid_with_pidfd(live_result, pidfd_address);
    if single_replay::has_spawned_wanted_process(seen) {
        single_replay::child_created(live_result);
    }
    if control::mode() == Mode::Replay {
        replayed::publish_if_done();
    }
    scheduler::at_fork(seen, true);
    seen
}

/// The parent's side of a `clone` with a stack. If the child is a process, returns its recorded pid.
pub(super) extern "C" fn created(flags: usize, result: isize) -> isize {
    vfork::parent_resumed(result).unwrap_or_else(|| runtime_stack::with(|| finish_clone(flags, result)))
}

fn finish_clone(flags: usize, result: isize) -> isize {
    if flags & CLONE_VFORK != 0 && result > 0 {
        exec::release(result as u32);
    }
    if flags & CLONE_THREAD != 0
        && let Some(thread) = thread::current_if_known()
        && !thread.newborn.get().is_null()
    {
        let child = thread.newborn.get();
        // SAFETY: the new thread's state exists whether or not `clone` succeeded, and lives until the thread is joined.
        unsafe {
            if (*child).is_foreign.get() {
                lifecycle::after_create(child, (*child).start.get()[0], false, -result.min(0) as i32, 0);
            }
        }
        return result;
    }
    if flags & CLONE_THREAD != 0 || thread::current_if_known().is_none_or(|thread| thread.passthrough.get()) {
        return result;
    }
    let seen = translate_child_pid(result);
    scheduler::at_fork(seen, flags & CLONE_VFORK != 0);
    seen
}

/// Records or replays a call that sends a signal. Replay never signals a process outside the recording.
///
/// # Safety
/// The arguments must be valid for the system call.
pub(super) unsafe fn signal(thread: &Thread, number: usize, arguments: &[usize; 6]) -> isize {
    if control::mode() == Mode::Record {
        kernel_clock::may_wake();
        // SAFETY: guaranteed by the caller.
        unsafe {
            let result = pending::send(number, arguments);
            writer::append_syscall(thread, number, result, &|_| {});
            return result;
        }
    }
    if matches!(number, KILL | TGKILL) {
        // SAFETY: guaranteed by the caller. The signal may end the process, so the record is consumed afterwards.
        unsafe { send(number, arguments) };
    }
    replayed::take(number).result
}

/// The live thread id for the id `named`. A process's first thread has the process's id. The program knows any other
/// recorded id only from `gettid`; any other id comes from libc.
fn live_tid(named: u32, process: u32) -> u32 {
    let mut found = None;
    thread::each(|thread| {
        if thread.recorded_tid() == named || thread.libc_tid() == named {
            found = Some(thread.tid());
        }
        found.is_none()
    });
    found.unwrap_or(if live_pid(named) == Some(process) { process } else { named })
}

/// `SIGCONT` and the stop signals. No process stops in replay: the recorded order already delays what follows a stop.
const STOPS_OR_CONTINUES: core::ops::RangeInclusive<usize> = 18..=22;

/// Sends a signal in replay, but only if its target is the calling process. Other processes are terminated by their
/// parents (see `children`), and processes outside the recording are never signalled.
///
/// # Safety
/// The arguments must be valid for the system call.
pub(super) unsafe fn send(number: usize, arguments: &[usize; 6]) -> isize {
    let mut given = *arguments;
    // A pid of zero or less means a process group or all processes.
    if (arguments[0] as i32) <= 0 {
        if number == KILL && has_died_here(arguments[1] as u32) {
            given[0] = control::pid() as usize;
            // SAFETY: the call has no pointers.
            unsafe { pending::send(KILL, &given) };
        }
        return 0;
    }
    if number != TKILL && number != PIDFD_SEND_SIGNAL {
        let Some(target) = live_pid(arguments[0] as u32) else { return 0 };
        let signal = arguments[if matches!(number, TGKILL | RT_TGSIGQUEUEINFO) { 2 } else { 1 }];
        if target != control::pid() || STOPS_OR_CONTINUES.contains(&signal) {
            return 0;
        }
        if ends_by_itself() && is_left_to_kernel(signal) {
            return 0;
        }
        // Other threads ran until the kernel ended them. No handler can wait for them here, as it does for other signals.
        if signal == constants::SIGKILL as usize && vfork_child::is_own_process() {
            lifecycle::wait_for_all();
        }
        given[0] = target as usize;
        if number == TGKILL {
            given[1] = live_tid(arguments[1] as u32, target) as usize;
        }
    }
    // SAFETY: guaranteed by the caller.
    unsafe { pending::send(number, &given) }
}

/// Whether the calling thread's recording ends here, and its process has died of `signal`, which some process sent.
fn has_died_here(signal: u32) -> bool {
    let fatal = control::plan().process(control::process()).fatal_signal();
    fatal.is_some_and(|fatal| !fatal.is_crash() && fatal.signal == signal)
        && thread::current_if_known().is_some_and(|thread| !replay::has_records_left(thread, false))
}

/// Whether this image ended by `exit` or `execve` in the recording, so that no signal's default action killed it. A
/// signal that it was sent without a handler was then accepted by `sigwait` or a signalfd. Replay emulates those, so
/// the signal would stay pending forever.
fn ends_by_itself() -> bool {
    control::plan().process(control::process()).ends_by_itself()
}

/// Whether `signal` has no handler of the program, and is not one of libc's two internal signals.
fn is_left_to_kernel(signal: usize) -> bool {
    const OF_LIBC: core::ops::RangeInclusive<usize> = 32..=33;
    let mut action = [0usize; 4];
    // SAFETY: the kernel writes the four words of an action.
    let result =
        unsafe { program_call::program_syscall(RT_SIGACTION, &[signal, 0, action.as_mut_ptr().addr(), 8, 0, 0]) };
    let is_default = crate::environment::signals::fatal::hidden_action(signal as u32, action[0]).is_some();
    result == 0 && (action[0] <= SIG_IGN || is_default) && !OF_LIBC.contains(&signal)
}

/// Handles `exit` and `exit_group`.
///
/// # Safety
/// The arguments must be valid for the system call.
pub(super) unsafe fn exit(number: usize, arguments: &[usize; 6]) -> isize {
    // A child that shares this memory and has not reached `execve` is not the recorded process.
    if number == EXIT_GROUP && vfork_child::is_own_process() {
        sysv_ipc::end();
        lifecycle::before_kernel_exit();
    }
    if number == EXIT
        && thread::current_if_known().is_some_and(|thread| thread.is_foreign.get() && !thread.finished.get())
    {
        lifecycle::thread_finished();
    }
    if number == EXIT {
        // If the thread exits holding a robust mutex, another process may be waiting for that.
        kernel_clock::may_wake();
    }
    // SAFETY: guaranteed by the caller.
    unsafe { program_call::program_syscall(number, arguments) }
}
