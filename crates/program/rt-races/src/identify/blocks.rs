//! Tracks the heap blocks that contain watched bytes, and where they were allocated and freed.

use super::Origin;
use alloc::collections::BTreeMap;
use core::ops::Range;

/// The blocks, by start address.
#[derive(Default)]
pub(super) struct Blocks(BTreeMap<u64, Block>);

pub(super) struct Block {
    pub(super) size: u64,
    pub(super) allocated: Origin,
    pub(super) freed: Option<Origin>,
}

impl Blocks {
    /// Forgets the blocks that overlap `range`.
    pub(super) fn forget(&mut self, range: &Range<u64>) {
        while let Some((&start, old)) = self.0.range(..range.end).next_back()
            && start + old.size.max(1) > range.start
        {
            self.0.remove(&start);
        }
    }

    pub(super) fn insert(&mut self, start: u64, size: u64, allocated: Origin) {
        self.0.insert(start, Block { size, allocated, freed: None });
    }

    /// The block that starts at `start`.
    pub(super) fn at(&mut self, start: u64) -> Option<&mut Block> {
        self.0.get_mut(&start)
    }

    /// The block, live or freed, that contains `address`.
    pub(super) fn of(&self, address: u64) -> Option<(u64, &Block)> {
        let (&start, block) = self.0.range(..=address).next_back()?;
        (address < start + block.size).then_some((start, block))
    }
}
