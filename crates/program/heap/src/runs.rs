//! Allocates runs of pages within segments, by best fit, and coalesces free neighbours.
//!
//! Free runs are in one LIFO list per length, and a bitmap marks the non-empty lists. Freed pages keep their contents
//! until there are many of them. Then their memory is returned to the system.

use crate::PageSource;
use crate::segment::{
    FIRST_PAGE, Kind, PAGE, PAGES, Page, SEGMENT, Segment, USABLE, Use, address_of, page, page_index,
};
use crate::units::Units;
use core::ptr::null_mut;

/// The number of dirty free pages that are kept. Beyond that, freed runs are returned to the system.
const KEPT_PAGES: usize = (32 << 20) / PAGE;
/// Shorter runs are always kept, because returning them costs more than it saves.
const GIVEN_BACK_PAGES: usize = 16;
const WORDS: usize = PAGES.div_ceil(64);

/// The free runs of all segments.
#[derive(Debug)]
pub(crate) struct Runs {
    lists: [*mut Page; PAGES],
    filled: [u64; WORDS],
    /// The number of free pages that may hold old data.
    dirty: usize,
    /// The number of completely free segments.
    empty: usize,
}

/// An allocated run of pages.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Run {
    pub(crate) address: usize,
    /// The run is known to be zeroed.
    pub(crate) clean: bool,
}

impl Runs {
    pub(crate) const fn new() -> Self {
        Self { lists: [null_mut(); PAGES], filled: [0; WORDS], dirty: 0, empty: 0 }
    }

    /// Allocates `count` contiguous pages, aligned to `align` pages.
    pub(crate) fn take(
        &mut self,
        count: usize,
        align: usize,
        units: &mut Units,
        page_source: &mut dyn PageSource,
    ) -> Option<Run> {
        let wanted = count + align - 1;
        if wanted > USABLE {
            return None;
        }
        let length = if let Some(length) = self.shortest(wanted) {
            length
        } else {
            self.add_segment(units, page_source)?;
            USABLE
        };
        // SAFETY: the list for `length` is not empty, so `first` is the entry of a free run.
        unsafe {
            let first = self.lists[length];
            let clean = (*first).clean;
            if length == USABLE {
                self.empty -= 1;
            }
            self.unlink(first);
            let start = address_of(first);
            let address = start.next_multiple_of(align * PAGE);
            let before = (address - start) / PAGE;
            self.set_free(start, before, clean);
            self.set_free(address + count * PAGE, length - before - count, clean);
            Some(Run { address, clean })
        }
    }

    /// Stores in the page table what an allocated run is used for.
    ///
    /// # Safety
    /// The run must be allocated.
    pub(crate) unsafe fn mark(address: usize, count: usize, used: Use, class: usize) {
        // SAFETY: guaranteed by the caller.
        unsafe {
            let first = page(address);
            let marked = if used == Use::Small { count } else { 1 };
            for index in 0..marked {
                let entry = first.add(index);
                ((*entry).used, (*entry).class) = (used, class as u8);
            }
            (*first).length = count as u16;
        }
    }

    /// Frees a run.
    ///
    /// # Safety
    /// The run must be allocated and no longer in use.
    pub(crate) unsafe fn put(
        &mut self,
        address: usize,
        count: usize,
        units: &mut Units,
        page_source: &mut dyn PageSource,
    ) {
        let (mut start, mut length, mut clean) = (address, count, false);
        let index = page_index(address);
        // SAFETY: guaranteed by the caller; the page table describes the neighbouring runs.
        unsafe {
            let first = page(address);
            if index > FIRST_PAGE && (*first.sub(1)).used == Use::Free {
                let more = (*first.sub(1)).length as usize;
                start -= more * PAGE;
                length += more;
                self.unlink(first.sub(more));
            }
            if index + count < PAGES && (*first.add(count)).used == Use::Free {
                length += (*first.add(count)).length as usize;
                self.unlink(first.add(count));
            }
            (*first).used = Use::None;
        }
        if length >= GIVEN_BACK_PAGES && self.dirty + length > KEPT_PAGES {
            page_source.discard(start, length * PAGE);
            clean = true;
        }
        // SAFETY: the coalesced run is unused.
        unsafe { self.set_free(start, length, clean) };
        if length == USABLE {
            self.empty += 1;
            if self.empty > 1 {
                // SAFETY: no page of the segment is in use.
                unsafe { self.give_back_segment(start, units, page_source) };
            }
        }
    }

