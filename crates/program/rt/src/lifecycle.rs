//! The lifecycle of processes and threads: start-up, thread creation, join, fork and exit.
//!
//! A parent's and a child's clocks are tied at both ends: the child starts with the timestamp of its creation, and the
//! joining thread takes over the child's final clock. A creation is recorded before it takes effect. Otherwise a kill
//! in between would leave the child's events in the trace without their cause.

mod cloning;
mod derived;
mod ending;
mod finishing;
pub(crate) mod restored;
mod starting;

use crate::gate::observer::observers;
use crate::gate::operation::{Action, Details, Operation};
use crate::gate::replay::{self, syscalls};
use crate::gate::steering::steering;
use crate::gate::{divergence, record};
use crate::state::control::{self, Mode};
use crate::state::fork_child::ForkChildId;
use crate::state::thread::{self, Thread};
use crate::state::{arena, log, replay_options, slow_path, vfork_child};
use crate::stream::{chunk, writer};
use crate::{scheduler, upcalls};
use cloning::starts_at;
use core::sync::atomic::{AtomicBool, Ordering};
use relive_order::Kind;
use relive_sys::abi::tls;
use relive_sys::linux::syscall;
use relive_sys::sync::fence;
use relive_trace::control::{cause, flag, turn as state};
use relive_trace::layout::NONE;

pub use cloning::about_to_clone;
pub use ending::{
    after_failed_exec, before_exec, before_kernel_exit, ended, exit_handlers_ran, exiting, finish_deferred_exit,
    wait_for_all, wait_until_last_thread,
};
pub use finishing::thread_finished;
pub use starting::{exit_unless_replayed, start};

/// The index of the recorded thread that is child `number` of `parent`. Reports a divergence if there is none.
fn child_in_plan(parent: u32, number: u32, pc: Option<usize>) -> u32 {
    control::plan().child(parent, number).unwrap_or_else(|| {
        divergence::diverge(divergence::DivergenceInfo {
            cause: cause::MORE_THREADS,
            thread: parent,
            did: Some(Kind::Create),
            event: control::turns()[parent as usize].events.load(Ordering::Relaxed),
            expected: number as u64,
            found: number as u64 + 1,
            pc: pc.unwrap_or(0),
            object: 0,
        })
    })
}

/// Opens a thread's recorded stream and registers the thread with the replay scheduler.
fn begin_replay(thread: &Thread, index: u32) {
    let control = control::control_block();
    thread.index.set(index);
    thread.replay.replace(replay::Replay::start(index));
    scheduler::open(thread);
    let slot = thread.replay.slot();
    slot.pid.store(control::pid(), Ordering::Relaxed);
    // Publish before changing the state: a started thread whose next timestamp is `u64::MAX` counts as finished.
    thread.replay.publish();
    slot.state.store(state::RUNNING, Ordering::Release);
    control.created_below.fetch_max(index + 1, Ordering::AcqRel);
    control.created_count.fetch_add(1, Ordering::AcqRel);
}

/// Publishes the thread's kernel IDs for the launcher. Runs in the thread itself.
fn enter_replay(thread: &Thread) {
    thread.replay.slot().tid.store(thread.tid.get(), Ordering::Relaxed);
    thread.replay.slot().pid.store(control::pid(), Ordering::Relaxed);
    upcalls::begin_single_replay();
    replay::notify_debugger_if_due(&thread.replay);
}

/// The thread state that a parent prepares for a new thread.
pub type Child = *const Thread;

/// What the caller of [`before_create`] must do.
#[derive(Clone, Copy, Debug)]
pub enum Creation {
    /// The creation can't be recorded.
    Unknown,
    /// Create the thread with this thread state, then call [`after_create`].
    Child(Child),
    /// In a replay: return this error without trying, because the creation failed in the recording.
    Fails(i32),
}

