//! Takes a snapshot of the process. The holder does that before its run, when each other thread waits in a system call or
//! is preempted. `docs/internals/snapshots.md` describes the design.

pub(crate) mod restore;
pub(crate) mod writer;

use super::actions::Actions;
use super::frame::vectors;
use super::task::{Place, Task};
use super::{is_replay, seccomp, suspension};
use crate::environment::files::proc_exe;
use crate::environment::memory::snapshot as memory;
use crate::environment::ordering::sysv_ipc;
use crate::environment::output::fd_table;
use crate::gate::operation::Action;
use crate::scheduler::{self, direct, marks};
use crate::state::path::Path;
use crate::state::{control, protection_keys};
use crate::stream::chunk;
use crate::stream::snapshot_file::SnapshotFile;
use alloc::vec::Vec;
use core::ffi::CStr;
use core::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use relive_dbi::Context;
use relive_sys::linux::constants::futex::{CLOCK_REALTIME, LOCK_PI, LOCK_PI2, PRIVATE_FLAG, WAIT_REQUEUE_PI};
use relive_sys::linux::syscall::number::{
    CLONE, CLONE3, EXECVE, EXECVEAT, EXIT_GROUP, FORK, FUTEX, GETPPID, MMAP, SHMAT, VFORK,
};
use relive_sys::linux::syscall::{self, syscall6};
use relive_sys::sync::lock::Lock;
use relive_trace::control::flight::Obstacle;
use relive_trace::opened::HEAD_BYTES;
use relive_trace::saved_process::{self, Head, Item, Process};
use relive_trace::schedule::Mark;

/// The address of the program's auxiliary vector.
static AUXV: AtomicUsize = AtomicUsize::new(0);

/// The arguments of the image, each ended by a zero. The program may overwrite those on its stack.
static ARGUMENTS: Lock<Vec<u8>> = Lock::new(Vec::new());

/// Called in the first thread of an image when it has its first run.
pub(super) fn image_starts<'a>(arguments: impl Iterator<Item = &'a CStr> + Clone) {
    Action::StartsProgram(AUXV.load(Relaxed)).report();
    if control::takes_snapshots() {
        ARGUMENTS.lock().extend(arguments.clone().flat_map(CStr::to_bytes_with_nul));
    }
    scheduler::image_starts(arguments);
}

pub(super) fn note_auxv(address: usize) {
    AUXV.store(address, Relaxed);
}

/// The registers of a thread that is between two runs.
fn registers(task: &Task) -> Context {
    let [context, _] = task.thread().serial.register_addresses();
    // SAFETY: the translator has saved them there, in memory that is never freed.
    unsafe { (context as *const Context).read_volatile() }
}

/// Checks that the thread would come to its present state again if it started from its registers. The error is `None` if
/// that state will soon be over.
fn check_restart(task: &Task) -> Result<(), Option<Obstacle>> {
    if task.state.is_process.get() {
        return Err(Some(Obstacle::SharingChild));
    }
    if task.thread().vfork.is_running() {
        return Err(None);
    }
    let Place::Call { anchors } = task.place.get() else { return Ok(()) };
    let (number, [_, operation, ..]) = direct::system_call_at(&registers(task));
    match number as u32 as usize {
        CLONE | CLONE3 | FORK | VFORK | EXECVE | EXECVEAT | EXIT_GROUP | MMAP | SHMAT => Err(None),
        FUTEX => match operation as u32 as usize & !(PRIVATE_FLAG | CLOCK_REALTIME) {
            // Its first wait is a plain one.
            WAIT_REQUEUE_PI if anchors == task.thread().serial.anchors() => Ok(()),
            LOCK_PI | LOCK_PI2 | WAIT_REQUEUE_PI => Err(Some(Obstacle::InheritingWait)),
            _ => Ok(()),
        },
        _ => Ok(()),
    }
}

fn check_state() -> Result<(), Option<Obstacle>> {
    // In a new fork child the other tasks are still those of the parent.
    check_restart(Task::current())?;
    if suspension::has_parent() { Err(None) } else { Task::live().try_for_each(check_restart) }
}

/// Whether the process is in a state that a snapshot can hold.
pub(crate) fn can_take() -> bool {
    check_state().is_ok()
}

/// Takes the snapshot if it can. A recording then goes on in a new segment.
pub(crate) fn take(mark: Mark) -> Option<()> {
    let flight = &control::control_block().flight;
    if let Err(obstacle) = check_state() {
        flight.meet(obstacle?);
        return None;
    }
    // The present segment still has room, and a new one would get none.
    if control::is_launcher_stalled() {
        return None;
    }
    let mask = syscall::block_signals();
    Task::current().thread().serial.key_rights.set(protection_keys::rights());
    let taken = protection_keys::with_all_rights(|| take_with_signals_blocked(mark));
    syscall::set_signal_mask(mask);
    if taken.is_none() && !chunk::has_stopped() {
        flight.meet(Obstacle::Files);
    }
    taken
}

