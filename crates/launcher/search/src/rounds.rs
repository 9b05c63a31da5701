//! Finds the racing read at which a thread has left the recorded path.
//!
//! A check hash says only that one of 256 events was of another kind, and a thread on a wrong path may pass for right
//! until then. But a thread that reads a variable again and again does one of a few things after each read. Such a
//! *round* is the list of the kinds of its events up to its next racing read. If the recorded hash results from the
//! attempt's events up to some read, followed by repetitions of another round, that read has seen a wrong value.

use super::failure::Failure;
use relive_checkpoints::attempts::Attempt;
use relive_order::hash::CHECK_INTERVAL;
use relive_order::{CheckHash, Kind};
use relive_trace::control::search::{LOGGED_KINDS, Logged, THREAD_LOGS};
use relive_trace::record::Record;
use relive_trace::recording::{Process, Recording};
use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;

/// The most rounds that are known. Each one makes a match by chance more likely.
const ROUNDS_MAX: usize = 16;

/// The last events of a thread in an attempt.
pub(super) struct History {
    thread: u32,
    /// The number of the first event in `kinds`.
    first: u64,
    kinds: Vec<Kind>,
}

impl History {
    pub(super) fn all(attempt: &Attempt, process: &Process) -> Vec<Self> {
        let of_thread = |&thread: &u32| {
            let events = attempt.shared.turns()[thread as usize].events.load(Relaxed);
            let first = events.saturating_sub(LOGGED_KINDS as u64);
            let log = &attempt.shared.control().search.kinds[thread as usize % THREAD_LOGS];
            let kind = |event| Kind::from_code(log[event as usize % LOGGED_KINDS].load(Relaxed));
            Some(Self { thread, first, kinds: (first..events).map(kind).collect::<Option<_>>()? })
        };
        process.threads.iter().filter_map(of_thread).collect()
    }

    fn events(&self) -> u64 {
        self.first + self.kinds.len() as u64
    }

    /// The thread's last racing reads, from the oldest to the newest.
    fn reads<'a>(&self, failure: &'a Failure) -> impl Iterator<Item = &'a Logged> {
        failure.recent.iter().rev().filter(|it| it.access.thread == self.thread && !it.is_write)
    }

    fn between(&self, start: u64, end: u64) -> Option<&[Kind]> {
        self.kinds.get(start.checked_sub(self.first)? as usize..end.checked_sub(self.first)? as usize)
    }
}

/// The check hashes of a process, and the rounds that its attempts have shown.
#[derive(Default)]
pub(super) struct Rounds {
    /// The hashes by thread and number of events. The last one of a thread is that of its end.
    hashes: BTreeMap<(u32, u64), CheckHash>,
    known: Vec<Vec<Kind>>,
    /// What threads have done from their last racing access to their end.
    endings: Vec<Vec<Kind>>,
}

/// The events between two hashes of a thread.
struct Window<'a> {
    start: u64,
    end: u64,
    at_start: CheckHash,
    at_end: CheckHash,
    /// What may come last in it, besides a part of a round.
    endings: &'a [Vec<Kind>],
}

impl Window<'_> {
    /// Whether repeating `round` leads to the recorded hash from `hash`, which is that of so many `events`.
    fn is_completed(&self, hash: CheckHash, events: u64, round: &[Kind]) -> bool {
        self.endings.iter().map(Vec::as_slice).chain([&[][..]]).any(|ending| {
            let Some(count) = self.end.checked_sub(events + ending.len() as u64) else { return false };
            let rest = round.iter().cycle().take(count as usize).chain(ending);
            rest.copied().fold(hash, CheckHash::then).has_kinds_of(self.at_end)
        })
    }
}

impl Rounds {
    pub(super) fn of(recording: &Recording, process: &Process) -> Self {
        let mut hashes = BTreeMap::new();
        for thread in process.threads.iter().filter_map(|&index| recording.thread(index)) {
            hashes.insert((thread.index, 0), CheckHash::default());
            hashes.insert((thread.index, thread.events), CheckHash(thread.hash));
            for entry in thread.entries() {
                if let Record::Hash(hash) = entry.record {
                    hashes.insert((thread.index, entry.event), CheckHash(hash));
                }
            }
        }
        Self { hashes, ..Self::default() }
    }

    /// Makes `failure` end at the wrong reads that the hashes show. The thread of the earliest counts as the one that differs.
    pub(super) fn locate(&mut self, failure: &mut Failure, histories: &[History]) {
        for history in histories {
            self.learn(failure, history);
        }
        let mut wrong = BTreeMap::new();
        for history in histories {
            wrong.extend(self.wrong_read(failure, history).map(|read| (read.clock, (read.access, history.events()))));
        }
        for &(access, events) in wrong.values() {
            failure.end_thread_at(access, events);
        }
        if let Some((first, _)) = wrong.values().next() {
            failure.thread = Some(first.thread);
            failure.is_at_check = false;
            failure.is_overtaken = false;
        }
    }

    fn total_events(&self, thread: u32) -> u64 {
        self.hashes.range((thread, 0)..=(thread, u64::MAX)).next_back().map_or(0, |(&(_, events), _)| events)
    }

