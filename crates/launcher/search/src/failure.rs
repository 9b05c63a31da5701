//! What an attempt has shown: how far each thread came, and which racing accesses it made last.

use relive_checkpoints::attempts::Attempt;
use relive_order::hash::CHECK_INTERVAL;
use relive_trace::control::search::{Access, Logged};
use relive_trace::control::{TurnSlot, cause, turn};
use relive_trace::layout::fatal::CrashState;
use relive_trace::recording::Process;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;

/// The stack pointer and the fault's address in a [`CrashState`]. A crash with other values only looks like the recorded one.
const DECISIVE: [usize; 2] = [4, 16];
/// The registers that calls preserve. The others may hold what the runtime has left there.
const PRESERVED: [(usize, &str); 6] = [(3, "rbx"), (5, "rbp"), (12, "r12"), (13, "r13"), (14, "r14"), (15, "r15")];
/// With this many dense writes, a checksum cannot tell which of them went wrong.
const DENSE_WRITES: u64 = 20_000;

/// An attempt that differs from the recording.
#[derive(Debug, Default)]
pub(super) struct Failure {
    /// The thread that differs, if that is known.
    pub(super) thread: Option<u32>,
    /// For each thread, the number of records that it has replayed. Its end counts as one.
    pub(super) records: BTreeMap<u32, u64>,
    /// Equal for attempts that have ordered their accesses alike.
    pub(super) checksum: u64,
    pub(super) is_dense: bool,
    /// A check hash differs, so the thread has gone wrong at any event since the one before.
    pub(super) is_at_check: bool,
    /// Another thread has used an object before the one that differs, and should have done so afterwards.
    pub(super) is_overtaken: bool,
    /// The last conflicts and the last accesses, each with the newest first.
    pub(super) conflicts: Vec<[Logged; 2]>,
    pub(super) recent: Vec<Logged>,
}

fn differs_in(attempt: &Attempt, process: &Process, index: usize) -> bool {
    process.crash_state != CrashState::default()
        && attempt.shared.control().search.crash[index].load(Relaxed) != process.crash_state[index]
}

/// Whether the attempt agrees with all that the trace can check.
pub(super) fn agrees(attempt: &Attempt, process: &Process) -> bool {
    attempt.is_complete && !DECISIVE.iter().any(|&index| differs_in(attempt, process, index))
}

/// The names of the registers in which the attempt's crash differs from the recorded one.
pub(super) fn other_registers(attempt: &Attempt, process: &Process) -> Vec<&'static str> {
    PRESERVED.iter().filter(|(index, _)| differs_in(attempt, process, *index)).map(|&(_, name)| name).collect()
}

impl Failure {
    pub(super) fn of(attempt: &Attempt, process: &Process) -> Self {
        let search = &attempt.shared.control().search;
        let records = |slot: &TurnSlot| {
            slot.events.load(Relaxed) + slot.calls.load(Relaxed) + u64::from(slot.state.load(Relaxed) == turn::ENDED)
        };
        let cause = attempt.shared.control().divergence.cause.load(Relaxed);
        let conflicts: Vec<_> = search.conflicts.all().map(Logged::of).collect();
        let mut recent: Vec<_> = search.recent.iter().flat_map(|log| log.all().rev()).map(Logged::of).collect();
        recent.sort_by_key(|logged| std::cmp::Reverse(logged.clock));
        Self {
            thread: attempt.thread,
            records: process.threads.iter().map(|&it| (it, records(&attempt.shared.turns()[it as usize]))).collect(),
            checksum: search.checksum.load(Relaxed),
            is_dense: search.dense_writes.load(Relaxed) > DENSE_WRITES,
            is_at_check: cause == cause::HASH,
            is_overtaken: cause == cause::BUSY,
            conflicts: conflicts.as_chunks().0.iter().rev().copied().collect(),
            recent,
        }
    }

    /// The number of records of `thread`, or of all threads.
    pub(super) fn records_of(&self, thread: Option<u32>) -> u64 {
        thread.and_then(|it| self.records.get(&it).copied()).unwrap_or_else(|| self.records.values().sum())
    }

    /// The same without the records that a check hash has shown to hold a mistake. A check that was passed counts as one.
    pub(super) fn verified_of(&self, thread: Option<u32>) -> u64 {
        let records = self.records_of(thread);
        let includes_diverged = thread.is_none() || thread == self.thread;
        if !(self.is_at_check && includes_diverged) {
            return records;
        }
        let passed = records.saturating_sub(CHECK_INTERVAL);
        passed + u64::from(passed > 0)
    }

    /// Forgets all that a thread has done since it made `access`, and counts that as its place.
    pub(super) fn end_thread_at(&mut self, access: Access, events: u64) {
        let is_later = |logged: &Logged| logged.access.thread == access.thread && logged.access > access;
        self.recent.retain(|logged| !is_later(logged));
        self.conflicts.retain(|pair| !pair.iter().any(is_later));
        self.records
            .entry(access.thread)
            .and_modify(|records| *records = records.saturating_sub(events - access.events));
    }

    pub(super) fn place(&self) -> Place {
        Place { thread: self.thread, records: self.records_of(self.thread) }
    }
}

/// The thread that differs, and after how many of its records. If that is unknown, the records of all threads count.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Place {
    pub(super) thread: Option<u32>,
    pub(super) records: u64,
}