/// Takes the creation event and prepares the child's thread state. Called before a thread is created.
pub fn before_create(pc: usize) -> Creation {
    let Some(thread) = thread::current_if_known() else { return Creation::Unknown };
    scheduler::before_thread(thread);
    match control::mode() {
        Mode::Off => Creation::Unknown,
        Mode::Record => {
            let Some(child) = prepare_child(thread) else { return Creation::Unknown };
            let time = record::without_object(Kind::Create);
            // SAFETY: no other thread knows the child's state and chunk yet.
            unsafe { starts_at(child, time) };
            thread.newborn.set(child);
            Creation::Child(child)
        }
        Mode::Replay => {
            replay::enter(Kind::Create, pc);
            if replay::fails(Kind::Create) {
                replay::leave(Kind::Create, &[], false);
                return Creation::Fails(syscalls::failure_after_syscalls(Kind::Create).unwrap_or(0));
            }
            thread.replay.expect_child();
            let index = child_in_plan(thread.index.get(), thread.children.get(), Some(pc));
            let Some(child) = thread::allocate(index, thread.index.get(), thread.children.get()) else {
                return Creation::Unknown;
            };
            // SAFETY: no other thread knows the child's state yet.
            unsafe {
                begin_replay(&*child, index);
                derived::open_for_child(thread, &*child);
            }
            Operation { kind: Kind::Create, object: index as usize, pc, details: Details::default }.completed();
            // As in the recording, the creation's own effects, such as mapping a stack, come after the event.
            replay::leave(Kind::Create, &[], false);
            thread.newborn.set(child);
            Creation::Child(child)
        }
    }
}

fn prepare_child(thread: &Thread) -> Option<Child> {
    if !thread.spare.get().is_null() {
        let child = thread.spare.replace(core::ptr::null_mut());
        // Forks and spawned images may have used up child numbers since the state was prepared.
        //
        // SAFETY: the state and chunk belong to a thread that was never created.
        unsafe {
            (*child).child_number.set(thread.children.get());
            if !(*child).header.get().is_null() {
                (*(*child).header.get()).child_number = thread.children.get();
            }
        }
        return Some(child);
    }
    let child = thread::allocate(
        steering().index_of_child(thread.index.get(), thread.children.get()).unwrap_or_else(control::new_thread_index),
        thread.index.get(),
        thread.children.get(),
    )?;
    // SAFETY: no other thread knows the child's state yet. The caller sets its start clock.
    unsafe {
        writer::open_stream(&*child, thread.clock_base() + 1);
        steering().prepare_thread(&*child);
    }
    Some(child)
}

/// Completes a thread creation. `error` is 0, or the error with which it failed.
///
/// # Safety
/// `child` must be what [`before_create`] returned for this creation.
pub unsafe fn after_create(child: Child, handle: usize, detached: bool, error: i32, pc: usize) {
    let thread = thread::current();
    thread.newborn.set(core::ptr::null_mut());
    if control::mode() == Mode::Replay && error != 0 {
        replay::failed(Kind::Create, pc, 0, i64::from(error));
    }
    if error != 0 {
        record::failure_before_signals(Kind::Create, error);
        thread.spare.set(child);
        return;
    }
    thread.children.set(thread.children.get() + 1);
    // SAFETY: the child's state lives until the child is joined, or has exited detached.
    unsafe {
        if detached {
            thread::detach(child);
        }
        // A thread that libc creates later has no handle yet, and registers itself.
        if handle != 0 {
            thread::announce(child, handle);
        }
    }
}

/// Sets up the runtime in a new thread, before any of the program's code runs there. A second call does nothing.
///
/// # Safety
/// `child` must be the thread state that [`before_create`] prepared for this thread.
pub unsafe fn thread_started(child: Child, handle: usize) {
    if thread::current_if_known().is_some_and(|known| core::ptr::eq(known, child)) {
        return;
    }
    // SAFETY: guaranteed by the caller.
    unsafe {
        if !scheduler::thread_started(&*child) {
            replay::park(&(*child).replay);
        }
        thread::announce(child, handle);
        thread::adopt(child);
        match control::mode() {
            Mode::Record => {
                slow_path::open_fast_path();
                steering().thread_starts();
            }
            Mode::Replay => {
                enter_replay(&*child);
                Action::Starts.report();
                syscalls::publish_if_done();
            }
            Mode::Off => {}
        }
    }
}

