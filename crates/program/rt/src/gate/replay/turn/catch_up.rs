//! Catch-up after a timed wait.
//!
//! When a sleep or poll timed out in the recording, the trace stored how many events each other thread had completed.
//! In a replay the sleeper waits until they reach those counts, and their later events wait until it has left the timed
//! wait. No event depends on the catch-up, so it is best effort: it ends after 5 s without progress, or 100 ms if none
//! of the threads is running.

use super::{NEVER, advance_finished_mark, is_in_other_process, others, oversubscribed, progress, wait_until};
use crate::gate::replay::timed_waits;
use crate::scheduler;
use crate::state::control;
use core::sync::atomic::{AtomicU32, Ordering};
use relive_sys::linux::{procfs, syscall};
use relive_trace::control::timeout::Timeout;
use relive_trace::control::{TurnSlot, turn as state};

/// Publishes the next timestamp of a thread that has just returned from a timed wait, or 0 for any other thread.
pub(crate) fn publish_resume_time(slot: &TurnSlot, resume_time: u64) {
    if resume_time > 0 {
        control::control_block().has_timed_waits.store(1, Ordering::Relaxed);
    }
    slot.awaited.next_after_wait.store(resume_time, Ordering::Release);
}

/// Publishes how many timed waits a thread has completed (`left`), and the clock of its next one, for which later
/// events must wait. Wakes the waiters.
pub(crate) fn publish_timed_waits(slot: &TurnSlot, left: u64, clock: u64) {
    if clock != u64::MAX {
        control::control_block().has_timed_waits.store(1, Ordering::Release);
    }
    let has_left_more = slot.awaited.timed_waits_done.swap(left, Ordering::Release) != left;
    if slot.awaited.timed_wait_clock.swap(clock, Ordering::Release) != clock || has_left_more {
        // A sleeper may be waiting for either value.
        progress(slot, &slot.awaited.timed_wait_clock).wake();
    }
}

/// Waits until the other threads of the process have completed all timed waits with a clock less than `time`. Calls
/// `report` with each thread and its number of completed timed waits. Returns the smallest clock of a remaining one.
pub(crate) fn wait_for_timed_waits(own: &TurnSlot, index: u32, time: u64, mut report: impl FnMut(u32, u64)) -> u64 {
    /// With more threads than this, those that have run their last event are skipped.
    const FEW: usize = 1000;
    let (control, turns) = (control::control_block(), control::turns());
    let born = control.created_below.load(Ordering::Acquire) as usize;
    let process = own.pid.load(Ordering::Relaxed);
    let finished = advance_finished_mark(control, turns, born);
    // One of the two chained iterators is empty.
    let all = || {
        let (few, many) = if born <= FEW { (born, 0) } else { (0, born) };
        let threads = (0..).zip(&turns[..few]).chain(others(turns, index, finished, many));
        threads.filter(|&(other, slot)| other != index && slot.pid.load(Ordering::Relaxed) == process)
    };
    let next = |slot: &TurnSlot| {
        Some(slot.awaited.timed_wait_clock.load(Ordering::Acquire)).filter(|&clock| clock > 0).unwrap_or(u64::MAX)
    };
    let mut wait_for = |(other, slot): (u32, &TurnSlot)| {
        if next(slot) < time {
            wait_until(own, slot, other, (&slot.awaited.timed_wait_clock, &slot.awaited.timed_wait_clock), time, NEVER);
        }
        report(other, slot.awaited.timed_waits_done.load(Ordering::Acquire));
        next(slot)
    };
    // Later replays perform these waits in the order in which they are reported.
    while let Some(latest) =
        oversubscribed::latest_before(time, born.saturating_sub(finished), all(), |(_, slot)| next(slot))
    {
        wait_for(latest);
    }
    all().map(wait_for).min().unwrap_or(u64::MAX)
}

/// How often a sleeper wakes to check whether the awaited thread is spinning after a timed wait.
pub(super) const SPIN_POLL_MS: u32 = 10;

/// Watches a thread that has returned from a timed wait: its next timestamp, and its CPU time when first seen there.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SpinWatch {
    resume_time: u64,
    cpu_ns: u64,
}

impl SpinWatch {
    /// Polls a thread that has returned from a timed wait. If it has used 20 ms of CPU time without reaching its next
    /// event, it may be spinning on one of the threads that wait for it, so those threads are released.
    pub(super) fn poll(self, slot: &TurnSlot, cpu_ns: impl FnOnce() -> u64) -> Self {
        /// The CPU time after which the waiting threads are released. The expiry is counted.
        const SPIN_CPU_NS: u64 = 20_000_000;
        let resume_time = slot.awaited.next_after_wait.load(Ordering::Acquire);
        if resume_time == 0 {
            return Self::default();
        }
        let cpu_ns = cpu_ns();
        if self.resume_time != resume_time {
            return Self { resume_time, cpu_ns };
        }
        if cpu_ns.saturating_sub(self.cpu_ns) > SPIN_CPU_NS
            && slot.awaited.next_after_wait.swap(0, Ordering::AcqRel) == resume_time
        {
            control::expired(Timeout::Sleeper);
            slot.awaited.next.fetch_max(resume_time, Ordering::AcqRel);
            slot.awaited.timed_wait_clock.store(u64::MAX, Ordering::Release);
            slot.awaited.timed_waits_done.fetch_add(1, Ordering::AcqRel);
            progress(slot, &slot.awaited.next).wake();
        }
        self
    }
}

