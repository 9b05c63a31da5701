//! The races and use-after-free errors that the history reports.

use crate::epoch::Epoch;

/// Conflicting accesses by two segments to the same bytes of a cache line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Race {
    /// The line's address divided by 64.
    pub line: u64,
    /// The kind of error.
    pub kind: Kind,
    /// The segment that was remembered.
    pub older: Epoch,
    /// The segment that was checked.
    pub newer: Epoch,
    /// The bytes that both segments wrote. A free counts as a write.
    pub write_write: u64,
    /// The bytes that the older segment read and the newer segment wrote.
    pub read_write: u64,
    /// The bytes that the older segment wrote and the newer segment read.
    pub write_read: u64,
}

impl Race {
    /// All conflicting bytes: bit `i` stands for byte `i` of the line.
    pub fn bytes(&self) -> u64 {
        self.write_write | self.read_write | self.write_read
    }
}

/// The kinds of error that the detector reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kind {
    /// Two unordered accesses.
    Accesses,
    /// A free that is unordered with an older access.
    Free,
    /// An access that is unordered with an older free.
    Freed,
    /// Two unordered frees.
    Frees,
    /// An access that happens after a free. This is an error, but not a race.
    UseAfterFree,
    /// A free that happens after another free.
    DoubleFree,
    /// A lock, and an unlock of that mutex by another thread. The history does not find this.
    ForeignUnlock,
    /// A lock, and the destruction of that mutex before its unlock. The history does not find this.
    DestroyedLocked,
    /// The start of an MPI operation, and an access to its buffer before its completion. The history does not find this.
    PendingBuffer,
}

impl Kind {
    /// Classifies a pair by which accesses are frees and whether the older happened before the newer.
    pub(crate) fn of(older_is_free: bool, newer_is_free: bool, ordered: bool) -> Self {
        match (older_is_free, newer_is_free, ordered) {
            (false, false, _) => Kind::Accesses,
            (false, true, _) => Kind::Free,
            (true, false, false) => Kind::Freed,
            (true, true, false) => Kind::Frees,
            (true, false, true) => Kind::UseAfterFree,
            (true, true, true) => Kind::DoubleFree,
        }
    }

    /// True if the two accesses are unordered, which makes them a race.
    pub fn is_race(self) -> bool {
        matches!(self, Kind::Accesses | Kind::Free | Kind::Freed | Kind::Frees)
    }
}
