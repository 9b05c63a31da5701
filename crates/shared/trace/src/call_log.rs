//! The log of a replay's system calls from which `relive pack` learns what a trace holds.
//!
//! A trace has the results of calls, but not their arguments. So only a replay can tell which file a `read` has read. All
//! its processes append to one file, in which each entry is an [`Entry`] and then [`Entry::length`] bytes. The log lasts
//! for one command, so its layout may change at any time.

use crate::control::FOLDER_BYTES_MAX;
use core::sync::atomic::{AtomicU8, AtomicU32};

/// Once the log is this long, [`Kind::Write`] is left out of a log of [`ALL_CALLS`].
pub const BYTES_WITH_WRITES_MAX: u64 = 1 << 30;
/// The descriptor that stands for the working directory.
pub const WORKING_DIRECTORY: i64 = -100;
/// [`Request::mode`]: log every kind but [`Kind::Mismatch`].
pub const ALL_CALLS: u32 = 1;
/// [`Request::mode`]: log only the writes whose checksum differs, which are then no divergence.
pub const MISMATCHES: u32 = 2;

/// The part of the control block with which the launcher asks for a log.
#[derive(Debug)]
#[repr(C)]
pub struct Request {
    /// [`ALL_CALLS`], [`MISMATCHES`], or 0 for no log.
    pub mode: AtomicU32,
    /// 1 once an entry could not be written.
    pub is_incomplete: AtomicU32,
    /// The absolute path of the file, and then zeros.
    pub path: [AtomicU8; FOLDER_BYTES_MAX],
}

/// What a successful call has done. Each variant lists its [`Entry::values`], and then its bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The new descriptor, that of the folder, and the flags; the path.
    Open,
    /// The new descriptors of a pipe or a pair of sockets, or twice that of another object without a path.
    Create,
    /// The new descriptor, and that of the listening socket.
    Accept,
    /// The new descriptor, and the old one.
    Duplicate,
    /// The descriptor.
    Close,
    /// The descriptor, and 1 if the address is its own; a `sockaddr`.
    Address,
    /// The descriptor, and the mode and size that `fstat` has returned.
    Status,
    /// The descriptor of the folder; the old path. [`Self::RenameTo`] follows.
    RenameFrom,
    /// The same for the new path.
    RenameTo,
    /// The descriptors to which and from which the kernel has moved data.
    Transfer,
    /// The descriptor whose data the record has.
    Read,
    /// The descriptor of the mapped file.
    Map,
    /// 1 for the session's output; one buffer of the write.
    Write,
    /// The checksum of a write in this replay, and how many bytes of the record follow the recorded one.
    Mismatch,
    /// Nothing; an argument of `execve`.
    Argument,
    /// Nothing; a `NAME=VALUE` of `execve`.
    Variable,
}

/// The start of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry {
    /// What has happened.
    pub kind: Kind,
    /// The id of the process in this replay.
    pub pid: u64,
    /// The offset at which the last entry of this memory ends, or 0. A new process has inherited its descriptors there.
    pub previous: u64,
    /// The index of the thread.
    pub thread: u64,
    /// How many bytes of the thread's stream follow the call's record.
    pub rest: u64,
    /// See [`Kind`].
    pub values: [i64; 3],
    /// The number of bytes that follow.
    pub length: u64,
}

impl Entry {
    /// The number of words of 8 bytes that an entry takes.
    pub const WORDS: usize = 9;

    /// The bytes in the file.
    pub fn to_words(self) -> [[u8; 8]; Self::WORDS] {
        let Self { kind, pid, previous, thread, rest, values, length } = self;
        let [first, second, third] = values.map(i64::cast_unsigned);
        [kind as u64, pid, previous, thread, rest, first, second, third, length].map(u64::to_le_bytes)
    }

    /// The inverse of [`Self::to_words`]. Returns `None` for an unknown kind.
    pub fn from_words(words: [[u8; 8]; Self::WORDS]) -> Option<Self> {
        use Kind::{
            Accept, Address, Argument, Close, Create, Duplicate, Map, Mismatch, Open, Read, RenameFrom, RenameTo,
            Status, Transfer, Variable, Write,
        };
        let [code, pid, previous, thread, rest, first, second, third, length] = words.map(u64::from_le_bytes);
        let kinds = [
            Read, Write, Open, Close, Status, Create, Accept, Duplicate, Address, RenameFrom, RenameTo, Transfer, Map,
            Mismatch, Argument, Variable,
        ];
        let kind = kinds.into_iter().find(|&kind| kind as u64 == code)?;
        Some(Self { kind, pid, previous, thread, rest, values: [first, second, third].map(u64::cast_signed), length })
    }
}