/// A summary of the threads that have not yet reached their recorded progress.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Laggards {
    are_some: bool,
    run: bool,
    /// The sum of their event counts.
    events: u64,
}

impl Laggards {
    fn of<'a>(slots: impl Iterator<Item = &'a TurnSlot>) -> Self {
        slots.fold(Self::default(), |before, slot| Self {
            are_some: true,
            run: before.run || slot.state.load(Ordering::Acquire) == state::RUNNING,
            events: before.events.wrapping_add(slot.events.load(Ordering::Acquire)),
        })
    }
}

/// Lets threads that have just reached their given event counts run on until they block, or for 0.2 ms of CPU time. On
/// a busy machine they may get no CPU for a while, so this waits about 50 ms at most.
fn wait_until_blocked<'a>(threads: impl Iterator<Item = (&'a TurnSlot, u64)>) {
    /// A thread that has used this much CPU time without blocking is silently no longer awaited.
    const SETTLE_CPU_NS: u64 = 200_000;
    const YIELDS: u32 = 100;
    /// After the yields and this time, the sleeper continues. The expiry is counted.
    const SETTLE_TIMEOUT_MS: u32 = 50;
    if scheduler::is_driven() {
        // Every thread that can run gets one slice.
        return syscall::sched_yield();
    }
    let time = |slot: &TurnSlot| procfs::cpu_time_ns(slot.tid.load(Ordering::Relaxed));
    let runs_at = |slot: &TurnSlot, events| {
        slot.state.load(Ordering::Acquire) == state::RUNNING && slot.events.load(Ordering::Acquire) == events
    };
    let mut left = [const { None }; timed_waits::OTHERS_MAX];
    for (entry, (slot, events)) in left.iter_mut().zip(threads.filter(|&(slot, events)| runs_at(slot, events))) {
        *entry = Some((slot, events, time(slot)));
    }
    for round in 0..YIELDS + SETTLE_TIMEOUT_MS {
        let mut runs = false;
        for entry in &mut left {
            let still = |&(slot, events, start): &(&TurnSlot, _, u64)| {
                runs_at(slot, events) && time(slot).saturating_sub(start) <= SETTLE_CPU_NS
            };
            *entry = entry.take().filter(still);
            runs |= entry.is_some();
        }
        if !runs {
            return;
        }
        if round < YIELDS {
            syscall::sched_yield();
        } else {
            syscall::futex_wait(&AtomicU32::new(0), 0, Some(1));
        }
    }
    control::expired(Timeout::Settling);
}

/// Waits until `laggards` reports no more threads, or until they stop making progress.
fn wait_for_laggards(own: &TurnSlot, laggards: impl Fn() -> Laggards) {
    const YIELDS: u32 = 200;
    /// How long the catch-up waits without progress: if a laggard is running, and if none is. Even a waiting thread
    /// gets some time, because it may have just been woken. Then the sleeper continues, and the expiry is counted.
    const STALL_TIMEOUTS_MS: [u32; 2] = [5000, 100];
    let never = AtomicU32::new(0);
    let (mut last, mut rounds, mut stalled_ms) = (laggards(), 0, 0);
    if !last.are_some {
        return;
    }
    own.state.store(state::TIMED_WAIT, Ordering::Release);
    while last.are_some && stalled_ms < STALL_TIMEOUTS_MS[usize::from(!last.run)] {
        if rounds < YIELDS {
            syscall::sched_yield();
        } else {
            syscall::futex_wait(&never, 0, Some(1));
            stalled_ms += 1;
        }
        rounds += 1;
        let now = laggards();
        if now.events != last.events {
            stalled_ms = 0;
        }
        last = now;
    }
    if last.are_some {
        control::expired(Timeout::CatchUp);
    }
    own.state.store(state::RUNNING, Ordering::Release);
}

/// Waits, best effort, until each (thread, event count) that `each` yields has been reached.
pub(crate) fn catch_up<I: Iterator<Item = (u32, u64)>>(own: &TurnSlot, each: impl Fn() -> I) {
    // The thread indices come from the trace and may be out of range.
    let slot = |other: u32| control::turns().get(other as usize).filter(|_| !is_in_other_process(other));
    let if_lagging = |(other, events)| slot(other).filter(|slot| slot.events.load(Ordering::Acquire) < events);
    wait_for_laggards(own, || Laggards::of(each().filter_map(if_lagging)));
    // In the recording they had most likely also made the stores that follow those events, so let them run until they
    // block.
    wait_until_blocked(each().filter_map(|(other, events)| Some((slot(other)?, events))));
}