    /// Grows a run in place to `wanted` pages if the pages after it are free. Returns whether it did.
    ///
    /// # Safety
    /// The run must be allocated.
    pub(crate) unsafe fn extend(&mut self, address: usize, count: usize, wanted: usize) -> bool {
        if page_index(address) + wanted > PAGES {
            return false;
        }
        // SAFETY: guaranteed by the caller; the page table describes the next run.
        unsafe {
            let next_run = page(address).add(count);
            let free = (*next_run).length as usize;
            if (*next_run).used != Use::Free || count + free < wanted {
                return false;
            }
            let clean = (*next_run).clean;
            self.unlink(next_run);
            self.set_free(address + wanted * PAGE, count + free - wanted, clean);
        }
        true
    }

    /// The length of the shortest free runs of at least `count` pages.
    fn shortest(&self, count: usize) -> Option<usize> {
        let mut word = count / 64;
        let mut bits = self.filled[word] & (u64::MAX << (count % 64));
        while bits == 0 {
            word += 1;
            bits = *self.filled.get(word)?;
        }
        Some(word * 64 + bits.trailing_zeros() as usize)
    }

    fn add_segment(&mut self, units: &mut Units, page_source: &mut dyn PageSource) -> Option<()> {
        let start = units.take(1, page_source)?;
        // SAFETY: the segment was just allocated, and its header is zero except for the words that are set here.
        unsafe {
            let segment = start as *mut Segment;
            (*segment).set_kind(Kind::Pages);
            (*segment).units = 0;
            self.set_free(start + FIRST_PAGE * PAGE, USABLE, true);
        }
        self.empty += 1;
        Some(())
    }

    unsafe fn give_back_segment(&mut self, first: usize, units: &mut Units, page_source: &mut dyn PageSource) {
        let start = first & !(SEGMENT - 1);
        // SAFETY: guaranteed by the caller.
        unsafe {
            self.unlink(page(first));
            page_source.discard(start, SEGMENT);
            units.put(start, 1);
        }
        self.empty -= 1;
    }

    unsafe fn set_free(&mut self, address: usize, count: usize, clean: bool) {
        if count == 0 {
            return;
        }
        // SAFETY: the caller guarantees that the run is unused.
        unsafe {
            let first = page(address);
            let last = first.add(count - 1);
            ((*last).used, (*last).length) = (Use::Free, count as u16);
            let next = self.lists[count];
            first.write(Page { used: Use::Free, class: 0, clean, length: count as u16, next, previous: null_mut() });
            if !next.is_null() {
                (*next).previous = first;
            }
            self.lists[count] = first;
        }
        self.filled[count / 64] |= 1 << (count % 64);
        if !clean {
            self.dirty += count;
        }
    }

    /// Removes a free run from its list and marks its pages as unassigned.
    unsafe fn unlink(&mut self, first: *mut Page) {
        // SAFETY: the caller guarantees that `first` is the first entry of a free run.
        unsafe {
            let Page { length, next, previous, clean, .. } = *first;
            let count = length as usize;
            if previous.is_null() {
                self.lists[count] = next;
            } else {
                (*previous).next = next;
            }
            if !next.is_null() {
                (*next).previous = previous;
            }
            if self.lists[count].is_null() {
                self.filled[count / 64] &= !(1 << (count % 64));
            }
            if !clean {
                self.dirty -= count;
            }
            (*first).used = Use::None;
            (*first.add(count - 1)).used = Use::None;
        }
    }
}
