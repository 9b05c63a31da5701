//! Handles a thread that runs past the end of its recording, or whose operation has an unexpected result.
//!
//! If the recording was cut off there, the thread is parked. Otherwise it has diverged.

use super::{Replay, replaying_thread, syscalls};
use crate::gate::divergence::{self, DivergenceInfo};
use crate::gate::operation::{Action, are_accesses_wanted};
use crate::scheduler;
use crate::state::thread::Thread;
use crate::state::{control, level, log};
use core::sync::atomic::{AtomicU32, Ordering};
use relive_dbi::ThreadBlock;
use relive_order::Kind;
use relive_sys::linux::constants::SIGSYS;
use relive_sys::linux::syscall;
use relive_trace::control::{cause, turn as state};
use relive_trace::record::Record;

#[cold]
pub(super) fn past_the_end(thread: &Thread, kind: Kind, pc: usize) -> ! {
    let r = &thread.replay;
    // A thread may still run destructors after its start routine, and the process's exit may have cut those off.
    if r.finished_in_recording.get() && !thread.finished.get() {
        divergence::diverge_plain(cause::MORE_EVENTS, thread.index.get(), Some(kind), r.events.get(), pc);
    }
    r.slot().kind.store(kind as u32, Ordering::Relaxed);
    r.slot().pc.store(pc as u64, Ordering::Relaxed);
    park(r)
}

/// Whether the thread did more in the recording than it has done so far. A replay may leave out clock reads and timed
/// waits.
///
/// An operation that crashes may have stored its event first, while a replay completes the event last. `in_operation`
/// allows for that one event.
pub(crate) fn has_records_left(thread: &Thread, in_operation: bool) -> bool {
    let r = &thread.replay;
    let is_call = |it: Record| {
        matches!(it, Record::Call { .. }) && !syscalls::is_clock_read(&it) && !syscalls::is_timed_wait(&it)
    };
    r.events.get() + u64::from(in_operation) < r.total.get() || r.values.all_at(r.events.get()).any(is_call)
}

/// Whether the calling thread did not finish in the recording, and has replayed all that it did there.
pub fn is_cut_off_here() -> bool {
    let thread = replaying_thread();
    !thread.replay.finished_in_recording.get() && !has_records_left(thread, false)
}

/// Parks the calling thread until the process ends.
pub fn park_caller() -> ! {
    park(&replaying_thread().replay)
}

/// Parks the thread until the process ends, because its recording ends here.
#[cold]
pub(crate) fn park(r: &Replay) -> ! {
    if scheduler::holds::is_attempt() {
        expect_no_ending(replaying_thread());
    }
    // Flush the detector first, because the process may be killed as soon as all threads are parked.
    Action::Waits.report();
    crate::upcalls::last_run_ends();
    crate::state::thread::current_if_known().into_iter().for_each(scheduler::give_up_run);
    r.slot().state.store(state::PARKED, Ordering::Release);
    control::notify_launcher();
    if are_accesses_wanted() && !control::has_gdb_server() {
        level::thread_block().into_iter().for_each(await_request_for_results);
    }
    scheduler::hold(r.slot())
}

/// At the syscall level, waits for the `SIGSYS` by which the launcher asks for the race detector's last results.
fn await_request_for_results(block: &ThreadBlock) {
    static NEVER: AtomicU32 = AtomicU32::new(0);
    while block.take_signal().is_none_or(|info| info.number as u32 != SIGSYS) {
        // The signal may arrive just before the wait.
        syscall::futex_wait(&NEVER, 0, Some(100));
        log::exit_if_orphaned();
    }
    Action::LeavesImage.report();
    syscall::exit_group(0);
}

/// Reports a divergence if the thread should have ended its process. A search cannot wait for the watchdog to find that.
fn expect_no_ending(thread: &Thread) {
    let recorded = control::plan().process(control::process());
    let index = thread.index.get();
    let has_exited = recorded.end == relive_trace::layout::end::EXITED && recorded.exit_thread == index;
    if has_exited || recorded.fatal_signal().is_some_and(|fatal| fatal.thread == index) {
        divergence::diverge_plain(cause::MORE_EVENTS, index, None, thread.replay.events(), 0);
    }
}

#[cold]
pub(super) fn past_the_end_of_calls(thread: &Thread, number: usize) -> ! {
    if thread.replay.finished_in_recording.get() && !thread.finished.get() {
        syscalls::diverge(number);
    }
    park(&thread.replay)
}

/// Reports a divergence: the object was not free at this thread's turn, so something unrecorded has taken it.
pub fn busy(kind: Kind, pc: usize, object: usize) -> ! {
    let state = replaying_thread();
    let thread = state.index.get();
    let event = state.replay.events();
    divergence::diverge(DivergenceInfo {
        cause: cause::BUSY,
        thread,
        did: Some(kind),
        event,
        expected: 0,
        found: 0,
        pc,
        object,
    })
}

/// Reports a divergence: an operation failed that succeeded in the recording, or the other way round.
pub fn failed(kind: Kind, pc: usize, expected: i64, found: i64) -> ! {
    let thread = replaying_thread();
    let (thread, event) = (thread.index.get(), thread.replay.events.get());
    let (expected, found) = (expected as u64, found as u64);
    divergence::diverge(DivergenceInfo {
        cause: cause::FAILED,
        thread,
        did: Some(kind),
        event,
        expected,
        found,
        pc,
        object: 0,
    })
}
