//! The part of the control block that orders racing accesses, and that tells a search which ones have happened.
//!
//! `docs/internals/search.md` describes the design.

use super::TurnSlot;
use crate::layout::fatal::STATE_WORDS;
use core::sync::atomic::{AtomicU8, AtomicU32, AtomicU64, Ordering::Relaxed};

/// The most racing instructions of a trace.
pub const SITES_MAX: usize = 1024;
/// The most holds of a trace.
pub const HOLDS_MAX: usize = 4096;
/// The number of [`Search::recent`] logs. Threads share one if their indices are equal modulo this.
pub const THREAD_LOGS: usize = 16;
/// How many kinds of events are logged for a thread: those of two check hashes.
pub const LOGGED_KINDS: usize = 512;
/// A process is stuck after this many [`Search::empty_runs`].
pub const EMPTY_RUNS_MAX: u64 = 6000;

/// Values of [`Search::mode`].
pub mod mode {
    /// Racing accesses are not ordered.
    pub const OFF: u32 = 0;
    /// The replay follows the holds.
    pub const FOLLOWS: u32 = 1;
    /// It also logs accesses, and ends at any difference from the recording.
    pub const TRIES: u32 = 2;
    /// It follows the holds, and the race detector reports every instruction that touches racing bytes.
    pub const DETECTS: u32 = 3;
}

/// What the launcher and the runtime exchange.
#[derive(Debug)]
#[repr(C)]
pub struct Search {
    /// One of [`mode`].
    pub mode: AtomicU32,
    /// Under [`mode::DETECTS`]: the index plus one of a thread that gets short slices, or 0.
    pub slow_thread: AtomicU32,
    /// 1 once the replay has made a write of which the trace has no checksum.
    pub has_unchecked_write: AtomicU32,
    /// The number of runs since a thread last executed code of the program.
    pub empty_runs: AtomicU64,
    /// A checksum of all conflicts. Two attempts with the same one have ordered their accesses alike.
    pub checksum: AtomicU64,
    /// The number of racing writes that came long after their thread's last event.
    pub dense_writes: AtomicU64,
    /// The [state](crate::layout::fatal::CrashState) of a thread that has crashed.
    pub crash: [AtomicU64; STATE_WORDS],
    /// The racing instructions in ascending order: the address, the process, and a number that stands for the accessed
    /// memory or else 0.
    pub sites: Rows<3, SITES_MAX>,
    /// The [`Hold`]s in ascending order.
    pub holds: Rows<8, HOLDS_MAX>,
    /// The last conflicts. Each takes two rows, with the earlier [`Logged`] access first.
    pub conflicts: Rows<6, 4096>,
    /// The last [`Logged`] accesses of each thread.
    pub recent: [Rows<6, 512>; THREAD_LOGS],
    /// The kinds of each thread's last events, by their numbers modulo [`LOGGED_KINDS`].
    pub kinds: [[AtomicU8; LOGGED_KINDS]; THREAD_LOGS],
}

/// The last `COUNT` rows of a list. One thread at a time may use it.
#[derive(Debug)]
#[repr(C)]
pub struct Rows<const WORDS: usize, const COUNT: usize> {
    total: AtomicU64,
    rows: [[AtomicU64; WORDS]; COUNT],
}

impl<const WORDS: usize, const COUNT: usize> Rows<WORDS, COUNT> {
    fn get(&self, number: u64) -> [u64; WORDS] {
        self.rows[number as usize % COUNT].each_ref().map(|word| word.load(Relaxed))
    }

    /// Appends a row.
    pub fn push(&self, row: [u64; WORDS]) {
        let total = self.total.load(Relaxed);
        self.rows[total as usize % COUNT].iter().zip(row).for_each(|(word, value)| word.store(value, Relaxed));
        self.total.store(total + 1, Relaxed);
    }

    /// Replaces all rows.
    pub fn set(&self, rows: impl IntoIterator<Item = [u64; WORDS]>) {
        self.total.store(0, Relaxed);
        rows.into_iter().for_each(|row| self.push(row));
    }

    /// The rows, from the oldest to the newest.
    pub fn all(&self) -> impl DoubleEndedIterator<Item = [u64; WORDS]> {
        let total = self.total.load(Relaxed);
        (total.saturating_sub(COUNT as u64)..total).map(|number| self.get(number))
    }

    /// In a sorted list, finds the row that begins with `key`, and its index.
    pub fn find(&self, key: &[u64]) -> Option<(usize, [u64; WORDS])> {
        let rows = self.rows.get(..self.total.load(Relaxed) as usize)?;
        let compare =
            |row: &[AtomicU64; WORDS]| row[..key.len()].iter().map(|it| it.load(Relaxed)).cmp(key.iter().copied());
        rows.binary_search_by(compare).ok().map(|index| (index, self.get(index as u64)))
    }
}

