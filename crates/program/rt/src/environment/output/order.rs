//! Orders the writes of all threads and processes to the session's output.
//!
//! No event orders two processes that write to one terminal. So each write gets an output sequence number, from a word
//! in the control block that also identifies the last writer. The number is recorded, after the write's record, only
//! when the writer changes: a process that is the only writer has one such record. A trace that can be cut has them all.
//!
//! Replay echoes a write once all writes with smaller numbers have been echoed. This cannot deadlock: a new writer
//! joins the previous writer's clock, so anything that the previous writer still waits for precedes the new writer's
//! next event. A number may be missing, if a thread was killed between a write and its record, or its recording was cut
//! short. Replay skips the number when no thread is left that could supply it.

use crate::gate::replay::{self, syscalls as replayed};
use crate::state::thread::Thread;
use crate::state::{control, replay_options};
use crate::stream::writer;
use core::sync::atomic::Ordering;
use relive_sys::linux::constants::neg_errno;
use relive_sys::linux::syscall;
use relive_trace::control::timeout::Timeout;
use relive_trace::control::{Control, OUTPUT_COUNT_BITS, TurnSlot, turn};
use relive_trace::record::OUTPUT_SEQUENCE;

/// Assigns a sequence number to the write that the calling thread has just recorded.
#[inline(never)]
pub(super) fn wrote(thread: &Thread) {
    if !writer::is_recorded(thread) {
        return;
    }
    let control = control::control_block();
    let own = u64::from(thread.index.get()) + 1;
    let mut seen = control.last_output.load(Ordering::Acquire);
    loop {
        let follows = seen >> OUTPUT_COUNT_BITS != own || control::logs_marks();
        if follows {
            // The previous writer published its clock before it updated the word.
            thread.join_clock(control.output_clock.load(Ordering::Acquire));
        }
        let clock = thread.clock_base();
        if control.output_clock.load(Ordering::Relaxed) < clock {
            control.output_clock.fetch_max(clock, Ordering::AcqRel);
        }
        let number = seen & ((1 << OUTPUT_COUNT_BITS) - 1);
        let next = own << OUTPUT_COUNT_BITS | (number + 1);
        match control.last_output.compare_exchange(seen, next, Ordering::AcqRel, Ordering::Acquire) {
            Ok(_) if follows => {
                // SAFETY: the record has no data.
                return unsafe {
                    writer::append_syscall(thread, usize::from(OUTPUT_SEQUENCE), number as isize, &|_| {});
                };
            }
            Ok(_) => return,
            Err(now) => seen = now,
        }
    }
}

/// The sequence number that the thread's next write will record, if the last write was another thread's.
pub(super) fn next_number(thread: &Thread) -> Option<u64> {
    let last = control::control_block().last_output.load(Ordering::Acquire);
    (last >> OUTPUT_COUNT_BITS != u64::from(thread.index.get()) + 1 || control::logs_marks())
        .then_some(last & ((1 << OUTPUT_COUNT_BITS) - 1))
}

/// Waits until all writes before the calling thread's current one have been echoed. Returns its sequence number.
pub(super) fn enter() -> u64 {
    if replayed::is_next(usize::from(OUTPUT_SEQUENCE)) {
        let number = replayed::take(usize::from(OUTPUT_SEQUENCE)).result as u64;
        replay::joined();
        replay::set_next_output_number(number);
        if !replay_options::has_one_process() {
            wait_for(control::control_block(), number);
        }
    }
    replay::next_output_number()
}

/// Marks the write with this sequence number as echoed, and wakes the waiters.
pub(super) fn leave(number: u64) {
    let control = control::control_block();
    replay::set_next_output_number(number + 1);
    control.echoed.fetch_max(number + 1, Ordering::SeqCst);
    if control.echo_waiters.load(Ordering::SeqCst) != 0 {
        control.echo_futex.fetch_add(1, Ordering::AcqRel);
        syscall::futex_wake(&control.echo_futex, i32::MAX as u32);
    }
}

#[inline(never)]
fn wait_for(control: &Control, number: u64) {
    /// The missing number is skipped after this many consecutive polls without progress. The expiry is counted.
    const STALLED_POLLS_MAX: u32 = 10;
    /// The time between two polls.
    const POLL_MS: u32 = 5;
    if control.echoed.load(Ordering::SeqCst) >= number {
        return;
    }
    replay::set_blocked(true, 0);
    control.echo_waiters.fetch_add(1, Ordering::SeqCst);
    let (mut before, mut stalled_polls) = (progress(control), 0);
    loop {
        let bell = control.echo_futex.load(Ordering::Acquire);
        if control.echoed.load(Ordering::SeqCst) >= number {
            break;
        }
        if stalled_polls == STALLED_POLLS_MAX {
            control::expired(Timeout::EarlierOutput);
            break;
        }
        let slept = syscall::futex_wait(&control.echo_futex, bell, Some(POLL_MS));
        if slept == neg_errno::ETIMEDOUT {
            let now = progress(control);
            stalled_polls =
                if now == before && !control::turns().iter().any(may_still_write) { stalled_polls + 1 } else { 0 };
            before = now;
        }
    }
    control.echo_waiters.fetch_sub(1, Ordering::SeqCst);
    replay::set_blocked(false, 0);
}

fn progress(control: &Control) -> u64 {
    replay::turn::progress_of_all().wrapping_add(control.echoed.load(Ordering::SeqCst))
}

/// Whether a thread may still write something without being woken by another thread.
fn may_still_write(slot: &TurnSlot) -> bool {
    let goes_on = matches!(slot.state.load(Ordering::Acquire), turn::RUNNING | turn::TIMED_WAIT);
    if !goes_on || slot.is_done.load(Ordering::Acquire) != 0 {
        return false;
    }
    let (pid, tid) = (slot.pid.load(Ordering::Acquire), slot.tid.load(Ordering::Acquire));
    tid == 0 || syscall::thread_exists(pid, tid)
}
