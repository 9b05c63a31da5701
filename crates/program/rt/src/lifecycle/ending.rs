//! The exit of a process: records which thread called `exit`, and makes a replay wait for the other threads.
//!
//! The program's exit handlers run between [`exiting`] and [`ended`].

use super::check_complete;
use crate::gate::operation::Action;
use crate::gate::replay::{self, turn};
use crate::gate::{kernel_clock, record};
use crate::state::control::{self, Mode};
use crate::state::{thread, vfork_child};
use crate::stream::{chunk, writer};
use crate::upcalls;
use core::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use relive_order::Kind;
use relive_sys::linux::{procfs, syscall};
use relive_trace::control::timeout::Timeout;
use relive_trace::control::{flag, turn as state};
use relive_trace::layout::{NONE, end};

/// Takes the event for a call of `exit`, so that a replay knows which thread exited.
pub fn exiting(code: u32, pc: usize) {
    let Some(thread) = thread::current_if_known().filter(|_| !vfork_child::is_child()) else { return };
    match control::mode() {
        Mode::Off => {}
        Mode::Record => {
            record::without_object(Kind::Exit);
            writer::append_tally(thread);
            EXIT.0.store(code, Ordering::Relaxed);
            EXIT.1.store(thread.index.get(), Ordering::Relaxed);
        }
        Mode::Replay => {
            replay::enter(Kind::Exit, pc);
            replay::leave(Kind::Exit, &[], false);
        }
    }
    if HANDLERS_ARE_GONE.load(Ordering::Relaxed) {
        ended();
    }
}

/// A vfork child has called `exit` and run the process's exit handlers, so none of them will call [`ended`] again.
static HANDLERS_ARE_GONE: AtomicBool = AtomicBool::new(false);

/// Called when libc has run the exit handlers.
pub fn exit_handlers_ran() {
    HANDLERS_ARE_GONE.fetch_or(vfork_child::is_child(), Ordering::Relaxed);
    ended();
}

static EXIT: (AtomicU32, AtomicU32) = (AtomicU32::new(0), AtomicU32::new(NONE));

/// Called at the very end of the process: after the exit handlers, or in `_exit`.
pub fn ended() {
    match control::mode() {
        _ if vfork_child::is_child() => {}
        Mode::Off => {}
        Mode::Record => {
            let by = match EXIT.1.load(Ordering::Relaxed) {
                // The last thread ended, and libc called `exit` for it.
                NONE => thread::current_if_known().map_or(NONE, |t| t.index.get()),
                known => known,
            };
            chunk::note_end(end::EXITED, EXIT.0.load(Ordering::Relaxed), by);
            kernel_clock::ending();
            // With a recorded environment the slot is kept, so that libc's final writes are recorded too.
            if !crate::state::control::has_environment() {
                control::leave_process();
            }
        }
        Mode::Replay if exiting_thread_has_events() => {
            ENDS_LATER.store(thread::current_if_known().map_or(NONE, |t| t.index.get()), Ordering::Relaxed);
        }
        Mode::Replay => wait_before_exit(),
    }
}

/// Like [`wait_for_all`], but also gives another thread time for its recorded crash. Without the environment the runtime
/// does not see `exit_group`, and the crash may need what this thread does before that call. So the wait is bounded.
fn wait_before_exit() {
    /// How long an exiting thread waits for the recorded crash of another, without the environment. After this time it
    /// goes on with its exit, and the expiry is counted.
    const CRASH_WAIT_MS: u32 = 2000;
    wait_for_all();
    if !control::has_environment() && is_overtaken_by_signal() {
        let never = AtomicU32::new(0);
        syscall::futex_wait(&never, 0, Some(CRASH_WAIT_MS));
        control::expired(Timeout::Crash);
    }
}

