//! Allocates runs of whole segments, for new paged segments and for blocks larger than one segment.
//!
//! The address range is mapped from the bottom up. Freed runs are kept in a list sorted by address and are coalesced.
//! Their memory is returned to the system, but their addresses stay mapped.

use crate::PageSource;
use crate::segment::SEGMENT;
use core::ops::Range;
use core::ptr::null_mut;

/// The preferred minimum number of bytes to map at once.
const MAP_STEP_BYTES: usize = 8 * SEGMENT;

/// The list node of a free run, stored at the run's start.
#[derive(Debug)]
struct Free {
    next: *mut Free,
    units: usize,
}

/// The segments of the heap.
#[derive(Debug)]
pub(crate) struct Units {
    free: *mut Free,
    /// The part of the address range that is not mapped yet.
    unmapped: Range<usize>,
}

impl Units {
    pub(crate) const fn new(range: Range<usize>) -> Self {
        Self { free: null_mut(), unmapped: range }
    }

    /// Allocates `units` contiguous segments. They are zeroed except for the first few words.
    pub(crate) fn take(&mut self, units: usize, page_source: &mut dyn PageSource) -> Option<usize> {
        if let Some(found) = self.take_free(units) {
            return Some(found);
        }
        self.grow(units, page_source)?;
        self.take_free(units)
    }

    /// Like [`Self::take`], but segment number `offset` of the run is aligned to `align` segments.
    pub(crate) fn take_aligned(
        &mut self,
        units: usize,
        offset: usize,
        align: usize,
        page_source: &mut dyn PageSource,
    ) -> Option<usize> {
        let total = units.checked_add(align - 1)?;
        let start = self.take(total, page_source)?;
        let wanted = (start + offset * SEGMENT).next_multiple_of(align * SEGMENT) - offset * SEGMENT;
        let before = (wanted - start) / SEGMENT;
        // SAFETY: both ranges are unused parts of the run that was just allocated.
        unsafe {
            self.put(start, before);
            self.put(wanted + units * SEGMENT, total - units - before);
        }
        Some(wanted)
    }

    fn take_free(&mut self, units: usize) -> Option<usize> {
        let mut link = &raw mut self.free;
        // SAFETY: only nodes of the free list are accessed.
        unsafe {
            while !(*link).is_null() {
                let run = *link;
                if (*run).units == units {
                    *link = (*run).next;
                    return Some(run.addr());
                }
                if (*run).units > units {
                    // Take from the end of the run, so that its node stays in place.
                    (*run).units -= units;
                    return Some(run.addr() + (*run).units * SEGMENT);
                }
                link = &raw mut (*run).next;
            }
        }
        None
    }

    fn grow(&mut self, units: usize, page_source: &mut dyn PageSource) -> Option<()> {
        let bytes = units.checked_mul(SEGMENT)?;
        for bytes in [bytes.max(MAP_STEP_BYTES), bytes] {
            let start = self.unmapped.start;
            if bytes <= self.unmapped.len() && page_source.map(start, bytes) {
                self.unmapped.start += bytes;
                // SAFETY: the memory was just mapped.
                unsafe { self.put(start, bytes / SEGMENT) };
                return Some(());
            }
        }
        None
    }

    /// Allocates the `units` segments that start at `end`, if they are free. Returns whether it did.
    pub(crate) fn extend(&mut self, end: usize, units: usize) -> bool {
        let mut link = &raw mut self.free;
        // SAFETY: only nodes of the free list are accessed.
        unsafe {
            while !(*link).is_null() && (*link).addr() < end {
                link = &raw mut (**link).next;
            }
            let run = *link;
            if run.addr() != end || (*run).units < units {
                return false;
            }
            let (next, left) = ((*run).next, (*run).units - units);
            run.write(Free { next: null_mut(), units: 0 });
            *link = next;
            self.put(end + units * SEGMENT, left);
        }
        true
    }

    /// Puts segments on the free list, without a system call.
    ///
    /// # Safety
    /// The segments must be allocated and no longer in use. All but their first page must be zeroed.
    pub(crate) unsafe fn put(&mut self, start: usize, units: usize) {
        if units == 0 {
            return;
        }
        let mut link = &raw mut self.free;
        // SAFETY: only nodes of the free list and the memory being freed are accessed.
        unsafe {
            let mut before: *mut Free = null_mut();
            while !(*link).is_null() && (*link).addr() < start {
                before = *link;
                link = &raw mut (**link).next;
            }
            let mut run = start as *mut Free;
            run.write(Free { next: *link, units });
            *link = run;
            if !before.is_null() && before.addr() + (*before).units * SEGMENT == start {
                (*before).units += units;
                (*before).next = (*run).next;
                run.write(Free { next: null_mut(), units: 0 });
                run = before;
            }
            let next = (*run).next;
            if !next.is_null() && run.addr() + (*run).units * SEGMENT == next.addr() {
                (*run).units += (*next).units;
                (*run).next = (*next).next;
                next.write(Free { next: null_mut(), units: 0 });
            }
        }
    }
}
