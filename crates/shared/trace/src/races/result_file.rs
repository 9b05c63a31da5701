//! The tags and limits of the result file that the race detector's identification pass writes.
//!
//! The runtime needs only these numbers. `crates/launcher/race-reports/src/wire.rs` documents the records' contents.

/// The bytes `relvfind`: the first word of the first record.
pub const MAGIC: u64 = u64::from_le_bytes(*b"relvfind");
/// The version of the records.
pub const VERSION: u64 = 3;
/// Maximum number of stack words in a snapshot.
pub const STACK_WORDS_MAX: usize = 1024;

/// The tags of records.
pub mod tag {
    /// The header, with magic and version.
    pub const HEADER: u64 = 1;
    /// A mapped file.
    pub const MODULE: u64 = 2;
    /// The build-id of a mapped file.
    pub const BUILD_ID: u64 = 3;
    /// A thread.
    pub const THREAD: u64 = 4;
    /// A race.
    pub const RACE: u64 = 5;
    /// One access of a race.
    pub const ACCESS: u64 = 6;
    /// A lock that was held.
    pub const LOCK: u64 = 7;
    /// A synchronisation operation near an access.
    pub const SYNC: u64 = 8;
    /// A heap block.
    pub const BLOCK: u64 = 9;
    /// Where a heap block was allocated or freed.
    pub const ORIGIN: u64 = 10;
    /// Return addresses.
    pub const STACK: u64 = 11;
    /// The stack slots that hold those return addresses.
    pub const SLOTS: u64 = 12;
    /// A name.
    pub const TEXT: u64 = 13;
    /// Something that was not observed.
    pub const UNOBSERVED: u64 = 14;
    /// The replay diverged.
    pub const DIVERGED: u64 = 15;
    /// The file is complete.
    pub const END: u64 = 16;
    /// Registers and stack contents.
    pub const SNAPSHOT: u64 = 17;
    /// The racing bytes as an access read or wrote them.
    pub const CONTENT: u64 = 18;
    /// Further bytes that belong to a race.
    pub const MORE: u64 = 19;
    /// An instruction that has created an edge through a synchronisation variable.
    pub const SYNCHRONISES: u64 = 20;
    /// Bytes that a store has left as they were, or that a `cmov` has loaded and dropped.
    pub const HARMLESS: u64 = 21;
    /// The MPI call that has completed the pending buffer of a race.
    pub const COMPLETION: u64 = 22;
}