/// Whether a signal ended the process in the recording, before the calling thread could complete its exit.
fn is_overtaken_by_signal() -> bool {
    let Some(thread) = thread::current_if_known() else { return false };
    let process = control::plan().process(control::process());
    let Some(fatal) = process.fatal_signal() else { return false };
    // The launcher ends the first process for a signal from outside. Of any other, the parent gets the recorded status.
    let is_awaited = if fatal.is_crash() {
        fatal.thread != thread.index.get()
    } else {
        process.pid == control::plan().process(0).pid
    };
    // The ranks of a job have their own protocol for a recorded failure.
    is_awaited && !control::has_flag(flag::MPI)
}

/// In a replay: whether the calling thread, which also ended the process in the recording, has events left. Libraries
/// that are finalised after the runtime may flush their streams, or do the operation that ended the recording.
fn exiting_thread_has_events() -> bool {
    let recorded = control::plan().process(control::process());
    let ends = |index| match recorded.end {
        end::EXITED => recorded.exit_thread == index,
        end::STOPPED => true,
        _ => false,
    };
    thread::current_if_known().is_some_and(|t| ends(t.index.get()) && t.replay.events() < t.replay.total())
}

/// The thread that will end the process once it has replayed all its records.
static ENDS_LATER: AtomicU32 = AtomicU32::new(NONE);

/// Called when a thread has replayed all its records. If [`ended`] left the exit to this thread, waits for the other
/// threads now.
pub fn finish_deferred_exit() {
    let me = thread::current_if_known().map_or(NONE, |t| t.index.get());
    if me != NONE && ENDS_LATER.compare_exchange(me, NONE, Ordering::Relaxed, Ordering::Relaxed).is_ok() {
        wait_before_exit();
    }
}

/// Called just before the kernel ends a process whose environment is recorded.
pub fn before_kernel_exit() {
    if control::mode() == Mode::Record {
        upcalls::finish_all_writes();
        // A replay runs no handler from here on. To the sender, the process has simply ended first.
        syscall::block_signals();
        kernel_clock::ending();
        control::leave_process();
    } else if control::mode() == Mode::Replay && is_overtaken_by_signal() {
        replay::park(&thread::current().replay);
    }
}

/// Called in a replay just before `execve`. Waits like [`wait_for_all`], then marks the calling thread as ended: its
/// kernel ID survives the `execve`, so it would otherwise appear to be still running in this image.
pub fn before_exec() {
    wait_for_all();
    Action::LeavesImage.report();
    if let Some(thread) = thread::current_if_known() {
        thread.replay.slot().state.store(state::ENDED, Ordering::Release);
    }
}

/// Reverts [`before_exec`] after `execve` has failed.
pub fn after_failed_exec() {
    if let Some(thread) = thread::current_if_known() {
        thread.replay.slot().state.store(state::RUNNING, Ordering::Release);
    }
}

/// In a replay, waits until every other thread of the process has run all its recorded events.
pub fn wait_for_all() {
    let Some(thread) = thread::current_if_known() else { return };
    Action::Exits.report();
    let plan = control::plan();
    // A schedule already puts the exit after all that the other threads did, and they cannot run meanwhile.
    for index in (0..control::control_block().thread_count).filter(|_| !thread.serial.is_on()) {
        let recorded = plan.thread(index);
        if recorded.process == control::process() && index != thread.index.get() {
            turn::wait_for_end(thread.replay.slot(), index, recorded.events);
        }
    }
    if thread.replay.events() < thread.replay.total() && !control::has_flag(flag::DEBUGGER) {
        check_complete(thread, 0);
    }
}

/// Waits until every other thread of the process has run its events and has exited.
pub fn wait_until_last_thread() {
    let Some(thread) = thread::current_if_known() else { return };
    let plan = control::plan();
    replay::set_blocked(true, 0);
    for (other, slot) in (0..).zip(control::turns()) {
        if other == thread.index.get() || plan.thread(other).process != control::process() {
            continue;
        }
        turn::wait_for_end(thread.replay.slot(), other, plan.thread(other).events);
        // Both IDs change when the gdb server restores a checkpoint.
        while let tid @ 1.. = slot.tid.load(Ordering::Acquire)
            && !procfs::is_gone(control::pid(), tid)
        {
            syscall::futex_wait(&slot.tid, tid, Some(1));
        }
    }
    replay::set_blocked(false, 0);
}
