//! Which bytes an element of an MPI datatype occupies.
//!
//! A self-contained trace stores exactly those bytes of a receive buffer, and the checksum samples only those: the gaps
//! may hold anything, or be unmapped. A datatype with gaps is decoded by `MPI_Type_get_contents`.

use super::call::Call;
use super::library::{Helper, Library, out};
use super::{gaps, holds_order, per_thread, role};
use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;
use core::sync::atomic::{AtomicU64, Ordering};
use relive_mpi_table::Combiner;

/// A range of bytes in an element: its offset from the element's address, and its length.
pub(super) type Block = (isize, usize);

/// Blocks of an element that a checksum samples. Only a self-contained trace needs more.
pub(super) const SAMPLED_BLOCKS: usize = 8;

/// The layout of one element.
#[derive(Clone, Debug, Default)]
pub(super) struct Layout {
    /// Bytes of data.
    pub(super) size: usize,
    /// The distance between two elements.
    pub(super) extent: isize,
    /// From the first to the last byte of data.
    pub(super) hull: Block,
    /// It has no gaps and consists of single bytes, as `MPI_BYTE`, `MPI_CHAR` and `MPI_PACKED` do.
    pub(super) is_bytes: bool,
    /// It contains a `long double`, of whose 16 bytes an assignment writes only ten.
    pub(super) has_padding: bool,
    /// The blocks, unless the hull has no gaps. Empty if they are unknown, in which case the hull is used instead.
    gaps: Option<Arc<[Block]>>,
}

impl Layout {
    pub(super) const EMPTY: Self =
        Self { size: 0, extent: 0, hull: (0, 0), is_bytes: false, has_padding: false, gaps: None };

    /// The blocks that hold its data and nothing else; none if they are not known.
    pub(super) fn exact_blocks(&self) -> &[Block] {
        self.gaps.as_deref().unwrap_or(core::slice::from_ref(&self.hull))
    }

    /// Blocks that cover its data.
    pub(super) fn covering_blocks(&self) -> &[Block] {
        self.gaps.as_deref().filter(|blocks| !blocks.is_empty()).unwrap_or(core::slice::from_ref(&self.hull))
    }

    /// Whether consecutive elements form one range without gaps.
    #[inline]
    pub(super) fn is_contiguous(&self) -> bool {
        self.gaps.is_none() && self.extent == self.size as isize
    }
}

/// Incremented whenever the program frees a datatype, because the library may then reuse the handle.
static GENERATION: AtomicU64 = AtomicU64::new(1);

/// `MPI_Type_free`.
pub(super) unsafe fn free(call: &Call<'_>) -> i32 {
    GENERATION.fetch_add(1, Ordering::AcqRel);
    // SAFETY: the program's argument.
    unsafe { call.real() }
}

/// The layouts that one thread has used last: handle, generation and layout.
#[derive(Debug, Default)]
pub(super) struct Cache([(usize, u64, Layout); 16]);

/// The layout of a datatype.
///
/// # Safety
/// `datatype` must be a valid handle.
#[inline]
pub(super) unsafe fn layout(library: &Library, datatype: usize) -> Layout {
    let (generation, index) = (GENERATION.load(Ordering::Acquire), datatype.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 60);
    if let (known, since, found) = &per_thread().layouts.borrow().0[index]
        && (*known, *since) == (datatype, generation)
    {
        return found.clone();
    }
    let detail = match role() {
        // A derived trace must have the checksums of the trace that it follows.
        _ if gaps::are_left() || holds_order() => Detail::MessageOrder,
        role if role.stores() => Detail::All,
        _ => Detail::Sample,
    };
    // SAFETY: guaranteed by the caller.
    let found = unsafe { decode(library, datatype, detail) };
    per_thread().layouts.borrow_mut().0[index] = (datatype, generation, found.clone());
    found
}

/// The size, extent and hull of a datatype, with its hull as its only block.
pub(super) unsafe fn measure(library: &Library, datatype: usize) -> Layout {
    let (mut layout, mut lower_bound) = (Layout::EMPTY, 0isize);
    // SAFETY: the caller passes a valid handle; each output has eight bytes.
    unsafe {
        library.call(Helper::TypeSize, [datatype, out(&mut layout.size)]);
        library.call(Helper::TypeExtent, [datatype, out(&mut lower_bound), out(&mut layout.extent)]);
        library.call(Helper::TypeTrueExtent, [datatype, out(&mut layout.hull.0), out(&mut layout.hull.1)]);
    }
    if layout.size == 0 {
        layout.hull = (0, 0);
    }
    layout
}

/// Which blocks of a datatype are wanted.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Detail {
    /// Those that a checksum samples, and one more that may be incomplete.
    Sample,
    All,
    /// Also those of a datatype without gaps, which may still permute its bytes.
    MessageOrder,
}

/// Changes whenever a handle may have got another meaning.
pub(super) fn generation() -> u64 {
    GENERATION.load(Ordering::Acquire)
}

/// The layout whose blocks are in the order in which a message has them.
///
/// # Safety
/// `datatype` must be a valid handle.
pub(super) unsafe fn in_message_order(library: &Library, datatype: usize) -> Layout {
    // SAFETY: the caller guarantees it.
    unsafe { decode(library, datatype, Detail::MessageOrder) }
}

