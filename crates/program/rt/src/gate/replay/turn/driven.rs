//! Waits for a turn in a process whose replay the serial scheduler drives.
//!
//! A thread that waits for a thread of its own process lets that one run. A thread that waits for another process keeps
//! the rest of its own process stopped, because how far they would get in that time differs from replay to replay.

use super::catch_up::SpinWatch;
use super::{EarlyWake, announce_wait, earlier, fence, progress};
use crate::scheduler;
use crate::state::{control, log};
use core::sync::atomic::{AtomicU64, Ordering};
use relive_trace::control::{TurnSlot, turn as state};

/// How long a thread sleeps before it checks again whether another process waits for its own.
const POLL_MS: u32 = 2;
/// What a run of another thread counts as, in place of its CPU time, towards the limit on a spin after a timed wait.
const RUN_NS: u64 = 250_000;

pub(super) fn is_local(thread: u32) -> bool {
    control::plan().thread(thread).process == control::process()
}

/// Lets the threads of this process run that have an event before `time` left. Returns true if one of them takes none in many
/// runs. It may spin on a flag that the caller sets later, because a race can lead from a high clock to a low one.
pub(in crate::gate::replay) fn is_held_up(own: &TurnSlot, index: u32, time: u64) -> bool {
    const RUNS_MAX: u64 = 256;
    /// The awaited thread, its progress, and the runs that it has had since that changed.
    static WATCHED: [AtomicU64; 3] = [const { AtomicU64::new(0) }; 3];
    let next = |slot: &TurnSlot| slot.awaited.next.load(Ordering::Acquire);
    let mut is_held_up = false;
    while let Some((other, slot)) =
        earlier(index, time).filter(|&(other, _)| is_local(other)).min_by_key(|&(_, slot)| next(slot))
    {
        let done = slot.events.load(Ordering::Acquire).wrapping_add(slot.calls.load(Ordering::Relaxed));
        let is_same = WATCHED[0].swap(other.into(), Ordering::Relaxed) == u64::from(other);
        if WATCHED[1].swap(done, Ordering::Relaxed) != done || !is_same {
            WATCHED[2].store(0, Ordering::Relaxed);
        }
        if slot.state.load(Ordering::Acquire) != state::RUNNING {
            break;
        }
        is_held_up = WATCHED[2].fetch_add(1, Ordering::Relaxed) >= RUNS_MAX;
        announce_wait(own, other, &slot.awaited.next, time);
        if is_held_up || !scheduler::yield_to(other) {
            break;
        }
        own.awaited.limited_polls.fetch_add(1, Ordering::Relaxed);
    }
    own.state.store(state::RUNNING, Ordering::Release);
    is_held_up
}

/// Waits until no other thread of this process has an event with a timestamp less than `time` left. This must come
/// before the waits for other processes, which may need those events.
pub(super) fn wait_in_process(own: &TurnSlot, index: u32, time: u64, early: EarlyWake<'_>) {
    let next = |slot: &TurnSlot| slot.awaited.next.load(Ordering::Acquire);
    while let Some((other, slot)) =
        earlier(index, time).filter(|&(other, _)| is_local(other)).min_by_key(|&(_, slot)| next(slot))
        && wait_until(own, other, &slot.awaited.next, time, early)
    {}
}

/// Waits for `word` of thread `other` to reach `wanted`. Returns `false` if an `early` condition ended the wait.
pub(super) fn wait_until(own: &TurnSlot, other: u32, word: &AtomicU64, wanted: u64, early: EarlyWake<'_>) -> bool {
    wait_unless(own, other, word, wanted, early, |_| false)
}

/// Like [`wait_until`], but the wait also ends if `other` `is_stalled`.
pub(super) fn wait_unless(
    own: &TurnSlot,
    other: u32,
    word: &AtomicU64,
    wanted: u64,
    early: EarlyWake<'_>,
    is_stalled: fn(u32) -> bool,
) -> bool {
    let turns = control::turns();
    let slot = &turns[other as usize];
    announce_wait(own, other, word, wanted);
    let (mut spin_watch, mut used_ns) = (SpinWatch::default(), 0);
    while word.load(Ordering::Acquire) < wanted && !early.is_next() && !early.passes(slot) && !is_stalled(other) {
        let needed = awaited_in_process(other).filter(|&thread| !core::ptr::eq(&raw const turns[thread as usize], own));
        // The chain may have changed while it was read, and may then belong to a later wait.
        let is_current = awaited_in_process(other) == needed && word.load(Ordering::Acquire) < wanted;
        if is_current && needed.is_some_and(scheduler::yield_to) {
            used_ns += RUN_NS;
            spin_watch = spin_watch.poll(slot, || used_ns);
        } else {
            if scheduler::holds::is_on() && is_local(other) {
                scheduler::holds::stalls::waits_alone();
            }
            let mut sleep = Some(POLL_MS);
            scheduler::holding(|| _ = progress(slot, word).sleep_until(wanted, fence(), || sleep.take()));
            scheduler::allow_checkpoint();
            log::exit_if_orphaned();
        }
    }
    own.state.store(state::RUNNING, Ordering::Release);
    word.load(Ordering::Acquire) >= wanted
}

/// The first thread of this process in the chain of waits that begins with `thread`.
fn awaited_in_process(thread: u32) -> Option<u32> {
    let turns = control::turns();
    let awaited = |&thread: &u32| {
        let slot = &turns[thread as usize];
        let waits = slot.state.load(Ordering::Acquire) == state::WAITING;
        let other = slot.waits_for.load(Ordering::Relaxed);
        let its = &turns[other as usize];
        let word = if slot.wants_time.load(Ordering::Relaxed) == 0 { &its.events } else { &its.awaited.next };
        // Whether a thread has noticed yet that its wait is over depends on timing.
        (waits && word.load(Ordering::Acquire) < slot.wants.load(Ordering::Relaxed)).then_some(other)
    };
    // After a divergence the chain may be a cycle.
    core::iter::successors(Some(thread), awaited).take(turns.len()).find(|&thread| is_local(thread))
}