/// Takes the event of a successful join. `child` must have been looked up by its handle before the join.
///
/// # Safety
/// The joined thread must have exited. This function frees its state.
pub unsafe fn joined(child: Child, pc: usize) {
    // SAFETY: guaranteed by the caller.
    unsafe {
        match control::mode() {
            Mode::Off => return,
            Mode::Record => {
                thread::current().join_clock((*child).clock_base());
                record::without_object(Kind::Join);
            }
            Mode::Replay => {
                check_complete(&*child, pc);
                replay::enter(Kind::Join, pc);
                Action::Joined((*child).index.get()).report();
                Operation { kind: Kind::Join, object: (*child).index.get() as usize, pc, details: Details::default }
                    .completed();
                replay::leave(Kind::Join, &[], false);
            }
        }
        upcalls::free_joined_stack(&*child);
        thread::forget(child);
    }
}

fn check_complete(child: &Thread, pc: usize) {
    let (done, total) = (child.replay.events(), child.replay.total());
    if done < total {
        divergence::diverge(divergence::DivergenceInfo {
            cause: cause::FEWER_EVENTS,
            thread: child.index.get(),
            did: None,
            event: done,
            expected: total,
            found: done,
            pc,
            object: 0,
        });
    }
}

/// Whether [`before_fork`] has already run for the calling thread's fork, or is not needed.
pub fn fork_is_announced() -> bool {
    thread::current_if_known().is_none_or(|thread| thread.forking.get().is_some())
}

/// Takes the fork event, and closes the thread's fast path until the thread knows whether it is the parent or the
/// child.
pub fn before_fork(pc: usize) {
    let Some(thread) = thread::current_if_known() else { return };
    let child_number = thread.children.get();
    let fork_child = match control::mode() {
        Mode::Off => return,
        Mode::Record => {
            let clock = record::without_object(Kind::Fork);
            ForkChildId {
                index: steering()
                    .index_of_child(thread.index.get(), child_number)
                    .unwrap_or_else(control::new_thread_index),
                child_number,
                clock,
                is_child: false,
            }
        }
        Mode::Replay => {
            Action::CreatesProcess.report();
            replay::enter(Kind::Fork, pc);
            thread.replay.expect_child();
            if replay::is_last() && control::plan().child(thread.index.get(), child_number).is_none() {
                // The recording ended after the fork event but before the child started.
                replay::leave(Kind::Fork, &[], false);
                replay::enter(Kind::Fork, pc);
            }
            let index = child_process_in_plan(thread.index.get(), child_number, pc);
            if index != NONE && !replay_options::is_absent(index) {
                announce_child_process(index, pc);
            }
            replay::leave(Kind::Fork, &[], false);
            ForkChildId { index, child_number, clock: 0, is_child: false }
        }
    };
    thread.children.set(thread.children.get() + 1);
    thread.forking.set(Some(fork_child));
    tls::set::<{ tls::HEADER }>(0);
}

/// The first recorded thread of a new process or image. Returns [`NONE`] if the process was killed before it could be
/// recorded; in the replay its parent kills it too.
fn child_process_in_plan(parent: u32, number: u32, pc: usize) -> u32 {
    match control::plan().child(parent, number) {
        None if control::has_flag(flag::ENVIRONMENT) => NONE,
        _ => child_in_plan(parent, number, (pc != 0).then_some(pc)),
    }
}

/// Publishes the child's first timestamp. This must happen before the fork event completes.
fn announce_child_process(index: u32, pc: usize) {
    Operation { kind: Kind::Create, object: index as usize, pc, details: Details::default }.completed();
    let placeholder = replay::Replay::start(index);
    placeholder.publish();
    placeholder.slot().state.store(state::RUNNING, Ordering::Release);
    let control = control::control_block();
    control.created_below.fetch_max(index + 1, Ordering::AcqRel);
    control.created_count.fetch_add(1, Ordering::AcqRel);
}

/// In a replay, publishes the first timestamp of the image that the calling thread is about to start. The image's
/// events on process-shared memory may precede the next events of other threads.
pub fn announce_image() {
    let thread = thread::current();
    let image = control::plan().child(thread.index.get(), thread.children.get());
    if let Some(index) = image.filter(|&index| !replay_options::is_absent(index)) {
        thread.replay.expect_child();
        announce_child_process(index, 0);
    }
}

/// In a replay: whether `thread`'s current attempt to start an image led to a recorded image, directly or through a
/// program that it started.
pub fn has_recorded_image(thread: &Thread) -> bool {
    let number = thread.children.get().checked_sub(1);
    number.and_then(|number| control::plan().child(thread.index.get(), number)).is_some()
}

