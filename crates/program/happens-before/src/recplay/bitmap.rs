//! Sets of addresses as multilevel bitmaps.
//!
//! There are three levels: a map of 4096-byte pages, one word per page with a bit per line, and one word per line with
//! a bit per byte. Two sets are intersected level by level, so their disjoint parts cost little.

use crate::lines::PAGE_LINES;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

/// A set of bytes.
#[derive(Debug, Default)]
pub(super) struct Bitmap {
    pages: BTreeMap<u64, Page>,
}

#[derive(Debug, Default)]
struct Page {
    /// The lines that have bytes in the set.
    lines: u64,
    /// The byte mask of each of those lines, in ascending line order.
    bytes: Vec<u64>,
}

impl Page {
    /// The index in `bytes` at which a line's mask is, or would be inserted.
    fn index(&self, line: u64) -> usize {
        (self.lines & ((1 << line) - 1)).count_ones() as usize
    }
}

impl Bitmap {
    /// Adds bytes of a line.
    pub(super) fn insert(&mut self, number: u64, bytes: u64) {
        if bytes == 0 {
            return;
        }
        let page = self.pages.entry(number / PAGE_LINES).or_default();
        let line = number % PAGE_LINES;
        let index = page.index(line);
        if page.lines >> line & 1 == 0 {
            page.lines |= 1 << line;
            page.bytes.insert(index, 0);
        }
        page.bytes[index] |= bytes;
    }

    /// Calls `found` with each line in which the two sets intersect, and the common bytes.
    pub(super) fn common(&self, other: &Self, mut found: impl FnMut(u64, u64)) {
        let (few, many) = if self.pages.len() < other.pages.len() { (self, other) } else { (other, self) };
        for (&number, page) in &few.pages {
            let Some(other) = many.pages.get(&number) else { continue };
            let mut lines = page.lines & other.lines;
            while lines != 0 {
                let line = u64::from(lines.trailing_zeros());
                lines &= lines - 1;
                let bytes = page.bytes[page.index(line)] & other.bytes[other.index(line)];
                if bytes != 0 {
                    found(number * PAGE_LINES + line, bytes);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Bitmap;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    proptest! {
        #[test]
        fn common_bytes_are_those_of_plain_sets(
            a in prop::collection::btree_set(0..20_000u64, 0..200),
            b in prop::collection::btree_set(0..20_000u64, 0..200),
        ) {
            let map = |set: &BTreeSet<u64>| {
                let mut map = Bitmap::default();
                set.iter().rev().for_each(|byte| map.insert(byte / 64, 1 << (byte % 64)));
                map
            };
            let mut common = BTreeSet::new();
            map(&a).common(&map(&b), |line, bytes| {
                common.extend((0..64).filter(|i| bytes >> i & 1 == 1).map(|i| line * 64 + i));
            });
            prop_assert_eq!(common, a.intersection(&b).copied().collect::<BTreeSet<_>>());
        }
    }
}
