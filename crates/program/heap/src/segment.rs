//! Heap segments: 4 MiB of memory, aligned to 4 MiB, that begin with a table of their pages.
//!
//! A block's address gives its segment, and the segment's header describes the block.

/// The size and alignment of a segment, in bytes.
pub(crate) const SEGMENT: usize = 4 << 20;
/// The size of a heap page, in bytes.
pub(crate) const PAGE: usize = 8 << 10;
/// The number of pages in a segment.
pub(crate) const PAGES: usize = SEGMENT / PAGE;
/// The index of the first page after the segment's header.
pub(crate) const FIRST_PAGE: usize = 2;
/// The number of allocatable pages in a segment.
pub(crate) const USABLE: usize = PAGES - FIRST_PAGE;

/// What a page belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Use {
    /// Unassigned.
    None = 0,
    /// A free run.
    Free,
    /// A block that is a run of pages.
    Large,
    /// A run of small blocks.
    Small,
}

/// The entry of one page in its segment's table. Only a run's first and last entries hold its length, and only the
/// first holds the other fields. In a run of small blocks every entry holds the size class.
#[derive(Clone, Copy, Debug)]
#[repr(C)]
pub(crate) struct Page {
    pub(crate) used: Use,
    pub(crate) class: u8,
    /// The whole free run is zeroed.
    pub(crate) clean: bool,
    /// The length of the run, in pages.
    pub(crate) length: u16,
    /// Links the free runs of the same length.
    pub(crate) next: *mut Page,
    pub(crate) previous: *mut Page,
}

/// How a segment is used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub(crate) enum Kind {
    /// Divided into pages.
    Pages = 0x5047_0001,
    /// One block that fills this segment and possibly the following ones.
    Whole = 0x5047_0002,
}

/// The header at the start of a segment.
#[derive(Debug)]
#[repr(C)]
pub(crate) struct Segment {
    kind: u32,
    /// For [`Kind::Whole`]: the number of segments.
    pub(crate) units: usize,
    /// For [`Kind::Whole`]: the block's address.
    pub(crate) block: usize,
    /// For [`Kind::Whole`]: the block's size in bytes.
    pub(crate) bytes: usize,
    pub(crate) pages: [Page; PAGES],
}

const _: () = assert!(size_of::<Segment>() <= FIRST_PAGE * PAGE);

impl Segment {
    /// The header that describes the block at `address`. A block that starts at a segment boundary is described by the
    /// preceding segment.
    pub(crate) fn of(address: usize) -> *mut Self {
        let start = address & !(SEGMENT - 1);
        (if start == address { start - SEGMENT } else { start }) as *mut Self
    }

    /// The segment's kind, or `None` if this is not a valid header.
    #[inline]
    pub(crate) fn kind(&self) -> Option<Kind> {
        const DIVIDED: u32 = Kind::Pages as u32;
        const WHOLE: u32 = Kind::Whole as u32;
        match self.kind {
            DIVIDED => Some(Kind::Pages),
            WHOLE => Some(Kind::Whole),
            _ => None,
        }
    }

    pub(crate) fn set_kind(&mut self, kind: Kind) {
        self.kind = kind as u32;
    }
}

/// The index, in its segment, of the page that holds `address`.
pub(crate) fn page_index(address: usize) -> usize {
    address % SEGMENT / PAGE
}

/// The table entry of the page that holds `address`.
///
/// # Safety
/// `address` must be in a segment of [`Kind::Pages`], after its header.
pub(crate) unsafe fn page(address: usize) -> *mut Page {
    let segment = (address & !(SEGMENT - 1)) as *mut Segment;
    // SAFETY: guaranteed by the caller.
    unsafe { (&raw mut (*segment).pages).cast::<Page>().add(page_index(address)) }
}

/// The address of the page that a table entry describes.
pub(crate) fn address_of(page: *mut Page) -> usize {
    let segment = page.addr() & !(SEGMENT - 1);
    segment + (page.addr() - segment - core::mem::offset_of!(Segment, pages)) / size_of::<Page>() * PAGE
}
