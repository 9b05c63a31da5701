//! Waits for a turn and publishes progress, without wasting a core.
//!
//! `relive_sys::sync::progress` implements the protocol between sleepers and publishers. This module decides what a
//! thread waits for, in timestamp order and in the derived order.

pub(crate) mod catch_up;
mod driven;
mod oversubscribed;
pub(super) mod overtaking;

use crate::gate::operation::{Action, are_accesses_wanted};
use crate::scheduler;
use crate::state::{control, log, thread};
use core::cell::Cell;
use core::sync::atomic::{AtomicU64, Ordering};
use relive_sys::linux::{clock, procfs, syscall};
use relive_sys::sync::fence::StoreLoadFence;
use relive_sys::sync::progress::{Progress, SLEEP_MS};
use relive_trace::control::{TurnSlot, flag, turn as state};
use relive_trace::record::TIMED_WAITS;

pub(crate) use catch_up::{catch_up, publish_resume_time, publish_timed_waits, wait_for_timed_waits};
pub(super) use driven::is_held_up;
pub(crate) use oversubscribed::reset_after_fork;

/// Polls per round: about a microsecond, which is longer than a hand-over between two running cores.
const POLLS: u32 = 8;
/// Each poll takes cache lines from the awaited thread, which writes them at every event.
const PAUSES_PER_POLL: u32 = 8;
/// Rounds of [`POLLS`] before a thread sleeps, about a millisecond in all. The thread yields after each round, because
/// the awaited thread may be runnable on the same core. A shorter wait costs more than it saves: while a sleeper is
/// being woken (50 µs in a virtual machine), the other thread reaches its own next wait and falls asleep, and from then
/// on the replay goes from one wake-up to the next.
const ROUNDS: u32 = 1000;
/// The rounds of a thread whose last sleep took longer than [`LONG_SLEEP_NS`]. Its spin would keep a core from others.
const SHORT_ROUNDS: u32 = 30;
/// After a longer sleep, the thread's next spin has only [`SHORT_ROUNDS`].
const LONG_SLEEP_NS: u64 = 300_000;
/// The first rounds, which every waiter spins. Under oversubscription ([`oversubscribed`]) they may be the only ones.
const FIRST_ROUNDS: u32 = 4;
/// The race detector makes user code, and so waits for it, several times longer. A waiter sleeps once the awaited
/// thread has run for this many rounds, twice the cost of a wake-up. Rounds in which that thread is itself waiting do
/// not count, so one wake-up does not cause the next.
const DETECTOR_ROUNDS: u32 = 64;
/// How often a sleeper rechecks an object's clock, whose update wakes no thread.
const OBJECT_POLL_MS: u32 = 2;
/// How often it looks whether the gdb server wants a checkpoint.
const CHECKPOINT_POLL_MS: u32 = 10;

#[inline(always)]
fn fence() -> StoreLoadFence {
    if control::has_asymmetric_fence() { StoreLoadFence::Asymmetric } else { StoreLoadFence::Symmetric }
}

fn progress<'a>(slot: &'a TurnSlot, reached: &'a AtomicU64) -> Progress<'a> {
    Progress { reached, wake_at: &slot.wake_at, sequence: &slot.sequence }
}

/// Publishes a thread's progress and wakes the threads that wait for it.
#[inline(always)]
pub fn publish(slot: &TurnSlot, next: u64, events: u64, derived: bool) {
    slot.events.store(events, Ordering::Release);
    slot.awaited.published_events.store(events, Ordering::Release);
    slot.awaited.next.store(next, Ordering::Release);
    // A thread that sleeps on the other word is at worst woken early, rechecks, and sleeps again.
    let (word, value) = if derived { (&slot.events, events) } else { (&slot.awaited.next, next) };
    progress(slot, word).announce(value, fence());
}

/// Wakes the threads that wait for the timestamp which `slot` has published.
#[inline(always)]
pub(super) fn wake_waiters(slot: &TurnSlot) {
    progress(slot, &slot.awaited.next).announce(slot.awaited.next.load(Ordering::Relaxed), fence());
}

