//! The names outside its processes that a hunt's run has used. Runs that share none of them can go at the same time.
//!
//! It is never stored, so its layout may change freely.

use crate::fnv;
use core::sync::atomic::Ordering::Relaxed;
use core::sync::atomic::{AtomicU8, AtomicU64};

const SLOTS: usize = 1 << 13;
const PROBES_MAX: usize = 64;
/// The room for all entries.
pub const TEXT_BYTES: usize = 5 << 16;

/// What a run has done with a name. The value is the first byte of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Use {
    /// It has created, written, locked or removed that, or has bound a socket to it.
    Changes = b'c',
    /// It has tried that, and the call has failed.
    Tries = b't',
    /// It has listed or watched that folder.
    Lists = b'l',
    /// The kernel has chosen that for it, or has counted it against a limit.
    Gets = b'g',
    /// It has connected or sent to that address.
    Reaches = b'r',
}

impl Use {
    /// The use whose entries begin with `byte`.
    pub fn of(byte: u8) -> Option<Self> {
        [Self::Changes, Self::Tries, Self::Lists, Self::Gets, Self::Reaches].into_iter().find(|&it| it as u8 == byte)
    }
}

/// The log that all processes of a run add to.
#[derive(Debug)]
#[repr(C)]
pub struct FootprintLog {
    /// The bytes that were to be logged. If they exceed [`TEXT_BYTES`], the log is incomplete.
    pub length: AtomicU64,
    /// The calls that have begun and are not logged yet. Another run may have seen their effects already.
    pub pending_calls: AtomicU64,
    /// Each entry is a [`Use`], a name and a zero. A name is an absolute path, or words such as `port 80`.
    pub text: [AtomicU8; TEXT_BYTES],
    /// The hashes of the entries, so that a loop does not fill the log.
    hashes: [AtomicU64; SLOTS],
}

impl FootprintLog {
    /// Adds the name that consists of `parts`, unless the log has it.
    pub fn add(&self, how: Use, parts: &[&[u8]]) {
        let hash = parts.iter().fold(how as u64, |hash, part| fnv::extend(hash, part)) | 1 << 63;
        for slot in self.hashes.iter().cycle().skip(hash as usize % SLOTS).take(PROBES_MAX) {
            match slot.compare_exchange(0, hash, Relaxed, Relaxed) {
                Ok(_) => break,
                Err(other) if other == hash => return,
                Err(_) => {}
            }
        }
        let length: usize = parts.iter().map(|part| part.len()).sum();
        let start = self.length.fetch_add(length as u64 + 2, Relaxed) as usize;
        let bytes = [how as u8].into_iter().chain(parts.iter().flat_map(|part| part.iter().copied()));
        self.text.iter().skip(start).zip(bytes).for_each(|(slot, byte)| slot.store(byte, Relaxed));
    }
}
