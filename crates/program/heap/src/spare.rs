//! A cache of freed whole-segment blocks that keep their pages.
//!
//! Without it, a program that allocates a buffer of some megabytes for each frame or array would make the kernel zero
//! it each time, at thirty times the cost of filling it. glibc keeps blocks up to the same size. Unlike free segments,
//! these blocks are not zeroed.

use crate::PageSource;
use crate::segment::SEGMENT;
use crate::units::Units;

/// The maximum number of segments in one cached block. `TOTAL` is the maximum for all blocks together.
const LARGEST: usize = (32 << 20) / SEGMENT + 1;
const TOTAL: usize = 2 * LARGEST;

/// The start address and segment count of each cached block, oldest first.
#[derive(Debug)]
pub(crate) struct Spare {
    blocks: [(usize, usize); TOTAL],
    count: usize,
}

impl Spare {
    pub(crate) const fn new() -> Self {
        Self { blocks: [(0, 0); TOTAL], count: 0 }
    }

    /// Removes and returns the newest cached block of `length` segments.
    pub(crate) fn take(&mut self, length: usize) -> Option<usize> {
        let index = self.blocks[..self.count].iter().rposition(|block| block.1 == length)?;
        Some(self.remove(index).0)
    }

    fn remove(&mut self, index: usize) -> (usize, usize) {
        self.blocks[index..self.count].rotate_left(1);
        self.count -= 1;
        self.blocks[self.count]
    }

    /// Caches a block of `length` segments, or returns it to the system.
    ///
    /// # Safety
    /// The segments must come from `units` and no longer be in use.
    pub(crate) unsafe fn put(
        &mut self,
        start: usize,
        length: usize,
        units: &mut Units,
        page_source: &mut dyn PageSource,
    ) {
        if length > LARGEST {
            // SAFETY: guaranteed by the caller.
            return unsafe { give_back((start, length), units, page_source) };
        }
        self.trim(TOTAL - length, units, page_source);
        self.blocks[self.count] = (start, length);
        self.count += 1;
    }

    /// Releases the oldest blocks until at most `most` segments are cached. Returns whether any were released.
    pub(crate) fn trim(&mut self, most: usize, units: &mut Units, page_source: &mut dyn PageSource) -> bool {
        let before = self.count;
        while self.blocks[..self.count].iter().map(|block| block.1).sum::<usize>() > most {
            // SAFETY: guaranteed by the caller of `put`.
            unsafe { give_back(self.remove(0), units, page_source) };
        }
        self.count < before
    }
}

unsafe fn give_back((start, length): (usize, usize), units: &mut Units, page_source: &mut dyn PageSource) {
    page_source.discard(start, length * SEGMENT);
    // SAFETY: guaranteed by the caller; the segments were just zeroed.
    unsafe { units.put(start, length) };
}