/// Names one execution of a racing instruction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Access {
    /// The index of the thread.
    pub thread: u32,
    /// The number of events that it had completed.
    pub events: u64,
    /// The number of its racing accesses since the last of those.
    pub number: u64,
    /// The address of the instruction.
    pub ip: u64,
}

/// How far a thread has come: its events, and since then a step for each arrival at a racing access and one for making it.
pub type Reached = (u64, u64);

const STEP_BITS: u32 = 32;
const STEP_MASK: u64 = (1 << STEP_BITS) - 1;

impl TurnSlot {
    /// How far the thread has come.
    pub fn reached(&self) -> Reached {
        let events = self.events.load(Relaxed);
        let word = self.access.load(Relaxed);
        (events, if word & !STEP_MASK == events << STEP_BITS { word & STEP_MASK } else { 0 })
    }
}

impl Access {
    /// How far the thread has come when it arrives at this access, or when that `is_made`.
    pub const fn step(&self, is_made: bool) -> Reached {
        (self.events, self.number.saturating_mul(2).saturating_add(1 + is_made as u64))
    }

    /// Stores [`Self::step`] in the thread's slot.
    pub fn publish(&self, slot: &TurnSlot, is_made: bool) {
        slot.access.store(self.events << STEP_BITS | self.step(is_made).1 & STEP_MASK, Relaxed);
    }

    /// Its fields, with which the row of its hold begins.
    pub const fn words(&self) -> [u64; 4] {
        [self.thread as u64, self.events, self.number, self.ip]
    }

    const fn of(words: &[u64]) -> Self {
        Self { thread: words[0] as u32, events: words[1], number: words[2], ip: words[3] }
    }
}

/// What a held access waits for. Every hold also ends when no other thread can go on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Until {
    /// Nothing else.
    Idle,
    /// Nothing else. The thread's later executions of the instruction wait too, until it reaches another such hold.
    IdleEachTime,
    /// The next access by another thread that conflicts with it.
    Conflict,
    /// This access.
    Made(Access),
}

/// Makes a thread wait before an access.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Hold {
    /// The access.
    pub access: Access,
    /// What it waits for.
    pub until: Until,
}

/// Holds are in the order of their rows, in which the runtime looks them up.
impl Ord for Hold {
    fn cmp(&self, other: &Self) -> core::cmp::Ordering {
        self.row().cmp(&other.row())
    }
}

impl PartialOrd for Hold {
    fn partial_cmp(&self, other: &Self) -> Option<core::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Hold {
    // A hold that awaits no access has one of these in place of that access's address.
    const IDLE: u64 = 0;
    const CONFLICT: u64 = 1;
    const IDLE_EACH_TIME: u64 = 2;

    /// Its row in the control block and in a stored solution.
    pub fn row(&self) -> [u64; 8] {
        let awaited = match self.until {
            Until::Idle => Access { ip: Self::IDLE, ..Access::default() },
            Until::Conflict => Access { ip: Self::CONFLICT, ..Access::default() },
            Until::IdleEachTime => Access { ip: Self::IDLE_EACH_TIME, ..Access::default() },
            Until::Made(awaited) => awaited,
        };
        let [thread, events, number, ip] = self.access.words();
        [thread, events, number, ip, awaited.thread.into(), awaited.events, awaited.number, awaited.ip]
    }

    /// The inverse of [`Self::row`].
    pub fn of(row: [u64; 8]) -> Self {
        let (access, awaited) = row.split_at(row.len() / 2);
        let awaited = Access::of(awaited);
        let until = match awaited.ip {
            Self::IDLE => Until::Idle,
            Self::CONFLICT => Until::Conflict,
            Self::IDLE_EACH_TIME => Until::IdleEachTime,
            _ => Until::Made(awaited),
        };
        Self { access: Access::of(access), until }
    }
}

/// An access that has happened.
#[derive(Clone, Copy, Debug)]
pub struct Logged {
    /// Its name.
    pub access: Access,
    /// The [clock](super::debugger::Moment) of the process when the thread arrived there.
    pub clock: u64,
    /// Whether it writes.
    pub is_write: bool,
    /// Whether it has waited as long as it could.
    pub is_latest: bool,
}

impl Logged {
    /// Its row in a log.
    pub const fn row(&self) -> [u64; 6] {
        let [thread, events, number, ip] = self.access.words();
        [thread, events, number, ip, self.clock, self.is_write as u64 | (self.is_latest as u64) << 1]
    }

    /// The inverse of [`Self::row`].
    pub const fn of(row: [u64; 6]) -> Self {
        Self { access: Access::of(&row), clock: row[4], is_write: row[5] & 1 != 0, is_latest: row[5] & 2 != 0 }
    }
}