/// Called just before the kernel forks. Raises the child's start clock past the events that `fork` has taken so far.
/// Otherwise those events would wait in a replay for the first event of a child that does not exist yet.
pub fn about_to_fork() {
    if let Some(thread) = thread::current_if_known() {
        let clock = thread.clock();
        if let Some(fork_child) = thread.forking.get() {
            thread.forking.set(Some(ForkChildId { clock: fork_child.clock.max(clock), ..fork_child }));
        }
    }
}

/// Called when the kernel's fork has returned 0. Without `/proc`, nothing else may show that this is the child.
pub fn note_fork_child() {
    if let Some(thread) = thread::current_if_known() {
        thread.forking.set(thread.forking.get().map(|fork_child| ForkChildId { is_child: true, ..fork_child }));
    }
}

/// Completes a fork, in both parent and child. `error` is 0, or the error with which it failed.
pub fn after_fork(error: i32, pc: usize) {
    let Some(thread) = thread::current_if_known() else { return };
    init_fork_child(thread);
    if thread.forking.take().is_none() {
        return;
    }
    if control::mode() == Mode::Record {
        slow_path::open_fast_path();
        if error != 0 {
            record::failure(Kind::Fork, error);
        }
    } else if control::mode() == Mode::Replay {
        let recorded = replay::failure_of_last(Kind::Fork).unwrap_or(0);
        if recorded != error {
            replay::failed(Kind::Fork, pc, recorded as i64, error as i64);
        }
    }
}

static FORKED: AtomicBool = AtomicBool::new(false);

/// Whether this process came from a fork without an exec since.
pub fn is_forked() -> bool {
    FORKED.load(Ordering::Relaxed)
}

/// Gives a fork child its own identity if it still has its parent's. Every entry to the gate calls this, because the
/// fork handlers of other libraries run before the runtime's.
#[inline]
pub fn init_fork_child(thread: &Thread) {
    if let Some(fork_child) = thread.forking.get() {
        init_fork_child_slow(thread, fork_child);
    }
}

#[cold]
#[inline(never)]
fn init_fork_child_slow(thread: &Thread, fork_child: ForkChildId) {
    if !fork_child.is_child && vfork_child::owns_thread_state() {
        return;
    }
    control::retag_fork_child();
    thread.vfork.reset_after_fork();
    if fork_child.index == NONE && control::mode() == Mode::Replay {
        log::hold_unknown();
    }
    let was_serial = thread.serial.replace(scheduler::Serial::OFF).is_on();
    for count in &thread.tally {
        count.set(0);
    }
    thread.forking.set(None);
    thread.libc_tid.set(0);
    let parent = thread.index.replace(fork_child.index);
    thread.parent.set(parent);
    thread.child_number.set(fork_child.child_number);
    thread.children.set(0);
    thread.adopted.set(0);
    thread.header.set(core::ptr::null_mut());
    thread.stored.set(0);
    thread.joined.set(0);
    thread.spare.set(core::ptr::null_mut());
    tls::set::<{ tls::SLOW_PATH }>(0);
    let recorded = (control::mode() == Mode::Replay).then(|| control::plan().thread(fork_child.index).process);
    FORKED.store(true, Ordering::Relaxed);
    fence::register();
    if control::enter_process(recorded).is_err() {
        control::set_mode(Mode::Off);
        return log::line(format_args!(
            "process {} is not recorded: too many processes record at once",
            syscall::getpid()
        ));
    }
    let handle = thread.handle.replace(0);
    // SAFETY: this is the only thread of a fork child.
    unsafe {
        arena::reset_after_fork();
        upcalls::reset_environment_after_fork();
        thread::reset_after_fork();
        chunk::start_file(fork_child.index);
        thread::adopt(thread);
        thread::announce(thread, handle);
    }
    match control::mode() {
        Mode::Record => {
            if writer::open_stream(thread, fork_child.clock) {
                tls::set::<{ tls::HEADER }>(thread.header.get() as usize);
            }
        }
        Mode::Replay => {
            replay::turn::reset_after_fork();
            begin_replay(thread, fork_child.index);
            derived::open_for_first(thread);
            enter_replay(thread);
            observers().process_starts(thread);
        }
        Mode::Off => {}
    }
    // SAFETY: this is a fork child, and it now has its own identity.
    unsafe { steering().forked(thread) };
    scheduler::forked(thread, was_serial);
}
