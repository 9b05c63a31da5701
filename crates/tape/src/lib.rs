//! History tapes: the files of a trace that was recorded at the library level.
//!
//! A tape is a [`header`] followed by records, and has one writer. There are three kinds:
//!
//! - A process tape identifies a process and says how it ended. Its content is the command line.
//! - A thread tape holds the [`access`] records of one thread: Instant Replay's process history tape.
//! - A processor tape holds the `rpc` records of one RPC processor.
//!
//! [`control`] describes the memory that the launcher shares with the recorded processes.
//!
//! The runtime in the recorded process uses this crate without std and without an allocator.
#![no_std]
#![forbid(unsafe_code)]

#[cfg(feature = "rpc")]
extern crate alloc;

pub mod access;
pub mod control;
pub mod header;
#[cfg(feature = "rpc")]
pub mod rpc;
pub mod varint;

/// Bytes that no writer produces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Malformed;

impl From<varint::Error> for Malformed {
    fn from(_: varint::Error) -> Self {
        Self
    }
}

/// Takes `count` bytes from the start of `rest`.
fn take<'a>(rest: &mut &'a [u8], count: u64) -> Result<&'a [u8], Malformed> {
    rest.split_off(..count as usize).ok_or(Malformed)
}

/// A hash of `bytes` that continues `seed` (FNV-1a). Ids of tapes are made with it, so it must never change.
pub fn hash(seed: u64, bytes: &[u8]) -> u64 {
    let start = 0xcbf2_9ce4_8422_2325;
    seed.to_le_bytes()
        .iter()
        .chain(bytes)
        .fold(start, |hash, &byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3))
}

/// The id of the part with this name. A part is what one `relive record` has recorded.
pub fn part_id(name: &str) -> u64 {
    hash(1, name.as_bytes())
}

/// The id of the tape of the processor with this name. It does not depend on the part, so a name can be used only once.
pub fn processor_id(name: &[u8]) -> u64 {
    hash(2, name)
}

/// Whether `name` may name a processor or a part. Such names appear in file names and in HTTP headers.
pub fn is_valid_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    (1..=48).contains(&name.len()) && name.bytes().all(is_allowed)
}

/// The rule of [`is_valid_name`], for error messages.
pub const NAME_RULE: &str = "a name has 1 to 48 letters, digits, dots, hyphens or underscores";
