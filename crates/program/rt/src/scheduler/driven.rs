//! For `relive replay --one-at-a-time` and the gdb server, the scheduler drives the replay of a process recorded in parallel.
//!
//! Such a process has no schedule to follow, so it gets one in the way that a recording does, with fixed slices and
//! without a log. A thread runs until its slice ends, it waits on a futex, or its next event must wait for another thread
//! of the process. None of these depends on time, so every replay switches threads at the same positions.

use super::queue::{self, Queue, State};
use super::{natively, position, recording};
use crate::state::control;
use crate::state::thread::{self, Thread};
use core::sync::atomic::{AtomicBool, Ordering::Relaxed};
use relive_dbi::SyscallAction;
use relive_strategy::Decision;
use relive_sys::linux::constants::neg_errno::ETIMEDOUT;
use relive_trace::schedule::Entry;

static IS_DRIVEN: AtomicBool = AtomicBool::new(false);

/// Whether the scheduler drives the replay of this process.
#[inline]
pub(crate) fn is_driven() -> bool {
    IS_DRIVEN.load(Relaxed)
}

pub(super) fn set_driven(is_driven: bool) {
    IS_DRIVEN.store(is_driven, Relaxed);
}

/// Lets the thread with this index run next, or any other thread if that one cannot run. Returns `false` at
/// once if no other thread can.
pub(crate) fn yield_to(index: u32) -> bool {
    let mut has_yielded = false;
    let Some(thread) = thread::current_if_known().filter(|thread| thread.serial.progress.get().is_some()) else {
        return false;
    };
    natively(|| {
        prefer(thread, index);
        has_yielded = yield_to_rival(thread);
    });
    has_yielded
}

/// Moves the thread with this index to the front of the queue, if it can run.
pub(super) fn prefer(caller: &Thread, index: u32) {
    let queue = Queue::lock(caller.tid.get());
    let meant = queue.runnable().find(|(_, other)| other.thread.load(Relaxed) == index);
    meant.inspect(|(_, other)| other.arrival.store(0, Relaxed));
}

pub(super) fn yield_to_rival(thread: &Thread) -> bool {
    let has_rival = recording::has_rival(thread);
    if has_rival {
        recording::switch(thread, Decision::Yield, Entry::Wait(position(thread)));
    }
    has_rival
}

/// Runs `sleep`, which must have a timeout. If the process is driven, none of its other threads runs meanwhile.
pub(crate) fn holding(sleep: impl FnOnce()) {
    if is_driven() { natively(sleep) } else { sleep() }
}

/// Handles a sleep in one of the runtime's polling loops. If a timeout decided when the thread can run again, replays
/// would differ.
pub(super) fn poll(thread: &Thread) -> SyscallAction {
    if yield_to_rival(thread) { SyscallAction::Return(ETIMEDOUT as i64) } else { SyscallAction::Execute }
}

/// Adds the end of the thread's run to the session's checksum of positions, unless the thread has only polled.
pub(super) fn note_run(thread: &Thread) {
    const MULTIPLIER: u64 = 0x9E37_79B9_7F4A_7C15;
    let (events, ticks) = (thread.replay.events(), thread.serial.progress().ticks());
    if thread.serial.noted.replace((events, ticks)) == (events, ticks) {
        return;
    }
    let number = queue::domain().ticket.fetch_add(1, Relaxed);
    let parts = [number, thread.index.get().into(), events, ticks];
    let hash = parts.into_iter().fold(0u64, |hash, part| (hash ^ part).wrapping_mul(MULTIPLIER).rotate_left(29));
    let scheduler = &control::control_block().scheduler;
    scheduler.switches.fetch_add(1, Relaxed);
    // A sum does not depend on the order in which processes add to it.
    scheduler.checksum.fetch_add(hash, Relaxed);
}

/// Takes a thread that will never continue out of the queue.
pub(super) fn leave(thread: &Thread) {
    if thread.serial.progress.get().is_some() {
        natively(|| leave_natively(thread));
    }
}

/// Like `leave`, for a thread that runs natively. Does nothing unless the process is driven.
pub fn leave_natively(thread: &Thread) {
    if let Some(progress) = thread.serial.progress.get()
        && is_driven()
    {
        let index = thread.serial.recording.member.get();
        if queue::has_run(index) {
            recording::end_run(thread, State::Free, |_| {});
        } else {
            Queue::lock(thread.tid.get()).remove(index);
        }
        progress.owner.store(0, Relaxed);
        thread.serial.progress.set(None);
    }
}
