//! Blocks too large for a size class: runs of pages, or runs of whole segments.

use crate::central::Central;
use crate::runs::Runs;
use crate::segment::{FIRST_PAGE, Kind, PAGE, SEGMENT, Segment, USABLE, Use, page};
use crate::{Block, InvalidPointer, PageSource, RANGE};

/// The offset of a whole-segment block in its first segment, unless a larger alignment is requested.
const OFFSET: usize = FIRST_PAGE * PAGE;

/// The kind of block that a pointer refers to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BlockKind {
    /// A small block of this class.
    Small(usize),
    /// A run of this many pages.
    Pages(usize),
    /// A block that fills whole segments, starting with this one.
    Whole(*mut Segment),
}

/// Classifies the block at `pointer`.
///
/// # Safety
/// The pointer must belong to the heap; see [`crate::owns`].
#[inline]
pub(crate) unsafe fn find(pointer: *const u8) -> Result<BlockKind, InvalidPointer> {
    let address = pointer.addr();
    if !address.is_multiple_of(16) || address < RANGE.start + OFFSET {
        return Err(InvalidPointer);
    }
    let segment = Segment::of(address);
    // SAFETY: the pointer belongs to the heap, so its segment is mapped and begins with a header.
    unsafe {
        match (*segment).kind() {
            Some(Kind::Whole) if (*segment).block == address => Ok(BlockKind::Whole(segment)),
            Some(Kind::Pages) if segment.addr() + OFFSET <= address && address < segment.addr() + SEGMENT => {
                let entry = page(address);
                match (*entry).used {
                    Use::Small => Ok(BlockKind::Small((*entry).class as usize)),
                    Use::Large if address.is_multiple_of(PAGE) => Ok(BlockKind::Pages((*entry).length as usize)),
                    _ => Err(InvalidPointer),
                }
            }
            _ => Err(InvalidPointer),
        }
    }
}

impl Central {
    /// Allocates a block that is too large, or too strictly aligned, for a size class. `align` must be a power of two.
    pub(crate) fn take_large(&mut self, size: usize, align: usize, page_source: &mut dyn PageSource) -> Option<Block> {
        let pages = size.checked_next_multiple_of(PAGE)? / PAGE;
        let align_pages = align.div_ceil(PAGE).max(1);
        if pages.checked_add(align_pages - 1)? > USABLE {
            return self.take_whole(size, align, page_source);
        }
        let run = self.take_run(pages.max(1), align_pages, page_source)?;
        // SAFETY: the run was just allocated.
        unsafe { Runs::mark(run.address, pages.max(1), Use::Large, 0) };
        Some(Block { address: run.address as *mut u8, zero: run.clean })
    }

    fn take_whole(&mut self, size: usize, align: usize, page_source: &mut dyn PageSource) -> Option<Block> {
        let offset = align.max(OFFSET);
        // A block that starts at a segment boundary has its header in the preceding segment.
        let (front, align_units) = if align < SEGMENT { (offset, 1) } else { (SEGMENT, align / SEGMENT) };
        let units = front.checked_add(size)?.checked_next_multiple_of(SEGMENT)? / SEGMENT;
        let spare = if align_units == 1 { self.spare.take(units) } else { None };
        let first = usize::from(front == SEGMENT);
        let start = spare.or_else(|| {
            self.retry_after_trim(page_source, |central, page_source| {
                central.units.take_aligned(units, first, align_units, page_source)
            })
        })?;
        let segment = start as *mut Segment;
        // SAFETY: these segments were just allocated.
        unsafe {
            (*segment).set_kind(Kind::Whole);
            (*segment).units = units;
            (*segment).block = start + front;
            (*segment).bytes = units * SEGMENT - front;
        }
        Some(Block { address: (start + front) as *mut u8, zero: spare.is_none() })
    }

    /// Frees a block from [`Self::take_large`].
    ///
    /// # Safety
    /// The block must no longer be in use.
    pub(crate) unsafe fn put_large(&mut self, pointer: *mut u8, found: BlockKind, page_source: &mut dyn PageSource) {
        // SAFETY: guaranteed by the caller.
        unsafe {
            match found {
                BlockKind::Small(_) => {}
                BlockKind::Pages(count) => self.runs.put(pointer.addr(), count, &mut self.units, page_source),
                BlockKind::Whole(segment) => {
                    // This makes `find` detect a double free.
                    (*segment).block = 0;
                    self.spare.put(segment.addr(), (*segment).units, &mut self.units, page_source);
                }
            }
        }
    }

    /// Grows a large block in place if the memory after it is free. Returns whether it did.
    ///
    /// # Safety
    /// The block must be allocated.
    pub(crate) unsafe fn extend(&mut self, pointer: *mut u8, found: BlockKind, size: usize) -> bool {
        // SAFETY: guaranteed by the caller.
        unsafe {
            match found {
                BlockKind::Small(_) => false,
                BlockKind::Pages(count) => {
                    let wanted = size.div_ceil(PAGE);
                    let extended = self.runs.extend(pointer.addr(), count, wanted);
                    if extended {
                        Runs::mark(pointer.addr(), wanted, Use::Large, 0);
                    }
                    extended
                }
                BlockKind::Whole(segment) => {
                    let more = (size - (*segment).bytes).div_ceil(SEGMENT);
                    let end = segment.addr() + (*segment).units * SEGMENT;
                    let extended = self.units.extend(end, more);
                    if extended {
                        (*segment).units += more;
                        (*segment).bytes += more * SEGMENT;
                    }
                    extended
                }
            }
        }
    }
}
