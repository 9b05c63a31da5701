//! What a hunt's run has used outside its processes, and what it may use. `docs/internals/hunt-jobs.md` has the design.
//!
//! It is never stored, so its layout may change freely.

#[cfg(feature = "std")]
pub mod reader;

use crate::fnv;
use core::sync::atomic::Ordering::{Relaxed, SeqCst};
use core::sync::atomic::{AtomicU8, AtomicU64};

/// The most entries of a log.
pub const ENTRIES_MAX: usize = 1 << 15;
/// The room for their names.
pub const TEXT_BYTES: usize = 1 << 18;
/// The room for [`FootprintLog::private`].
pub const PRIVATE_BYTES: usize = 1 << 14;
/// A log is full once less than one part in this many is left. That part is for the calls that are being made.
const RESERVE_PARTS: usize = 8;
/// The bits of a key that hold its [`Use`].
const USE_BITS: u64 = 7;

/// The values of [`FootprintLog::allowed`].
pub mod allowed {
    /// No change at all, because the hunt is about to end the run.
    pub const NOTHING: u64 = 0;
    /// The run may make new files, and change those.
    pub const OWN_FILES: u64 = 1;
    /// No other run is under way.
    pub const ANYTHING: u64 = 2;
}

/// What a run has done with a name or a file. A name is an entry of a folder that the run has not made, or an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Use {
    /// It has created that name.
    Makes = 1,
    /// It has asked to create or remove that name.
    Tries,
    /// The kernel has chosen that name for it, or has counted it against a limit.
    Gets,
    /// It has created that file.
    Owns,
    /// It has come across that file, which is newer than the hunt.
    Sees,
    /// It has made an entry in that folder.
    Fills,
    /// It has listed or watched that folder.
    Lists,
}

impl Use {
    /// The first word of an entry. It is never 0.
    pub fn of(self, key: u64) -> u64 {
        key & !USE_BITS | self as u64
    }
}

/// The key of a file. A file system soon gives the number of a deleted inode to another file, so its birth is a part.
pub fn file_key(device: [u32; 2], inode: u64, birth: (i64, u32)) -> u64 {
    let words = [device[0].into(), device[1].into(), inode, birth.0.cast_unsigned(), birth.1.into()];
    fnv::hash(words.map(u64::to_le_bytes).as_flattened())
}

/// The log that all processes of a run add to.
#[derive(Debug)]
#[repr(C)]
pub struct FootprintLog {
    /// Set by the hunt. A call that is not [`allowed`] waits.
    pub allowed: AtomicU64,
    /// Set by the hunt: a second of the wall clock before which none of its runs has made a file.
    pub since: AtomicU64,
    /// Set by the hunt: unless this is 0, the run has a network of its own.
    pub is_isolated: AtomicU64,
    /// The calls that may have made something, and have not logged it yet.
    pub pending_calls: AtomicU64,
    /// Unless this is 0, the first process has found the log.
    pub is_kept: AtomicU64,
    /// Unless this is 0, the run needs to be alone, and this is the name of the first thing for which it does.
    pub needs: AtomicU64,
    /// The number of entries that were to be logged.
    pub length: AtomicU64,
    /// The same for the bytes of their names.
    pub text_length: AtomicU64,
    /// Set by the hunt: the files and folders that no other run can reach. A zero ends each path.
    pub private: [AtomicU8; PRIVATE_BYTES],
    /// Each is the [`Use`] of a key, and a name. A name is an offset in `text`, plus 1.
    pub entries: [[AtomicU64; 2]; ENTRIES_MAX],
    /// Absolute paths, or words such as `port 80`. A zero ends each.
    pub text: [AtomicU8; TEXT_BYTES],
    /// A hash table of the first words of the entries.
    slots: [AtomicU64; 2 * ENTRIES_MAX],
}

impl FootprintLog {
    fn slots_for(&self, word: u64) -> impl Iterator<Item = &AtomicU64> {
        let (before, after) = self.slots.split_at((word >> 32) as usize % self.slots.len());
        after.iter().chain(before)
    }

    /// Whether that has been added.
    pub fn has(&self, how: Use, key: u64) -> bool {
        let word = how.of(key);
        self.slots_for(word).map(|slot| slot.load(SeqCst)).take_while(|&it| it != 0).any(|it| it == word)
    }

    /// Whether a further call might find no room.
    pub fn is_full(&self) -> bool {
        let exceeds = |length: &AtomicU64, room: usize| length.load(Relaxed) as usize > room - room / RESERVE_PARTS;
        exceeds(&self.length, ENTRIES_MAX) || exceeds(&self.text_length, TEXT_BYTES)
    }

    /// Stores the name that consists of `parts`.
    pub fn name(&self, parts: &[&[u8]]) -> u64 {
        let length: usize = parts.iter().map(|part| part.len()).sum();
        let start = self.text_length.fetch_add(length as u64 + 1, Relaxed);
        let bytes = parts.iter().flat_map(|part| part.iter().copied());
        self.text.iter().skip(start as usize).zip(bytes).for_each(|(slot, byte)| slot.store(byte, Relaxed));
        start + 1
    }

    /// Adds an entry whose name consists of `parts`, if any.
    pub fn add(&self, how: Use, key: u64, parts: &[&[u8]]) {
        let word = how.of(key);
        if self.has(how, key) {
            return;
        }
        let Some(entry) = self.entries.get(self.length.fetch_add(1, SeqCst) as usize) else { return };
        entry[1].store(if parts.is_empty() { 0 } else { self.name(parts) }, Relaxed);
        entry[0].store(word, SeqCst);
        self.slots_for(word).find(|slot| slot.compare_exchange(0, word, SeqCst, SeqCst).is_ok());
    }

    /// Whether the absolute `path` is one of [`Self::private`], or is below one.
    pub fn is_private(&self, path: &[u8]) -> bool {
        let is_zero = |byte: &AtomicU8| byte.load(Relaxed) == 0;
        self.private.split(is_zero).take_while(|start| !start.is_empty()).any(|start| {
            let Some((head, rest)) = path.split_at_checked(start.len()) else { return false };
            start.iter().zip(head).all(|(one, &other)| one.load(Relaxed) == other) && matches!(rest, [] | [b'/', ..])
        })
    }
}
