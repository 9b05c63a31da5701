//! The raw race report: what a replayed process found, as threads, events and addresses without names.
//!
//! It is the interface between detection and reporting. The replayed process knows nothing of files or debug
//! information, and the reader knows nothing of how races are found. [`crate::wire`] defines the encoding.

use relive_debuginfo::stacks::{RawModule, RawStack};
use relive_sources::Lacking;
use std::collections::BTreeMap;

/// The thread number for an unknown thread, and for the first thread's creator.
pub const NO_THREAD: u32 = u32::MAX;

/// Everything that one replay found.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RawReport {
    /// The files that were mapped, in any order.
    pub modules: Vec<RawModule>,
    /// The threads that the races refer to.
    pub threads: Vec<RawThread>,
    /// The races, in the order in which their second accesses happened.
    pub races: Vec<RawRace>,
    /// The instructions that have created edges through synchronisation variables. For a search, also all that have touched
    /// racing bytes.
    pub synchronising: Vec<u64>,
    /// For each cache line, the bytes to which an access was no race because it had no effect.
    pub harmless: BTreeMap<u64, u64>,
    /// The reports of processes that have different modules at the same addresses. They hold only modules, threads,
    /// races and instructions.
    pub images: Vec<RawReport>,
    /// What could not be observed.
    pub unobserved: Vec<RawUnobserved>,
    /// Where the replay diverged, if it did.
    pub diverged: Option<RawDivergence>,
    /// Whether the process finished writing its results. Otherwise this is what it had written when it died.
    pub complete: bool,
    /// Racing bytes for which no pair of accesses was identified.
    pub unplaced: RawUnplaced,
    /// How much the recording covers, if it ended early for a reason other than a user's limit.
    pub broken_off: Option<BrokenOff>,
}

/// A recording that ended before its program, other than by `--duration` or `--max-size`: why, and how much of the run
/// was searched.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, schemars::JsonSchema)]
pub struct BrokenOff {
    /// The reason, as a clause.
    pub why: String,
    /// Number of synchronisation events recorded.
    pub events: u64,
    /// Number of threads recorded.
    pub threads: u64,
    /// Number of process images recorded.
    pub processes: u64,
}

/// Bytes that race in the first replay, and whose accesses the second one did not reach because it left the recording.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, schemars::JsonSchema)]
#[schemars(rename = "Unplaced")]
pub struct RawUnplaced {
    /// Number of such bytes; 0 if the second replay came to the end.
    pub bytes: u64,
    /// Whether the race is certain: the program has no atomics that could order the bytes unseen by the first replay.
    pub certain: bool,
}

/// A thread.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RawThread {
    /// Its index in the recording.
    pub number: u32,
    /// Its name in the thread tree: `0`, `0.1`, …
    pub name: String,
    /// The name that the program gave it; empty if none.
    pub label: String,
    /// The creating thread, or [`NO_THREAD`].
    pub creator: u32,
    /// The stack at its creation; empty if unknown.
    pub created: RawStack,
    /// Start and end (exclusive) of its stack; both 0 if unknown.
    pub stack: [u64; 2],
    /// Its thread pointer, at which the static TLS ends; 0 if unknown.
    pub thread_pointer: u64,
}

/// The kind of a race.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, schemars::JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum RaceKind {
    /// Two unordered accesses, at least one of which is a write.
    #[default]
    #[serde(rename = "data-race")]
    Data,
    /// A heap block was freed, unordered with another thread's access to it.
    #[serde(rename = "race-with-free")]
    Free,
    /// A heap block was accessed after it had been freed.
    UseAfterFree,
    /// A mutex was unlocked by another thread than its holder.
    ForeignUnlock,
    /// A mutex was destroyed while it was locked.
    DestroyedLocked,
    /// The buffer of an MPI operation was accessed before the operation was complete.
    PendingBuffer,
}

impl RaceKind {
    /// All kinds, in the order of their numbers in the wire format and of SARIF's rules.
    pub const ALL: [Self; 6] =
        [Self::Data, Self::Free, Self::UseAfterFree, Self::ForeignUnlock, Self::DestroyedLocked, Self::PendingBuffer];

    /// True if the finding is a misused mutex, whose first access is the lock.
    pub(crate) const fn is_misuse(self) -> bool {
        matches!(self, Self::ForeignUnlock | Self::DestroyedLocked)
    }
}

/// How certain a race is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, schemars::JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Certainty {
    /// No other race precedes it, so it really occurs in the recorded execution.
    #[default]
    Certain,
    /// Another race precedes it, and may have caused it.
    AfterFirst,
    /// The accesses may be intended as atomics. Such races are reported separately.
    PossibleAtomic,
}