/// Like [`publish`] when only the event count matters: under the derived order, before the last event.
///
/// `takes` marks an event that only acquires. Other threads wait for the event after it, so pollers are not shown the
/// new count until then.
#[inline(always)]
pub(crate) fn publish_events(slot: &TurnSlot, events: u64, takes: bool) {
    slot.events.store(events, Ordering::Release);
    if !takes {
        slot.awaited.published_events.store(events, Ordering::Release);
    }
    progress(slot, &slot.events).announce(events, fence());
}

/// A condition on an object's clock that ends a wait early.
///
/// Timestamps on one object increase strictly, and its clock is the timestamp of its last event. So if the clock is one
/// less than an event's timestamp, no other event can come between them.
#[derive(Clone, Copy, Debug)]
pub struct ObjectTurn<'a> {
    /// The object's clock, which no other object shares.
    pub clock: &'a AtomicU64,
    /// The timestamp of the waiting event.
    pub time: u64,
}

impl ObjectTurn<'_> {
    /// Whether the waiting event is the object's next one.
    #[inline]
    pub(crate) fn is_next(&self) -> bool {
        self.clock.load(Ordering::Acquire) == self.time.wrapping_sub(1)
    }
}

/// The conditions under which an event may run before all other threads have reached its timestamp.
#[derive(Clone, Copy, Debug)]
pub struct EarlyWake<'a> {
    /// The event may run when it is next on its object.
    pub object_turn: Option<ObjectTurn<'a>>,
    /// Whether the event waits for threads that have diverged and so will run no further event.
    pub skip_diverged: SkipDiverged<'a>,
}

/// When an event may run although a diverged thread has an earlier event left.
#[derive(Clone, Copy, Debug)]
pub enum SkipDiverged<'a> {
    /// The event always waits.
    Never,
    /// If the diverged thread's next timestamp is at least this one, or the object's clock shows that the event is
    /// next.
    Unless(u64, Option<ObjectTurn<'a>>),
    /// The event never waits for a diverged thread.
    Always,
}

const NEVER: EarlyWake<'static> = EarlyWake { object_turn: None, skip_diverged: SkipDiverged::Never };

impl EarlyWake<'_> {
    fn is_next(&self) -> bool {
        self.object_turn.is_some_and(|object_turn| object_turn.is_next())
    }

    /// Whether a sleeper would be woken as soon as it may proceed. An object's update wakes no thread. But if only one
    /// thread has an earlier event left, the awaited event on the object must be that thread's.
    fn wakes(&self) -> bool {
        self.object_turn
            .is_none_or(|object_turn| earlier(super::replaying_thread().index.get(), object_turn.time).nth(1).is_none())
    }

    fn passes(&self, slot: &TurnSlot) -> bool {
        match self.skip_diverged {
            SkipDiverged::Never => false,
            _ if slot.state.load(Ordering::Acquire) != state::DIVERGED => false,
            SkipDiverged::Unless(time, object_turn) => {
                slot.awaited.next.load(Ordering::Acquire) >= time
                    || object_turn.is_some_and(|object_turn| object_turn.is_next())
            }
            SkipDiverged::Always => true,
        }
    }
}

/// Marks the calling thread as diverged and wakes its waiters, some of which may now proceed.
pub(crate) fn mark_diverged(slot: &TurnSlot) {
    slot.state.store(state::DIVERGED, Ordering::SeqCst);
    progress(slot, &slot.awaited.next).wake();
}

