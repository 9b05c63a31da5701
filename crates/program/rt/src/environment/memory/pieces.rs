//! The parts of a mapped file that hold data. The record of a mapping stores these and leaves out the holes.
//!
//! Each piece is stored as its offset in the mapping and its length, eight bytes each, followed by its bytes. Before
//! format 18 a record had only the bytes of one piece, which began with the mapping.

use super::address_space::AddressSpace;
use super::shared_files::each_extent;
use crate::gate::replay::syscalls::{self as replayed, Filler};
use crate::state::control;
use core::ops::Range;
use relive_sys::linux::constants::PAGE;
use relive_sys::linux::syscall::number::MMAP;
use relive_sys::sync::lock::{Guard, Lock};

/// If a file has more pieces, the smallest holes between them are stored as data.
const COUNT: usize = 1 << 14;

#[derive(Clone, Copy, Debug)]
#[repr(C)]
struct Piece {
    start: usize,
    length: usize,
}

/// The pieces of one mapping, in ascending order.
pub(crate) struct Pieces {
    all: [Piece; COUNT],
    count: usize,
    /// Pieces with a hole of at most this size between them are joined.
    joined_bytes: usize,
}

static PIECES: Lock<Pieces> = Lock::new(Pieces::NONE);

/// Locks the process's list, and empties it. Requiring the address-space lock ensures that a child never inherits the
/// list locked.
pub(super) fn hold(_space: &mut AddressSpace) -> Guard<'_, Pieces> {
    let mut pieces = PIECES.lock();
    (pieces.count, pieces.joined_bytes) = (0, 0);
    pieces
}

impl Pieces {
    #[expect(clippy::large_stack_arrays, reason = "it is the value of a static")]
    const NONE: Self = Self { all: [Piece { start: 0, length: 0 }; COUNT], count: 0, joined_bytes: 0 };

    /// Adds the data among the `held` bytes of a file from `offset` on.
    pub(super) fn find(&mut self, fd: u32, offset: u64, held: usize) {
        each_extent(fd, offset, held, &mut |extent| self.add(extent));
    }

    /// Adds a range that lies after all others.
    pub(super) fn add(&mut self, range: Range<usize>) {
        while self.count == COUNT {
            self.joined_bytes = (2 * self.joined_bytes).max(PAGE);
            for index in 0..core::mem::take(&mut self.count) {
                let Piece { start, length } = self.all[index];
                self.append(start..start + length);
            }
        }
        if !range.is_empty() {
            self.append(range);
        }
    }

    fn append(&mut self, range: Range<usize>) {
        if let Some(last) = self.all[..self.count].last_mut()
            && range.start <= last.start + last.length + self.joined_bytes
        {
            last.length = range.end - last.start;
        } else {
            self.all[self.count] = Piece { start: range.start, length: range.len() };
            self.count += 1;
        }
    }

    /// The size of the pieces in a record.
    pub(super) fn stored_bytes(&self) -> usize {
        self.all[..self.count].iter().map(|piece| size_of::<Piece>() + piece.length).sum()
    }

    /// Calls `visit` with the address and length of each range to record, for the mapping at `address`.
    pub(super) fn visit(&self, address: usize, visit: &mut dyn FnMut(usize, usize)) {
        for piece in &self.all[..self.count] {
            visit(core::ptr::from_ref(piece).addr(), size_of::<Piece>());
            visit(address + piece.start, piece.length);
        }
    }
}

/// The range of the next piece in a record of a mapping of `length` bytes. Its bytes come next in `filler`.
pub(super) fn next(filler: &mut Filler, length: usize) -> Option<Range<usize>> {
    if filler.left() == 0 {
        return None;
    }
    let mut piece = Piece { start: 0, length: filler.left() };
    if !control::quirks().stores_mappings_in_one_piece {
        // SAFETY: the destination is a local of this size, which consists of integers.
        unsafe { filler.fill((&raw mut piece).addr(), size_of::<Piece>()) };
    }
    let end = piece.start.saturating_add(piece.length);
    if !filler.is_complete() || piece.length > filler.left() || end > length.next_multiple_of(PAGE) {
        replayed::diverge(MMAP);
    }
    Some(piece.start..end)
}

#[cfg(test)]
mod tests {
    use super::{COUNT, PAGE, PIECES};

    #[test]
    fn too_many_pieces_lose_their_smallest_holes_and_no_data() {
        let mut pieces = PIECES.lock();
        let starts = (0..COUNT).flat_map(|pair| [pair << 20, (pair << 20) + 2 * PAGE]).take(COUNT + 2);
        starts.for_each(|start| pieces.add(start..start + PAGE));
        assert_eq!(pieces.count, COUNT / 2 + 1);
        for (pair, piece) in pieces.all[..pieces.count].iter().enumerate() {
            assert_eq!((piece.start, piece.length), (pair << 20, 3 * PAGE));
        }
    }
}
