//! The synchronisation variables that exist at the moment, as bitmaps that emitted code can read.
//!
//! A variable lies within one aligned word. An access that defines one takes only the bytes that belong to no other, and
//! an access uses every variable that it overlaps. Variables are thus never merged or split.

use core::ops::Range;
use core::sync::atomic::AtomicU8;
use core::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use relive_sys::linux::constants::PAGE_U64;

const WORD_BYTES: u64 = 8;

/// The bitmaps. Addresses wrap around at their end.
#[derive(Debug)]
pub struct VariableMap<'m> {
    /// A bit for each byte of a variable.
    bytes: &'m [AtomicU8],
    /// A bit for the first byte of each variable.
    starts: &'m [AtomicU8],
    /// Whether a page has ever had a variable. Most memory that is reused has not.
    used: &'m [AtomicU8],
}

/// The number of each word in `range`, with the mask of its bytes there.
#[inline(always)]
fn words(range: &Range<u64>) -> impl Iterator<Item = (u64, u8)> + use<> {
    let Range { start, end } = *range;
    (start / WORD_BYTES..end.div_ceil(WORD_BYTES)).map(move |word| {
        let from = start.saturating_sub(word * WORD_BYTES);
        let to = (end - word * WORD_BYTES).min(WORD_BYTES);
        (word, ((1u32 << to) - (1 << from)) as u8)
    })
}

#[inline(always)]
fn entry(map: &[AtomicU8], number: u64) -> &AtomicU8 {
    &map[number as usize & (map.len() - 1)]
}

impl<'m> VariableMap<'m> {
    /// The memory that a map of so many words needs.
    pub const fn size(words: usize) -> usize {
        2 * words + words / (PAGE_U64 / WORD_BYTES) as usize
    }

    /// Creates an empty map in zeroed `memory`, which begins with a byte for each of the `words`, a power of two.
    pub fn new(memory: &'m [AtomicU8], words: usize) -> Self {
        let (bytes, rest) = memory.split_at(words);
        let (starts, used) = rest.split_at(words);
        Self { bytes, starts, used }
    }

    /// Makes the bytes of `range` belong to variables. Returns whether any did not.
    #[inline]
    pub fn define(&self, range: &Range<u64>) -> bool {
        let mut is_new = false;
        for (word, mask) in words(range) {
            let new = mask & !entry(self.bytes, word).load(Acquire);
            if new != 0 {
                entry(self.used, word * WORD_BYTES / PAGE_U64).store(1, Relaxed);
                entry(self.starts, word).fetch_or(new & !(new << 1), Relaxed);
                entry(self.bytes, word).fetch_or(new, Release);
                is_new = true;
            }
        }
        is_new
    }

    /// Whether a variable overlaps `range`.
    #[inline]
    pub fn overlaps(&self, range: &Range<u64>) -> bool {
        words(range).any(|(word, mask)| entry(self.bytes, word).load(Acquire) & mask != 0)
    }

    /// Whether the page of a cache line has ever had a variable.
    #[inline]
    pub fn may_overlap_line(&self, line: u64) -> bool {
        entry(self.used, line * crate::LINE_BYTES / PAGE_U64).load(Relaxed) != 0
    }

    /// Calls `visit` with each variable that overlaps `range`.
    #[inline(always)]
    pub fn each(&self, range: &Range<u64>, mut visit: impl FnMut(Range<u64>)) {
        for (word, mask) in words(range) {
            let bytes = u32::from(entry(self.bytes, word).load(Acquire));
            let continuing = bytes & !u32::from(entry(self.starts, word).load(Relaxed));
            let mut left = bytes;
            while left & u32::from(mask) != 0 {
                let from = left.trailing_zeros();
                let to = from + 1 + (continuing >> (from + 1)).trailing_ones();
                let own = (1 << to) - (1 << from);
                if own & u32::from(mask) != 0 {
                    visit(word * WORD_BYTES + u64::from(from)..word * WORD_BYTES + u64::from(to));
                }
                left &= !own;
            }
        }
    }

    /// Removes the variables of memory that is reused, except in pages for whose address `is_aliased` holds.
    pub fn forget(&self, range: &Range<u64>, is_aliased: impl Fn(u64) -> bool) {
        for page in range.start / PAGE_U64..range.end.div_ceil(PAGE_U64) {
            let start = page * PAGE_U64;
            if entry(self.used, page).load(Relaxed) == 0 || is_aliased(start) {
                continue;
            }
            for (word, mask) in words(&(range.start.max(start)..range.end.min(start + PAGE_U64))) {
                if entry(self.bytes, word).load(Relaxed) & mask != 0 {
                    entry(self.bytes, word).fetch_and(!mask, Relaxed);
                    entry(self.starts, word).fetch_and(!mask, Relaxed);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{AtomicU8, VariableMap};
    use alloc::vec::Vec;

    #[test]
    fn an_access_uses_each_variable_that_it_overlaps() {
        let memory: Vec<_> = (0..VariableMap::size(1024)).map(|_| AtomicU8::new(0)).collect();
        let map = VariableMap::new(&memory, 1024);
        let of = |range| {
            let mut all = Vec::new();
            map.each(&range, |variable| all.push((variable.start, variable.end)));
            all
        };
        assert!(map.define(&(18..20)) && map.define(&(16..32)) && !map.define(&(20..22)));
        assert_eq!(of(0..40), [(16, 18), (18, 20), (20, 24), (24, 32)]);
        assert_eq!(of(22..23), [(20, 24)]);
        map.forget(&(0..4096), |_| true);
        map.forget(&(0..24), |_| false);
        assert_eq!(of(0..40), [(24, 32)]);
        assert!(!map.overlaps(&(16..24)) && map.overlaps(&(31..33)));
    }
}