/// Waits until no other thread has an event with a timestamp less than `time` left, and returns the smallest timestamp
/// that another thread may still run. Returns `None` if one of the `early` conditions ended the wait.
pub fn wait_for_time(own: &TurnSlot, index: u32, time: u64, early: EarlyWake<'_>) -> Option<u64> {
    // This reads one cache line, which the event needs anyway, and avoids reading those of all other threads.
    if early.is_next() {
        return None;
    }
    if scheduler::holds::is_on() && overtaking::wait(own, index, time, early) {
        return None;
    }
    if scheduler::is_driven() {
        driven::wait_in_process(own, index, time, early);
    }
    let control = control::control_block();
    let turns = control::turns();
    let mut passed = false;
    loop {
        let births = control.created_count.load(Ordering::Acquire);
        let born = control.created_below.load(Ordering::Acquire) as usize;
        let finished = advance_finished_mark(control, turns, born);
        let mut safe = u64::MAX;
        let mut waited = false;
        let all = || others(turns, index, finished, born);
        let next_of = |(_, slot): (u32, &TurnSlot)| slot.awaited.next.load(Ordering::Acquire);
        let latest = oversubscribed::latest_before(time, born.saturating_sub(finished), all(), next_of);
        for (other, slot) in latest.into_iter().chain(all()) {
            let mut next = slot.awaited.next.load(Ordering::Acquire);
            if next < time {
                if !wait_until(own, slot, other, (&slot.awaited.next, &slot.awaited.next), time, early) {
                    if early.is_next() || !early.passes(slot) {
                        return None;
                    }
                    passed = true;
                    continue;
                }
                waited = true;
                if latest.is_some() {
                    break;
                }
                next = slot.awaited.next.load(Ordering::Acquire);
            }
            safe = safe.min(next);
        }
        // A thread created during the scan may have been skipped, so rescan if there was one.
        if !waited && control.created_count.load(Ordering::Acquire) == births {
            // A skipped diverged thread may still block the next event, so no safe timestamp is returned then.
            return (!passed).then_some(safe);
        }
    }
}

/// Whether no thread but `index` has an event before `time` left.
pub fn has_come(index: u32, time: u64) -> bool {
    earlier(index, time).next().is_none()
}

/// Publishes that a thread has completed its OpenMP operations up to `position`.
#[inline]
pub fn publish_openmp(slot: &TurnSlot, position: u64) {
    slot.awaited.openmp_position.store(position, Ordering::Release);
    progress(slot, &slot.awaited.openmp_position).announce(position, fence());
}

/// Waits until thread `other` has completed its OpenMP operations up to `position`.
pub fn wait_for_openmp(own: &TurnSlot, other: u32, position: u64) {
    let Some(slot) = control::turns().get(other as usize) else { return };
    let word = &slot.awaited.openmp_position;
    if word.load(Ordering::Acquire) < position {
        scheduler::outside::run(|| wait_until(own, slot, other, (word, word), position, NEVER));
    }
}

/// A counter that changes whenever a thread of the session completes an event or consumes a system call record.
pub(crate) fn progress_of_all() -> u64 {
    let done = |slot: &TurnSlot| slot.events.load(Ordering::Acquire).wrapping_add(slot.calls.load(Ordering::Relaxed));
    control::turns().iter().fold(0u64, |sum, slot| sum.wrapping_add(done(slot)))
}

/// The other threads created so far that have an event with a timestamp less than `time` left.
pub(super) fn earlier(index: u32, time: u64) -> impl Iterator<Item = (u32, &'static TurnSlot)> {
    let control = control::control_block();
    let turns = control::turns();
    let born = control.created_below.load(Ordering::Acquire) as usize;
    let finished = advance_finished_mark(control, turns, born);
    others(turns, index, finished, born).filter(move |(_, slot)| slot.awaited.next.load(Ordering::Acquire) < time)
}

/// The other threads that may have an event left: thread 0, and those from index `finished` on.
fn others(turns: &[TurnSlot], index: u32, finished: usize, born: usize) -> impl Iterator<Item = (u32, &TurnSlot)> {
    let mut at = 0;
    core::iter::from_fn(move || {
        while at < born {
            let other = at;
            at = if at == 0 { finished } else { skip_finished(turns, at, born).max(at + 1) };
            if other != index as usize && !is_in_other_process(other as u32) {
                return Some((other as u32, &turns[other]));
            }
        }
        None
    })
}

/// Whether this is a single-process replay (`--process`) and `other` belongs to another process. No order with such a
/// thread matters, and it may not even exist.
fn is_in_other_process(other: u32) -> bool {
    control::has_flag(flag::SINGLE_PROCESS) && control::plan().thread(other).process != control::process()
}

/// Whether a thread has run its last event. Once true, this stays true.
fn is_finished(slot: &TurnSlot) -> bool {
    let next = || slot.awaited.next.load(Ordering::Acquire);
    // Test `next` first: most threads have events left, and `state` is on a cache line that they write at each event.
    // Reread `next` after `state`, because a thread created in between had `u64::MAX` there before its first timestamp.
    next() == u64::MAX && slot.state.load(Ordering::Acquire) != state::UNBORN && next() == u64::MAX
}

