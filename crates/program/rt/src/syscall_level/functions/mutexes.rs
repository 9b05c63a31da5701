//! Tells a mutex from an earlier one at the same address. Otherwise reused memory would give false lock-order inversions.
//!
//! A mutex of C++ is neither initialised nor destroyed by a call. So it also ends when its heap block, its mapping or its
//! thread's stack is used anew, and when a return address above it has changed: its frame then belongs to another call.

use super::symbols::Symbols;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::ops::Range;
use relive_dbi::read_own_memory;
use relive_sys::linux::constants::PAGE;

/// Words of a stack that look like return addresses, by their addresses. Some may be stale.
pub(super) type Frames = Vec<(u64, u64)>;
const FRAMES_MAX: usize = 4;

#[derive(Default)]
struct Mutex {
    frames: Frames,
    /// The id of the thread that has locked it last, or 0.
    locker: u32,
}

/// The mutexes that have been locked.
pub(super) struct Mutexes(BTreeMap<u64, Mutex>);

/// Whether `word` is the address after a call.
fn is_return_address(symbols: &Symbols, word: u64) -> bool {
    let mut code = [0; 7];
    // `FF /2` has 2, 3, 6 or 7 bytes.
    let is_indirect = |code: &[u8]| [0, 1, 4, 5].iter().any(|&at| code[at] == 0xFF && code[at + 1] & 0x38 == 0x10);
    symbols.is_code(word)
        && read_own_memory(word - 7, &mut code) == code.len()
        && (code[2] == 0xE8 || is_indirect(&code))
}

/// The first `count` such words in the page of bytes from `start` on.
pub(super) fn return_addresses(symbols: &Symbols, start: u64, count: usize) -> Frames {
    let mut above = [0; PAGE];
    let length = read_own_memory(start, &mut above);
    let words = (start..).step_by(8).zip(above[..length].as_chunks().0.iter().map(|word| u64::from_le_bytes(*word)));
    words.filter(|&(_, word)| is_return_address(symbols, word)).take(count).collect()
}

impl Mutexes {
    pub(super) const NONE: Self = Self(BTreeMap::new());

    pub(super) fn is_known(&self, mutex: u64) -> bool {
        self.0.contains_key(&mutex)
    }

    pub(super) fn forget(&mut self, range: &Range<u64>) {
        while let Some((&mutex, _)) = self.0.range(range.start..range.end.max(range.start)).next() {
            self.0.remove(&mutex);
        }
    }

    /// Notes a lock of `mutex` by the thread `tid`, for an observer that does not ask whether it is the first one.
    pub(super) fn note(&mut self, mutex: u64, tid: u32) {
        self.0.entry(mutex).or_default().locker = tid;
    }

    pub(super) fn last_locker(&self, mutex: u64) -> u32 {
        self.0.get(&mutex).map_or(0, |known| known.locker)
    }

    /// Notes a lock of `mutex`, and returns whether it is its first one.
    pub(super) fn lock(&mut self, mutex: u64, symbols: &Symbols) -> bool {
        let has_changed = |&(address, old): &(u64, u64)| {
            let mut word = old.to_le_bytes();
            read_own_memory(address, &mut word);
            u64::from_le_bytes(word) != old && is_return_address(symbols, u64::from_le_bytes(word))
        };
        if self.0.get(&mutex).is_some_and(|known| !known.frames.iter().any(has_changed)) {
            return false;
        }
        self.0.entry(mutex).or_default().frames = return_addresses(symbols, mutex & !7, FRAMES_MAX);
        true
    }
}
