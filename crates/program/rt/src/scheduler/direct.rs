//! The scheduler's entries for the syscall level.
//!
//! At the other levels the runtime is translated too, and the translator shows the scheduler its system calls. Here the
//! runtime runs natively, and calls the same hooks itself.

use super::debugger::{self, diversion};
pub(crate) use super::hooks::system_call as system_call_at;
use super::hooks::{self, ARGUMENTS, Hooks};
pub(crate) use super::queue::sharers::Sharer;
use super::queue::{self, Queue};
use super::{log, perturbation, position, recording, starting};
use crate::state::control::{self, Mode};
use crate::state::level::is_syscall_level;
use crate::state::thread::{self, Thread};
use relive_dbi::{Context, Gpr, Progress, RESTART, Scheduler, SyscallAction};
use relive_strategy::Decision;
use relive_trace::schedule::Entry;

fn progress() -> &'static Progress {
    // SAFETY: at this level the runtime always runs natively in a translated thread.
    unsafe { Progress::current() }
}

/// The address of the calling thread's `xsave` image.
pub(crate) fn vectors_address() -> u64 {
    let [_, vectors] = progress().register_addresses();
    vectors
}

/// Brings the first thread of an image under the scheduler.
pub(crate) fn image_begins(thread: &Thread) {
    super::marks::inherit(thread);
    starting::begin_at_first_instruction(thread, false);
}

/// Called first in each further thread.
pub(crate) fn thread_begins() {
    Hooks.thread_starts(progress());
}

/// Called in a recorded `parent` that has created the process `sharer`, whose state is `child` and whose id is `pid`.
pub(crate) fn watch_sharer(parent: &Thread, sharer: &'static Sharer, child: &Thread, pid: u32) {
    sharer.watch(child.serial.recording.member.get(), pid, parent.tid.get());
}

/// Takes the sharers that have died out of the queue.
pub(crate) fn check_sharers(thread: &Thread) {
    Queue::lock(thread.tid.get()).check_sharers(false);
}

/// Called first in a `vfork` child.
pub(crate) fn vfork_child_begins() {
    thread::current().serial.recording.child_start.set(progress().ticks());
    perturbation::delay_exec();
}

/// Called at each `syscall` instruction. Returns what becomes of the call if gdb has taken the thread out of its recording.
pub(crate) fn enters_kernel(number: usize, arguments: &[usize; 6]) -> Option<SyscallAction> {
    if !debugger::is_runner(progress()) {
        return None;
    }
    let action = debugger::before_syscall(progress(), number, arguments);
    if diversion::is_on() { action } else { None }
}

/// Whether gdb has taken the process out of its recording.
pub(crate) fn is_diverted() -> bool {
    diversion::is_on()
}

/// Whether a replay has to see the program's instructions.
pub(crate) fn watches_instructions() -> bool {
    Hooks.names_instructions(&(0..u64::MAX))
}

/// Whether a replayed thread gets a signal before its next anchor.
pub(crate) fn is_signal_due(thread: &Thread) -> bool {
    matches!(thread.serial.replaying.next(), Some(Entry::Signal(at, ..)) if at.anchors == thread.serial.anchors())
}

/// Whether the calling thread may touch what its process's threads share: it has a run, or uses that of its `vfork` parent.
pub(crate) fn has_run() -> bool {
    match hooks::owner(progress()) {
        Some(thread) if super::follows_schedule() => thread.serial.replaying.has_run(),
        Some(thread) => queue::has_run(thread.serial.recording.member.get()),
        None => true,
    }
}

/// Lets the scheduler handle a system call. If it is left to the kernel, `make` is called with whether it may block.
pub(crate) fn system_call(number: usize, arguments: &[usize; 6], make: impl FnOnce(bool) -> isize) -> isize {
    let mut context = Context::default();
    context.general[usize::from(Gpr::RAX.number())] = number as u64;
    for (register, &argument) in ARGUMENTS.iter().zip(arguments) {
        context.general[usize::from(register.number())] = argument as u64;
    }
    match Hooks.before_syscall(progress(), &mut context) {
        SyscallAction::Execute => make(false),
        SyscallAction::Return(result) => result as isize,
        SyscallAction::Resume => RESTART,
        SyscallAction::Report => {
            let result = make(true);
            // SAFETY: as in `progress`.
            Hooks.after_syscall(progress(), unsafe { relive_dbi::deferred_signal() }.is_some());
            result
        }
    }
}

/// Ends the run of a recorded thread that waits for another one in the runtime, for at least `microseconds`. Returns false
/// at the other levels, where the translator sees the wait.
pub(crate) fn let_others_run(microseconds: u64) -> bool {
    if is_syscall_level() && control::mode() == Mode::Record {
        let thread = thread::current();
        let decision = if microseconds == 0 { Decision::Yield } else { Decision::Delay(microseconds) };
        recording::switch(thread, decision, Entry::Wait(position(thread)));
    }
    is_syscall_level()
}

/// While `is_kept`, a recorded thread is not preempted, because it has stopped the others.
pub(crate) fn keep_run(thread: &Thread, is_kept: bool) {
    recording::keep_run(thread, is_kept);
}

/// Logs that the recorded thread gets a signal before the instruction at `ip`.
pub(crate) fn log_signal(thread: &Thread, ip: u64, number: i32) {
    log::append(thread, Entry::Signal(position(thread), ip, number as u8));
}

/// Delivers the signal that is due at a stop. The handler begins with a tick, and the thread stops there again.
pub(super) fn deliver(thread: &Thread, context: &mut Context) {
    crate::upcalls::deliver_signal(context);
    thread.serial.progress().tick();
    thread.serial.stops_again.set(true);
}
