//! Lets the other threads catch up before a process dies of a signal that one of its threads raised.
//!
//! In the recording, the other threads had made some progress by then. A replay skips sleeps and enforces only the
//! recorded order, so they may hardly have started when the signal arrives. Their recorded work could race too. The
//! dying thread therefore waits until each has completed its recorded events and is idle, or until none makes progress,
//! as when they wait for the dying thread. The wait is bounded.
//!
//! An exit by system call does not need this, because the replay itself waits for all threads first.

use core::sync::atomic::{AtomicU32, Ordering};
use relive_rt::state::control;
use relive_sys::linux::{procfs, syscall};
use relive_trace::control::timeout::Timeout;
use relive_trace::control::turn;

/// The interval at which the other threads are polled. At either limit below the process dies, and their remaining work
/// is not analysed. The analysis is incomplete if they have events left.
const POLL_INTERVAL_MS: u32 = 2;
/// Stop waiting after this many consecutive polls in which no thread completed an event, ended or ran. That is long
/// enough for a busy machine to wake one of them.
const IDLE_POLLS_MAX: u32 = 50;
/// Stop waiting after this many consecutive polls without an event, even if some thread is running.
const BUSY_POLLS_MAX: u32 = 1000;

/// Waits until the other threads of the process have completed their recorded events or have stopped making progress.
pub(super) fn wait_for_other_threads(me: u32) {
    static NEVER: AtomicU32 = AtomicU32::new(0);
    let (mut before, mut still, mut at_rest) = ((0, 0), 0, 0);
    loop {
        let (mut events, mut left, mut is_busy) = (0u64, 0, false);
        let mut has_events_left = false;
        for (index, slot) in (0..control::control_block().thread_count).zip(control::turns()) {
            let recorded = control::plan().thread(index);
            if recorded.process != control::process() || index == me {
                continue;
            }
            let done = slot.events.load(Ordering::Acquire);
            events = events.wrapping_add(done);
            has_events_left |= done < recorded.events;
            let tid = slot.tid.load(Ordering::Acquire);
            let rests =
                slot.state.load(Ordering::Acquire) == turn::PARKED || tid != 0 && procfs::is_gone(control::pid(), tid);
            if done < recorded.events || !rests {
                left += 1;
                // A thread whose replay was abandoned may sleep forever after its last event.
                let runs = tid != 0 && slot.state.load(Ordering::Acquire) == turn::RUNNING;
                is_busy |= runs && !procfs::is_asleep(tid);
            }
        }
        let is_still = (events, left) == before;
        still = if is_still { still + 1 } else { 0 };
        at_rest = if is_still && !is_busy { at_rest + 1 } else { 0 };
        if left == 0 || at_rest >= IDLE_POLLS_MAX || still >= BUSY_POLLS_MAX {
            // A thread that merely runs on after its last event is read when the process ends.
            if has_events_left {
                control::expired(Timeout::EventsBeforeSignal);
            }
            return;
        }
        before = (events, left);
        syscall::futex_wait(&NEVER, 0, Some(POLL_INTERVAL_MS));
    }
}