    fn learn(&mut self, failure: &Failure, history: &History) {
        let reads: Vec<u64> = history.reads(failure).map(|read| read.access.events).collect();
        for &[start, end] in reads.array_windows() {
            remember(&mut self.known, history.between(start, end));
        }
        if history.events() == self.total_events(history.thread) {
            remember(&mut self.endings, reads.last().and_then(|&start| history.between(start, history.events())));
        }
    }

    /// The window in which the thread is, or whose check it has just failed.
    fn window(&self, failure: &Failure, history: &History) -> Option<Window<'_>> {
        let total = self.total_events(history.thread);
        let is_behind_it = history.events() == total || failure.is_at_check && failure.thread == Some(history.thread);
        let start = history.events().checked_sub(is_behind_it.into())? / CHECK_INTERVAL * CHECK_INTERVAL;
        let end = total.min(start + CHECK_INTERVAL);
        Some(Window {
            start,
            end,
            at_start: *self.hashes.get(&(history.thread, start))?,
            at_end: *self.hashes.get(&(history.thread, end))?,
            endings: if end == total { &self.endings } else { &[] },
        })
    }

    /// Whether the rest of the window can consist of repetitions of `first`, and then of another round.
    fn has_two_parts(&self, window: &Window<'_>, mut hash: CheckHash, events: u64, first: &[Kind]) -> bool {
        (events..window.end).step_by(first.len()).skip(1).any(|later| {
            hash = then_all(hash, first);
            self.known.iter().any(|second| window.is_completed(hash, later, second))
        })
    }

    fn wrong_read(&self, failure: &Failure, history: &History) -> Option<Logged> {
        let window = self.window(failure, history)?;
        if then_all(window.at_start, history.between(window.start, history.events())?).has_kinds_of(window.at_end) {
            return None;
        }
        let mut last_round: &[Kind] = &[];
        for read in history.reads(failure) {
            let events = read.access.events;
            let Some(made) = history.between(events, history.events()) else { continue };
            let differs = |round: &[Kind]| round.iter().zip(made).any(|(other, kind)| other != kind);
            let round = self.known.iter().find(|round| made.starts_with(round)).map_or(&[][..], Vec::as_slice);
            let before = std::mem::replace(&mut last_round, round);
            let Some(earlier) = history.between(window.start, events) else { continue };
            let hash = then_all(window.at_start, earlier);
            if self.known.iter().any(|other| differs(other) && window.is_completed(hash, events, other)) {
                return Some(*read);
            }
            // The thread has begun with these rounds here, and perhaps too early.
            let mut others = self.known.iter().filter(|other| round != before && differs(other));
            if others.any(|first| self.has_two_parts(&window, hash, events, first)) {
                return Some(*read);
            }
        }
        None
    }
}

fn remember(known: &mut Vec<Vec<Kind>>, kinds: Option<&[Kind]>) {
    if let Some(kinds) = kinds.filter(|kinds| !kinds.is_empty())
        && known.len() < ROUNDS_MAX
        && !known.iter().any(|other| other == kinds)
    {
        known.push(kinds.to_vec());
    }
}

fn then_all(hash: CheckHash, kinds: &[Kind]) -> CheckHash {
    kinds.iter().copied().fold(hash, CheckHash::then)
}

#[cfg(test)]
mod tests {
    use super::{CHECK_INTERVAL, CheckHash, Failure, History, Kind, Logged, Rounds};
    use relive_trace::control::search::Access;

    const SHORT: [Kind; 2] = [Kind::Lock, Kind::Unlock];
    const LONG: [Kind; 3] = [Kind::Atomic, Kind::Lock, Kind::Unlock];

    /// Thread 1 up to its first check. It makes `short` short rounds, and then long ones.
    fn attempt(short: usize) -> (Failure, History) {
        let mut failure = Failure { thread: Some(1), is_at_check: true, ..Failure::default() };
        let mut kinds = Vec::new();
        while (kinds.len() as u64) < CHECK_INTERVAL {
            let events = kinds.len() as u64;
            let access = Access { thread: 1, events, number: 0, ip: 0x1000 };
            kinds.extend_from_slice(if failure.recent.len() < short { &SHORT } else { &LONG });
            failure.recent.insert(0, Logged { access, clock: events, is_write: false, is_latest: false });
        }
        kinds.truncate(CHECK_INTERVAL as usize);
        failure.records.insert(1, CHECK_INTERVAL);
        (failure, History { thread: 1, first: 0, kinds })
    }

    #[test]
    fn a_check_hash_names_the_first_read_that_should_have_seen_a_new_value() {
        for recorded in [0, 1, 37, 120] {
            let hash = attempt(recorded).1.kinds.into_iter().fold(CheckHash::default(), CheckHash::then);
            let hashes = [((1, 0), CheckHash::default()), ((1, CHECK_INTERVAL), hash)].into();
            let mut rounds = Rounds { hashes, ..Rounds::default() };
            let mut place = |short| {
                let (mut failure, history) = attempt(short);
                rounds.locate(&mut failure, &[history]);
                (failure.place().records, failure.recent[0].access.events)
            };
            assert_eq!(place(128), (CHECK_INTERVAL, 254), "no long round is known yet");
            assert_eq!(place(125), (2 * recorded as u64, 2 * recorded as u64));
        }
    }
}