fn take_with_signals_blocked(mark: Mark) -> Option<()> {
    let mut tasks: Vec<&Task> = Task::live().collect();
    tasks.sort_unstable_by_key(|task| task.thread().index.get());
    let image = control::process();
    let index = if is_replay() { image } else { control::control_block().next_process.fetch_add(1, Relaxed) };
    let mut file = SnapshotFile::create(index, Head { image, mark, ..Head::default() })?;
    save_process(&mut file);
    for task in &tasks {
        save_thread(&mut file, task);
    }
    memory::save_changing(&mut file)?;
    if !is_replay() {
        marks::begin_segment(&tasks.iter().map(|task| task.thread()).collect::<Vec<_>>(), index)?;
    }
    writer::finish(file)
}

/// The id of the parent of a recorded process, or 0 if that is the launcher.
fn parent_pid() -> u32 {
    // SAFETY: the call has no arguments.
    let parent = unsafe { syscall6(GETPPID, 0, 0, 0, 0, 0, 0) } as u32;
    // In a new PID namespace the call returns 0.
    if parent == control::control_block().launcher { 0 } else { parent.max(1) }
}

fn save_process(file: &mut SnapshotFile) {
    file.add(&Item::Process(Process {
        parent_pid: parent_pid(),
        auxv: AUXV.load(Relaxed) as u64,
        ..memory::process()
    }));
    if let Some(opened) = proc_exe::handover().map(|handover| handover.opened).filter(|opened| opened.capacity > 0) {
        // SAFETY: the starter has written that many bytes, and the list stays mapped.
        file.add(&Item::Opened(&unsafe { core::slice::from_raw_parts(opened.list, opened.bytes) }[HEAD_BYTES..]));
    }
    file.add(&Item::Arguments(&ARGUMENTS.lock()));
    for signal in 1..=64 {
        let action = Actions::of(Task::current()).get(signal.into());
        file.add(&Item::Action(
            signal,
            [action.handler as u64, action.flags as u64, action.restorer as u64, action.mask],
        ));
    }
    for descriptor in 0..fd_table::TRACKED_MAX {
        if let Some(output) = fd_table::echo_target(descriptor) {
            file.add(&Item::Output(descriptor as u32, output as u8));
        }
    }
    if let set @ 1.. = protection_keys::allocated() {
        file.add(&Item::Keys(set));
    }
    sysv_ipc::undo_sets().for_each(|id| file.add(&Item::UndoSet(id)));
}

fn name_of(task: &Task) -> [u8; 16] {
    let mut name = task.thread().serial.name.get();
    if !is_replay()
        && let Ok(fd) =
            u32::try_from(syscall::open(Path::thread_name(task.state.tid.get()).as_bytes(), syscall::O_RDONLY))
    {
        syscall::read(fd, &mut name);
        syscall::close(fd);
    }
    name.map(|byte| if byte == b'\n' { 0 } else { byte })
}

fn save_thread(file: &mut SnapshotFile, task: &Task) {
    let mut progress = marks::progress_of(task.thread());
    match task.place.get() {
        // It is restored as if it had been preempted at its first tick.
        Place::Start => progress.ticks = 1,
        Place::Program => {}
        Place::Call { .. } => progress.is_in_call = true,
    }
    let Context { general, flags, ip } = registers(task);
    let state = &task.state;
    let saved = saved_process::Task {
        tid: state.tid.get(),
        name: name_of(task),
        general,
        flags,
        ip,
        thread_pointer: task.block.program_fs.get(),
        exit_word: state.exit_word.get() as u64,
        robust_list: state.robust_list.get() as u64,
        mask: state.mask.get(),
        waiting_mask: state.waiting_mask.get(),
        raised: state.raised.get(),
        signal_stack: state.stack.get().describe(0),
    };
    let [_, image] = task.thread().serial.register_addresses();
    // SAFETY: the caller is the holder, and has not begun its run.
    file.add(&Item::Thread(progress, saved, &unsafe {
        vectors::of_thread(image, task.thread().serial.key_rights.get())
    }));
    seccomp::filters(task).into_iter().rev().for_each(|code| file.add(&Item::Filter(code)));
}

/// Called when the process begins to exit or to die.
pub(super) fn process_ends(has_failed: bool) {
    let has_cuts = control::takes_snapshots() && !is_replay();
    marks::process_ends(has_cuts && (has_failed || parent_pid() == 0));
    writer::reap(true);
}