/// The first thread from `start` on that may have an event left. The end of a run of finished threads is cached in its
/// first slot. Otherwise one long-lived thread would make each of 100,000 others scan all of its predecessors.
fn skip_finished(turns: &[TurnSlot], start: usize, born: usize) -> usize {
    let mut at = start;
    while at < born && is_finished(&turns[at]) {
        at = (turns[at].finished_until.load(Ordering::Relaxed) as usize).max(at + 1);
    }
    if at > start + 1 {
        turns[start].finished_until.fetch_max(at as u32, Ordering::Relaxed);
    }
    at
}

/// Advances and returns the index below which all threads but thread 0 have finished, which keeps scans short.
fn advance_finished_mark(control: &relive_trace::control::Control, turns: &[TurnSlot], born: usize) -> usize {
    let start = (control.finished_below.load(Ordering::Acquire) as usize).max(1);
    let mut finished = start;
    while finished < born && is_finished(&turns[finished]) {
        finished += 1;
    }
    if finished > start {
        control.finished_below.fetch_max(finished as u32, Ordering::AcqRel);
    }
    finished
}

/// Performs one wait of the derived order: until thread `other` has reached a count of events or of timed waits.
#[inline]
pub(crate) fn wait_for_progress(own: &TurnSlot, other: u32, progress: u64) {
    if progress & TIMED_WAITS == 0 {
        return wait_for_events(own, other, progress);
    }
    let slot = &control::turns()[other as usize];
    let (left, wanted) = (&slot.awaited.timed_waits_done, progress & !TIMED_WAITS);
    if left.load(Ordering::Acquire) < wanted && !is_in_other_process(other) {
        wait_until(own, slot, other, (left, left), wanted, NEVER);
    }
}

/// Waits until thread `other` has completed `events` events.
#[inline]
pub(crate) fn wait_for_events(own: &TurnSlot, other: u32, events: u64) {
    let slot = &control::turns()[other as usize];
    if slot.awaited.published_events.load(Ordering::Acquire) < events && !is_in_other_process(other) {
        wait_until(own, slot, other, (&slot.awaited.published_events, &slot.events), events, NEVER);
    }
}

/// Waits until thread `other` has run all its `total` recorded events, under any policy.
pub(crate) fn wait_for_end(own: &TurnSlot, other: u32, total: u64) {
    let slot = &control::turns()[other as usize];
    if control::has_flag(flag::DERIVED) {
        wait_for_events(own, other, total);
    } else if slot.awaited.next.load(Ordering::Acquire) < u64::MAX || slot.events.load(Ordering::Acquire) < total {
        wait_until(own, slot, other, (&slot.awaited.published_events, &slot.events), total, NEVER);
    }
}

/// Spins for `rounds` rounds. Returns `Some(true)` once `word` has reached `wanted`, `Some(false)` if an `early`
/// condition holds, and otherwise `None`.
#[inline]
fn poll(
    rounds: u32,
    slot: &TurnSlot,
    (polled, word): (&AtomicU64, &AtomicU64),
    wanted: u64,
    early: EarlyWake<'_>,
) -> Option<bool> {
    for _ in 0..rounds {
        for _ in 0..POLLS {
            if polled.load(Ordering::Acquire) >= wanted {
                return Some(true);
            }
            if early.is_next() {
                return Some(false);
            }
            (0..PAUSES_PER_POLL).for_each(|_| core::hint::spin_loop());
        }
        if word.load(Ordering::Acquire) >= wanted {
            return Some(true);
        }
        syscall::sched_yield();
    }
    // Tested only now, because the state is on a cache line that the other thread writes at each event.
    early.passes(slot).then_some(false)
}

/// Like [`poll`], but gives up once the thread of `slot` has run for [`DETECTOR_ROUNDS`] and will wake a sleeper.
fn poll_until_it_runs(
    rounds: u32,
    slot: &TurnSlot,
    words: (&AtomicU64, &AtomicU64),
    wanted: u64,
    early: EarlyWake<'_>,
) -> Option<bool> {
    let runs = || slot.state.load(Ordering::Relaxed) != state::WAITING;
    for _ in 0..rounds / DETECTOR_ROUNDS {
        let ran = runs();
        let ended = poll(DETECTOR_ROUNDS, slot, words, wanted, early);
        if ended.is_some() || ran && runs() && early.wakes() {
            return ended;
        }
    }
    None
}

