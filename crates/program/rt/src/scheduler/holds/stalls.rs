//! Finds out which threads cannot go on: those that are held, that spin on a racing variable, or that wait for either.
//!
//! Only the thread whose run it is comes here.

use super::{is_held, search};
use crate::state::control;
use crate::state::thread::Thread;
use core::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};
use relive_sys::linux::syscall;
use relive_trace::control::search::EMPTY_RUNS_MAX;
use relive_trace::control::turn;

/// A thread spins once it has made this many racing reads without a record of its own, or any thread's racing write.
const SPIN_READS: u64 = 1 << 14;
/// It lets the others run at each multiple of this.
const READS_PER_RUN: u64 = 1 << 8;
/// Threads share a place in [`STALLED`] if their indices are equal modulo this.
const THREADS: usize = 1024;

/// Changes whenever a thread does something that may let another one go on.
static PROGRESS: AtomicU64 = AtomicU64::new(1);
/// For each thread, [`PROGRESS`] when it last found that it cannot go on.
static STALLED: [AtomicU64; THREADS] = [const { AtomicU64::new(0) }; THREADS];
/// How often a held thread has had a run since the last progress.
static IDLE_ROUNDS: AtomicU64 = AtomicU64::new(0);
static WRITES: AtomicU64 = AtomicU64::new(0);
static LATEST_TIME: AtomicU64 = AtomicU64::new(0);

/// What a thread has done lately.
#[derive(Clone, Copy)]
pub(in crate::scheduler) struct Activity {
    /// Its numbers of records and of ticks at the last [`review`].
    records: u64,
    ticks: u64,
    /// The number of its racing reads since the sum of its records and [`WRITES`] became `reads_since`.
    reads: u64,
    reads_since: u64,
    /// It has made such a read since the last review.
    has_read: bool,
}

impl Activity {
    pub(in crate::scheduler) const NONE: Self =
        Self { records: 0, ticks: 0, reads: 0, reads_since: 0, has_read: false };
}

fn records(thread: &Thread) -> u64 {
    thread.replay.events() + control::turns()[thread.index.get() as usize].calls.load(Relaxed)
}

/// Counts a racing access at which the thread has arrived. Returns whether the thread should let the others run first.
pub(super) fn at_access(thread: &Thread, is_write: bool) -> bool {
    let mut activity = thread.serial.activity.get();
    let now = records(thread) + WRITES.load(Relaxed);
    if is_write || core::mem::replace(&mut activity.reads_since, now) != now {
        activity.reads = 0;
    }
    // A read after a sleep or a yield counts like a whole run of them.
    activity.reads += if activity.has_read || activity.reads == 0 { 1 } else { READS_PER_RUN };
    activity.has_read = true;
    thread.serial.activity.set(activity);
    activity.reads.is_multiple_of(READS_PER_RUN)
}

/// Called after a context switch that the program has not asked for.
pub(super) fn has_yielded(thread: &Thread) {
    thread.serial.activity.update(|activity| Activity { has_read: true, ..activity });
}

pub(super) fn makes_access(is_write: bool) {
    if is_write {
        WRITES.fetch_add(1, Relaxed);
    }
}

pub(super) fn note_progress() {
    PROGRESS.fetch_add(1, Relaxed);
    IDLE_ROUNDS.store(0, Relaxed);
}

pub(super) fn count_idle_round() -> u64 {
    IDLE_ROUNDS.fetch_add(1, Relaxed)
}

/// Notes what the calling thread has done since its last review.
pub(crate) fn review(thread: &Thread) {
    let Some(progress) = thread.serial.progress.get() else { return };
    let before = thread.serial.activity.get();
    let now = Activity { records: records(thread), ticks: progress.ticks(), has_read: false, ..before };
    thread.serial.activity.set(now);
    if (now.records, now.ticks) == (before.records, before.ticks) {
        return;
    }
    search().empty_runs.store(0, Relaxed);
    LATEST_TIME.fetch_max(thread.replay.clock(), Relaxed);
    if now.records == before.records && before.has_read && before.reads >= SPIN_READS {
        mark(thread.index.get());
    } else {
        note_progress();
    }
}

/// Called natively at the end of each run.
pub(in crate::scheduler) fn run_ends(thread: &Thread) {
    review(thread);
    if search().empty_runs.fetch_add(1, Relaxed) > EMPTY_RUNS_MAX {
        // The launcher recognises a stuck replay by its sleeping threads.
        syscall::futex_wait(&AtomicU32::new(0), 0, Some(1));
    }
}

/// Called before a short sleep of the only thread that can run, if it waits for another one. Only a signal can end that.
pub(crate) fn waits_alone() {
    search().empty_runs.fetch_add(EMPTY_RUNS_MAX / 5, Relaxed);
}

/// Notes that `thread` cannot go on until another one makes progress.
pub(crate) fn mark(thread: u32) {
    STALLED[thread as usize % THREADS].store(PROGRESS.load(Relaxed), Relaxed);
}

pub(crate) fn is_stalled(thread: u32) -> bool {
    STALLED[thread as usize % THREADS].load(Relaxed) == PROGRESS.load(Relaxed)
        || is_held(thread)
        || control::turns()[thread as usize].state.load(Relaxed) == turn::DIVERGED
}

/// The greatest timestamp of the events that this process has completed.
pub(crate) fn latest_time() -> u64 {
    LATEST_TIME.load(Relaxed)
}
