//! The files through which the replaying ranks of a job pass the payloads that their traces lack. They lie in a
//! temporary folder, and are no part of a trace.

/// A futex word for each rank, which the others increment when they have changed a file that it may wait for.
pub const BELLS: &str = "bells";
/// The prefix of a folder for each rank that has gaps. It has a file for each sender, whose name is that one's rank.
pub const INBOX: &str = "to-";
/// The prefix of an empty file for each rank whose replay has ended.
pub const ENDED: &str = "ended-";
/// The offset at which a sender begins to write. The receiver stores in the first word how far it has looked.
pub const FIRST_ENTRY: u64 = 4096;