#[cold]
unsafe fn decode(library: &Library, datatype: usize, detail: Detail) -> Layout {
    // SAFETY: the caller passes a valid handle.
    let mut layout = unsafe { measure(library, datatype) };
    // SAFETY: as above.
    let constructor = unsafe { Constructor::of(library, datatype, detail) };
    layout.has_padding = match &constructor {
        Some(constructor) => constructor.children.iter().any(|child| child.has_padding),
        // SAFETY: as above.
        None => unsafe { is_long_double(library, datatype) },
    };
    if layout.size == layout.hull.1 {
        let has_bytes = |it: &Constructor| it.children.iter().any(|child| child.is_bytes);
        layout.is_bytes = constructor.as_ref().map_or(layout.size == 1, has_bytes);
        if detail != Detail::MessageOrder || constructor.is_none() {
            return layout;
        }
    }
    let most = if detail == Detail::Sample { SAMPLED_BLOCKS + 1 } else { usize::MAX };
    let blocks = constructor.and_then(|constructor| constructor.blocks(library, most));
    if detail == Detail::MessageOrder && blocks.as_deref() == Some(&[layout.hull]) {
        return layout;
    }
    layout.gaps = Some(blocks.unwrap_or_default().into());
    layout
}

/// Whether a predefined datatype is `long double`, its complex form or its pair with an `int`.
unsafe fn is_long_double(library: &Library, datatype: usize) -> bool {
    /// The largest `MPI_MAX_OBJECT_NAME` of the three ABIs.
    const NAME_BYTES: usize = 128;
    const PART: &[u8] = b"LONG_DOUBLE";
    let mut name = [0u8; NAME_BYTES];
    // SAFETY: the caller passes a valid handle, and there is room for the name and its length.
    unsafe { library.call(Helper::TypeName, [datatype, out(&mut name), out(&mut 0i32)]) };
    name.windows(PART.len()).any(|part| part == PART)
}

/// How a derived datatype was made.
struct Constructor {
    combiner: Combiner,
    /// The constructor's numeric arguments, in the order of its prototype.
    numbers: Vec<isize>,
    children: Vec<Layout>,
}

/// The combiner of a datatype, and how many integers, addresses, large counts and datatypes describe it.
unsafe fn envelope(library: &Library, datatype: usize) -> (Option<Combiner>, [usize; 4]) {
    let ([mut ints, mut addresses, mut large, mut types], mut combiner) = ([0usize; 4], 0i32);
    let (ints_at, addresses_at, types_at) = (out(&mut ints), out(&mut addresses), out(&mut types));
    // SAFETY: the caller passes a valid handle. An `int` fills the lower half of a zeroed word.
    unsafe {
        if library.has(Helper::TypeEnvelopeLarge) {
            let arguments = [datatype, ints_at, addresses_at, out(&mut large), types_at, out(&mut combiner)];
            library.call(Helper::TypeEnvelopeLarge, arguments);
        } else {
            library.call(Helper::TypeEnvelope, [datatype, ints_at, addresses_at, types_at, out(&mut combiner)]);
        }
    }
    (library.abi.combiner(combiner), [ints, addresses, large, types])
}

impl Constructor {
    unsafe fn of(library: &Library, datatype: usize, detail: Detail) -> Option<Self> {
        // SAFETY: the caller passes a valid handle, and each array has the length that the envelope asks for.
        unsafe {
            let (combiner, [ints, addresses, large, types]) = envelope(library, datatype);
            let combiner = combiner.filter(|&combiner| combiner != Combiner::Named)?;
            let (mut small, mut wide, mut handles) =
                (vec![0i32; ints], vec![0isize; addresses + large], vec![0usize; types]);
            let [small_at, wide_at, handles_at] = [
                small.as_mut_ptr().expose_provenance(),
                wide.as_mut_ptr().expose_provenance(),
                handles.as_mut_ptr().expose_provenance(),
            ];
            if large > 0 {
                let large_at = wide_at + addresses * size_of::<isize>();
                let arguments = [datatype, ints, addresses, large, types, small_at, wide_at, large_at, handles_at];
                library.call(Helper::TypeContentsLarge, arguments);
            } else {
                library.call(Helper::TypeContents, [datatype, ints, addresses, types, small_at, wide_at, handles_at]);
            }
            let child = |index| {
                let address = library.element(handles_at, index);
                let (handle, layout) =
                    (library.read_handle(address), decode(library, library.read_handle(address), detail));
                // With an unknown combiner the handle may be a predefined one, which must not be freed.
                if envelope(library, handle).0.is_some_and(|combiner| combiner != Combiner::Named) {
                    library.call(Helper::TypeFree, [address]);
                }
                layout
            };
            let children = (0..types).map(child).collect();
            let mut numbers: Vec<isize> = small.iter().map(|&number| number as isize).chain(wide).collect();
            if combiner == Combiner::Subarray && large > 0 {
                // The order is the last argument, but one of the integers.
                numbers[1..].rotate_left(1);
            }
            Some(Self { combiner, numbers, children })
        }
    }

