//! What the cache knows about the program's pages: which blocks start in each, and which can be read directly.

use super::{Fragment, NONE};
use crate::arena::{Arena, Array};
use crate::host::Host;
use core::ops::Range;
use relive_sys::linux::constants::PAGE_U64;

/// The numbers of the pages that `range` touches.
fn numbers(range: &Range<u64>) -> Range<u64> {
    range.start / PAGE_U64..range.end.div_ceil(PAGE_U64)
}

/// Lists of blocks by the page in which they start, so that a flush visits few others. Distant pages share a list.
#[derive(Debug)]
pub(super) struct Lists {
    /// The number of each list's first block, plus one. [`Fragment::next_in_page`] leads to the others.
    first: Array<u32>,
}

impl Lists {
    const COUNT: usize = 1 << 16;
    pub(super) const BYTES: usize = Self::COUNT * size_of::<u32>();

    pub(super) fn new(arena: &mut Arena) -> Option<Self> {
        let mut first = arena.array(Self::COUNT)?;
        first.adopt_zeroed(0);
        Some(Self { first })
    }

    pub(super) fn clear(&mut self) {
        self.first.fill(0);
    }

    /// The lists that hold the blocks which start in `range`.
    pub(super) fn of(range: &Range<u64>) -> impl Iterator<Item = usize> + use<> {
        numbers(range).take(Self::COUNT).map(|page| page as usize % Self::COUNT)
    }

    /// Adds block `number` to its list, unless it is there.
    pub(super) fn add(&mut self, number: u32, fragment: &mut Fragment) {
        if !core::mem::replace(&mut fragment.is_listed, true) {
            let first = &mut self.first[(fragment.start / PAGE_U64) as usize % Self::COUNT];
            fragment.next_in_page = core::mem::replace(first, number + 1).wrapping_sub(1);
        }
    }

    /// Whether a listed block starts in the page of `address`.
    pub(super) fn has_page_of(&self, address: u64, fragments: &[Fragment]) -> bool {
        let first = self.first[(address / PAGE_U64) as usize % Self::COUNT].wrapping_sub(1);
        let mut listed =
            core::iter::successors(fragments.get(first as usize), |it| fragments.get(it.next_in_page as usize));
        listed.any(|fragment| fragment.start / PAGE_U64 == address / PAGE_U64)
    }

    /// Empties a list, and returns its first block, or `NONE`.
    pub(super) fn take(&mut self, list: usize) -> u32 {
        // An empty list is not written to, so that its page stays untouched.
        if self.first[list] == 0 { NONE } else { core::mem::take(&mut self.first[list]) - 1 }
    }
}

/// Pages that the host has read since their mapping last changed. A read through the kernel cannot fault, but takes as
/// long as the rest of a block's translation.
#[derive(Debug)]
pub(super) struct Readable {
    /// A direct-mapped table of page numbers, each plus one.
    pages: Array<u64>,
}

impl Readable {
    const COUNT: usize = 1 << 13;
    pub(super) const BYTES: usize = Self::COUNT * size_of::<u64>();

    pub(super) fn new(arena: &mut Arena) -> Option<Self> {
        let mut pages = arena.array(Self::COUNT)?;
        pages.adopt_zeroed(0);
        Some(Self { pages })
    }

    /// Like [`Host::read`]. `stays_readable` says that the range does so until it is forgotten, once the host has read it.
    #[inline]
    pub(super) fn read(&mut self, host: &impl Host, start: u64, into: &mut [u8], stays_readable: bool) -> usize {
        if !stays_readable {
            return host.read(start, into);
        }
        if numbers(&(start..start + into.len() as u64)).all(|page| self.pages[page as usize % Self::COUNT] == page + 1)
        {
            // SAFETY: the host has read these pages, and a change of their mapping makes the cache forget that first.
            return unsafe { host.read_directly(start, into) };
        }
        let length = host.read(start, into);
        if length == 0 {
            return 0;
        }
        for page in numbers(&(start..start + length as u64)) {
            self.pages[page as usize % Self::COUNT] = page + 1;
        }
        length
    }

    pub(super) fn forget(&mut self, range: &Range<u64>) {
        for page in numbers(range).take(Self::COUNT) {
            let slot = &mut self.pages[page as usize % Self::COUNT];
            if numbers(range).contains(&slot.wrapping_sub(1)) {
                *slot = 0;
            }
        }
    }
}