/// Waits for `word` to reach `wanted`. Returns `false` if an `early` condition ended the wait. `polled` never exceeds
/// `word`, and spinning on it costs its writer less.
#[inline(never)]
fn wait_until(
    own: &TurnSlot,
    slot: &TurnSlot,
    other: u32,
    (polled, word): (&AtomicU64, &AtomicU64),
    wanted: u64,
    early: EarlyWake<'_>,
) -> bool {
    if early.is_next() {
        return false;
    }
    if scheduler::is_driven() {
        return driven::wait_until(own, other, word, wanted, early);
    }
    // Let the detector end its segment now, so that threads which wait for this thread's next release need not wait for
    // that.
    Action::Pauses.report();
    let is_far = oversubscribed::is_far(slot);
    if let Some(ended) = poll(if is_far { 0 } else { FIRST_ROUNDS }, slot, (polled, word), wanted, early) {
        return ended;
    }
    Action::Waits.report();
    announce_wait(own, other, word, wanted);
    let reached = wait_long(slot, (polled, word), wanted, early);
    own.state.store(state::RUNNING, Ordering::Release);
    reached
}

/// Publishes that the calling thread waits for `word` of thread `other` to reach `wanted`.
fn announce_wait(own: &TurnSlot, other: u32, word: &AtomicU64, wanted: u64) {
    let is_time = core::ptr::eq(word, &raw const control::turns()[other as usize].awaited.next);
    own.waits_for.store(other, Ordering::Relaxed);
    own.wants.store(wanted, Ordering::Relaxed);
    own.wants_time.store(is_time.into(), Ordering::Relaxed);
    own.state.store(state::WAITING, Ordering::Release);
}

/// The rest of [`wait_until`] after the first rounds: spins longer, then sleeps.
fn wait_long(slot: &TurnSlot, (polled, word): (&AtomicU64, &AtomicU64), wanted: u64, early: EarlyWake<'_>) -> bool {
    let has_slept_long = thread::current_if_known().map(|thread| &thread.replay.has_slept_long);
    let most = if has_slept_long.is_some_and(Cell::get) { SHORT_ROUNDS } else { ROUNDS };
    let ended = oversubscribed::while_polling(|is_one_of_many| {
        let rounds = if is_one_of_many || oversubscribed::has_many_sleepers() { 0 } else { most - FIRST_ROUNDS };
        if are_accesses_wanted() {
            poll_until_it_runs(rounds, slot, (polled, word), wanted, early)
        } else {
            poll(rounds, slot, (polled, word), wanted, early)
        }
    });
    if let Some(ended) = ended {
        return ended;
    }
    let (mut spin_watch, mut slept) = (catch_up::SpinWatch::default(), false);
    let next_sleep = || {
        if core::mem::replace(&mut slept, true) {
            scheduler::allow_checkpoint();
            log::exit_if_orphaned();
        }
        spin_watch = spin_watch.poll(slot, || procfs::cpu_time_ns(slot.tid.load(Ordering::Relaxed)));
        let base_ms = match control::control_block().has_timed_waits.load(Ordering::Relaxed) {
            _ if early.object_turn.is_some() => OBJECT_POLL_MS,
            0 if control::has_gdb_server() => CHECKPOINT_POLL_MS,
            0 => SLEEP_MS,
            _ => catch_up::SPIN_POLL_MS,
        };
        (!early.is_next() && !early.passes(slot)).then(|| oversubscribed::sleep_ms(base_ms))
    };
    let start = clock::monotonic_ns();
    let reached = oversubscribed::while_sleeping(|| progress(slot, word).sleep_until(wanted, fence(), next_sleep));
    if let Some(has_slept_long) = has_slept_long {
        has_slept_long.set(clock::monotonic_ns() - start > LONG_SLEEP_NS);
    }
    reached
}

/// Notes that the thread joined a clock without an event, so its next clock jump need not match the object's clock.
pub fn joined() {
    super::replaying_thread().replay.joined.set(true);
}