/// A race.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RawRace {
    /// The first racing byte.
    pub address: u64,
    /// The racing bytes: bit `i` stands for the byte at `address + i`.
    pub bytes: u64,
    /// Further bytes on which the same two instructions race: a byte mask for each cache line (address / 64).
    pub more: BTreeMap<u64, u64>,
    /// The kind of race.
    pub kind: RaceKind,
    /// How certain the race is.
    pub certainty: Certainty,
    /// How often accesses of the same two instructions raced.
    pub count: u64,
    /// Both accesses, in the order of the replay.
    pub accesses: [RawAccess; 2],
    /// The heap block in which the bytes lie.
    pub block: Option<RawBlock>,
    /// For a pending buffer: the call that has completed its operation later, if one has.
    pub completion: Option<RawOrigin>,
    /// For a possible race: what would show whether atomic operations order it. The launcher adds this.
    pub lacking: Option<Lacking>,
    /// Whether the replay has seen a locked instruction or a futex call use the bytes. The launcher adds this.
    pub is_on_variable: bool,
}

impl RawRace {
    /// All known racing bytes, as a byte mask for each cache line.
    pub fn racing_lines(&self) -> BTreeMap<u64, u64> {
        let mut lines = self.more.clone();
        // A replayed process reports bytes within one line, but other input may span two.
        for byte in (0..u64::BITS).filter(|byte| self.bytes >> byte & 1 != 0) {
            let address = self.address.wrapping_add(byte.into());
            *lines.entry(address / 64).or_default() |= 1 << (address % 64);
        }
        lines
    }
}

/// The kind of an access.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, schemars::JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum AccessKind {
    /// A plain load.
    #[default]
    Read,
    /// A plain store, or a load and a store in one instruction.
    Write,
    /// A load that is known to be atomic.
    AtomicRead,
    /// A locked instruction, or a store that is known to be atomic.
    AtomicWrite,
    /// The heap block was freed.
    Free,
    /// An operation on a synchronisation object, such as a lock or a signal.
    Synchronise,
    /// The lock of a mutex that is then misused.
    Lock,
    /// The unlock of a mutex that another thread holds.
    Unlock,
    /// The destruction of a locked mutex.
    Destroy,
    /// The start of an MPI operation that reads its buffer.
    Send,
    /// The start of an MPI operation that writes its buffer.
    Receive,
}

/// The context in which a thread made an access.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Setting {
    /// Ordinary code.
    #[default]
    Ordinary,
    /// A constructor, before `main`.
    Constructor,
    /// A destructor or handler at the process's exit.
    Exit,
    /// The handler of a signal, by its number.
    Signal(u32),
}

/// One of the two accesses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RawAccess {
    /// The thread's number.
    pub thread: u32,
    /// Number of recorded events that the thread had completed.
    pub event: u64,
    /// How often the thread had reached this instruction since its last event, including this time.
    pub count_since_event: u64,
    /// The kind of access.
    pub kind: AccessKind,
    /// Address of the first accessed byte.
    pub address: u64,
    /// Size in bytes; 0 if unknown.
    pub size: u64,
    /// The value that was read or written, if it is known and has at most eight bytes.
    pub value: Option<u64>,
    /// For a longer access, the first contiguous racing bytes as it read or wrote them; empty if unknown.
    pub content: Vec<u8>,
    /// The context of the access.
    pub setting: Setting,
    /// The stack. Its first address is the instruction, or the program's call site if relive's library made the access
    /// for it.
    pub stack: RawStack,
    /// The locks that the thread held.
    pub locks: Vec<RawLock>,
    /// The thread's last synchronisation before the access.
    pub before: Option<RawSync>,
    /// The thread's first synchronisation after the access.
    pub after: Option<RawSync>,
}

/// A lock that was held.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RawLock {
    /// The lock object.
    pub address: u64,
    /// Held for reading, together with others.
    pub shared: bool,
    /// The stack at its acquisition; empty if unknown.
    pub stack: RawStack,
}

/// A synchronisation operation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RawSync {
    /// The event's number in its thread.
    pub event: u64,
    /// The operation's name: `unlock`, `post`, …
    pub operation: String,
    /// The object, or 0.
    pub object: u64,
}

/// A heap block.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RawBlock {
    /// First address.
    pub start: u64,
    /// Bytes that the program asked for.
    pub size: u64,
    /// Where it was allocated.
    pub allocated: RawOrigin,
    /// Where it was freed, if it was.
    pub freed: Option<RawOrigin>,
}

/// The thread and stack that allocated or freed a block, or completed an MPI operation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RawOrigin {
    /// The thread, or [`NO_THREAD`].
    pub thread: u32,
    /// The stack; empty if unknown.
    pub stack: RawStack,
}

/// Something that the detector could not observe.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, schemars::JsonSchema)]
#[schemars(rename = "Unobserved")]
pub struct RawUnobserved {
    /// A description for the user.
    pub what: String,
    /// How often it occurred.
    pub count: u64,
}

/// Where a replay diverged from its recording.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RawDivergence {
    /// The thread that diverged, or [`NO_THREAD`].
    pub thread: u32,
    /// Number of events that the thread had completed.
    pub event: u64,
    /// A description for the user.
    pub what: String,
}