    /// The first `most` blocks; `None` if those of a child are not known.
    fn blocks(&self, library: &Library, most: usize) -> Option<Vec<Block>> {
        if self.children.iter().any(|child| child.exact_blocks().is_empty()) {
            return None;
        }
        let (first, numbers) = (self.children.first()?, &self.numbers[..]);
        if self.combiner == Combiner::Subarray {
            return Some(flatten(
                subarray_rows(numbers, library.abi.order_c).map(|(at, length)| (first, at * first.extent, length)),
                most,
            ));
        }
        let count = match self.combiner {
            Combiner::Dup | Combiner::Resized | Combiner::Contiguous => 1,
            _ => numbers[0] as usize,
        };
        let run = |index: usize| match self.combiner {
            Combiner::Named | Combiner::Subarray | Combiner::Dup | Combiner::Resized => (first, 0, 1),
            Combiner::Contiguous => (first, 0, numbers[0]),
            Combiner::Vector => (first, index as isize * numbers[2] * first.extent, numbers[1]),
            Combiner::Hvector => (first, index as isize * numbers[2], numbers[1]),
            Combiner::Indexed => (first, numbers[1 + count + index] * first.extent, numbers[1 + index]),
            Combiner::Hindexed => (first, numbers[1 + count + index], numbers[1 + index]),
            Combiner::IndexedBlock => (first, numbers[2 + index] * first.extent, numbers[1]),
            Combiner::HindexedBlock => (first, numbers[2 + index], numbers[1]),
            Combiner::Struct => (&self.children[index], numbers[1 + count + index], numbers[1 + index]),
        };
        Some(flatten((0..count).map(run), most))
    }
}

/// The rows of a subarray along its fastest dimension: the index of each one's first element, and its length. `numbers`
/// are the arguments of `MPI_Type_create_subarray`.
fn subarray_rows(numbers: &[isize], order_c: i32) -> impl Iterator<Item = (isize, isize)> {
    let rank = numbers[0] as usize;
    // Size, size of the subarray and start, with the fastest dimension first.
    let mut dimensions: Vec<[isize; 3]> =
        (1..=rank).map(|at| [0, 1, 2].map(|part| numbers[at + part * rank])).collect();
    if numbers[1 + 3 * rank] == order_c as isize {
        dimensions.reverse();
    }
    let rows: isize = dimensions[1..].iter().map(|&[_, length, _]| length).product();
    (0..rows).map(move |mut row| {
        let [mut stride, length, mut first] = dimensions[0];
        for &[size, length, start] in &dimensions[1..] {
            first += (start + row % length) * stride;
            (row, stride) = (row / length, stride * size);
        }
        (first, length)
    })
}

/// The first `most` blocks of runs of elements, each run with its layout, offset and length. Neighbours are merged.
fn flatten<'a>(runs: impl Iterator<Item = (&'a Layout, isize, isize)>, most: usize) -> Vec<Block> {
    let mut blocks: Vec<Block> = Vec::new();
    for (offset, length) in runs.flat_map(|(layout, at, count)| ranges(layout, at, count as usize)) {
        let is_full = blocks.len() == most;
        match blocks.last_mut() {
            _ if length == 0 => {}
            Some(last) if last.0 + last.1 as isize == offset => last.1 += length,
            _ if is_full => break,
            _ => blocks.push((offset, length)),
        }
    }
    blocks
}

/// Blocks that cover `count` elements, the first of which is at `at`.
pub(super) fn ranges(layout: &Layout, at: isize, count: usize) -> impl Iterator<Item = Block> {
    let (elements, repeated) = if layout.is_contiguous() { (1, count) } else { (count, 1) };
    (0..elements as isize).flat_map(move |element| {
        let start = at.wrapping_add(element * layout.extent);
        layout.covering_blocks().iter().map(move |&(offset, length)| (start.wrapping_add(offset), length * repeated))
    })
}

#[cfg(test)]
mod tests {
    use super::{Layout, flatten, subarray_rows};

    const INT: Layout = Layout { size: 4, extent: 4, hull: (0, 4), is_bytes: false, has_padding: false, gaps: None };

    #[test]
    fn runs_of_elements_become_merged_blocks() {
        let spaced = Layout { extent: 8, ..INT };
        let runs = || [(&INT, 0, 2), (&INT, 8, 1), (&INT, 40, 0), (&spaced, 16, 2)].into_iter();
        assert_eq!(flatten(runs(), usize::MAX), [(0, 12), (16, 4), (24, 4)]);
        assert_eq!(flatten(runs(), 2), [(0, 12), (16, 4)]);
    }

    #[test]
    fn a_subarray_is_walked_in_either_order() {
        // A 4 by 5 array, of which 2 by 3 elements from (1, 2).
        let rows = |order| subarray_rows(&[2, 4, 5, 2, 3, 1, 2, order], 0).collect::<Vec<_>>();
        assert_eq!(rows(0), [(7, 3), (12, 3)]);
        assert_eq!(rows(1), [(9, 2), (13, 2), (17, 2)]);
    }
}
