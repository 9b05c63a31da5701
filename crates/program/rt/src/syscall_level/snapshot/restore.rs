//! Turns a program that the starter has just loaded into the process of a snapshot.

use crate::environment::memory::snapshot::restore as memory;
use crate::environment::ordering::sysv_ipc;
use crate::environment::output::fd_table;
use crate::environment::process::restored::start_children;
use crate::gate::operation;
use crate::lifecycle::restored;
use crate::scheduler::restoring;
use crate::state::control::{self, Mode};
use crate::state::thread;
use crate::syscall_level::actions::{self, Action, Actions, AlternateStack};
use crate::syscall_level::cloning::REPLAYED_THREAD;
use crate::syscall_level::frame::vectors;
use crate::syscall_level::task::{Start, Task};
use crate::syscall_level::{fail, seccomp};
use crate::tools::dbi;
use core::ffi::CStr;
use relive_dbi::Context;
use relive_patch::handover::Handover;
use relive_sys::linux::syscall::number::PKEY_MPROTECT;
use relive_trace::saved_process::{self, Backing, Item, Items, Mapping, Process, Progress};

/// A thread of the snapshot.
#[derive(Clone, Copy)]
pub(in crate::syscall_level) struct SavedThread {
    /// The number of threads before it.
    number: u64,
    /// The description from the end of the previous thread's item on.
    items: Items<'static>,
}

/// The item of a [`SavedThread`].
struct Decoded {
    progress: Progress,
    task: saved_process::Task,
    vectors: &'static [u8],
    next: SavedThread,
}

impl SavedThread {
    fn first() -> Self {
        Self { number: 0, items: description() }
    }

    fn decode(mut self) -> Option<Decoded> {
        loop {
            if let Item::Thread(progress, task, vectors) = self.items.next()? {
                return Some(Decoded { progress, task, vectors, next: Self { number: self.number + 1, ..self } });
            }
        }
    }
}

fn description() -> Items<'static> {
    let plan = control::plan();
    Items(plan.snapshot(plan.process(control::process())))
}

/// The paths of the libraries in the snapshot at which this process of a replay begins, if it does.
pub fn restored_libraries() -> impl Iterator<Item = &'static [u8]> {
    description().filter_map(|item| match item {
        Item::Mapping(Mapping { backing: Backing::Binary(_, path), .. }) => Some(path),
        _ => None,
    })
}

fn required<T>(result: Option<T>, what: &str) -> T {
    result.unwrap_or_else(|| fail(format_args!("{what} cannot be restored from its snapshot")))
}

/// Called when the image has joined its session. If it is to be restored, starts its children and returns its state.
pub(in crate::syscall_level) fn begin(handover: &Handover) -> Option<Process> {
    if control::process_mode() != Mode::Replay {
        return None;
    }
    let Item::Process(process) = description().next()? else { return None };
    let mut threads =
        description().filter_map(|item| if let Item::Thread(progress, ..) = item { Some(progress) } else { None });
    restoring::begin(threads.clone());
    restored::resume(thread::current(), &threads.next()?);
    required(start_children(handover, &process), "its children");
    Some(process)
}

/// Restores what the threads share, and the first `task`. Returns its registers.
///
/// # Safety
/// The program must not have started, and nothing may use its first stack afterwards.
pub(in crate::syscall_level) unsafe fn process(task: &Task, process: &Process) -> Context {
    // SAFETY: guaranteed by the caller.
    required(unsafe { memory::private_memory(process, description()) }, "its memory");
    for item in description() {
        match item {
            Item::Action(signal, [handler, flags, restorer, mask]) => {
                let action =
                    Action { handler: handler as usize, flags: flags as usize, restorer: restorer as usize, mask };
                Actions::of(task).set(signal.into(), action);
            }
            Item::Output(descriptor, output) => fd_table::set(descriptor as usize, output),
            Item::UndoSet(id) => sysv_ipc::remember(id as usize),
            _ => {}
        }
    }
    actions::catch_faults();
    required(set_up(task, SavedThread::first()), "its first thread")
}

/// Gives a new `task` the state of a saved thread, and returns its registers.
fn set_up(task: &Task, thread: SavedThread) -> Option<Context> {
    let Decoded { task: saved, next, .. } = thread.decode()?;
    task.begin(saved.tid);
    task.start.set(Start::Restored(thread));
    task.block.program_fs.set(saved.thread_pointer);
    let state = &task.state;
    state.exit_word.set(saved.exit_word as usize);
    state.robust_list.set(saved.robust_list as usize);
    state.mask.set(saved.mask);
    state.waiting_mask.set(saved.waiting_mask);
    state.raised.set(saved.raised);
    AlternateStack::change(task, saved.signal_stack, 0).ok()?;
    let mut filters = next.items.map_while(|item| if let Item::Filter(code) = item { Some(code) } else { None });
    filters.all(|code| seccomp::restore(task, code)).then_some(Context {
        general: saved.general,
        flags: saved.flags,
        ip: saved.ip,
    })
}

/// Called first in each restored thread, with all signals blocked. It creates the next one.
pub(in crate::syscall_level) fn thread_starts(task: &Task, thread: SavedThread) {
    let saved = required(thread.decode(), "a thread");
    if thread.number == 0 {
        memory::keys(description(), |arguments, result| dbi::emulator().remapped(PKEY_MPROTECT, arguments, result));
    }
    required(vectors::restore_from(saved.vectors).ok(), "its vector registers");
    restoring::first_run(task.thread(), &saved.progress, thread.number, saved.task.ip);
    // SAFETY: the state was made for this thread.
    unsafe { restored::thread_started(task.thread(), task.address()) };
    if thread.number == 0 {
        let all = description().find_map(|item| if let Item::Arguments(words) = item { Some(words) } else { None });
        super::image_starts(
            all.unwrap_or_default().split_inclusive(|&byte| byte == 0).flat_map(CStr::from_bytes_with_nul),
        );
    }
    if let Some(next) = saved.next.decode() {
        required(create(saved.next, &next.progress), "a thread");
    }
    if saved.task.name[0] != 0 {
        task.thread().serial.name.set(saved.task.name);
    }
}

fn create(thread: SavedThread, progress: &Progress) -> Option<()> {
    let task = Task::allocate()?;
    task.thread.set(restored::prepare(progress)?);
    let context = set_up(task, thread)?;
    operation::Action::RestoresThread(task.thread().index.get()).report();
    thread::current().newborn.set(task.thread.get());
    // SAFETY: the caller is a method of the kernel and has blocked all signals. The task belongs to the new thread.
    let tid = unsafe { dbi::emulator().spawn(&[REPLAYED_THREAD, 0, 0, 0, 0], &task.block, &context) };
    thread::current().newborn.set(core::ptr::null());
    (tid > 0).then_some(())
}

/// Called when all threads are in place, before the first recorded run.
pub(crate) fn finish() {
    required(memory::the_rest(description()), "its shared memory");
}
