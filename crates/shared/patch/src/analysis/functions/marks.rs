//! A bitmap with one bit for each byte of a part of a file.
//!
//! It caches address-taken code and the jump targets of a function. Both are computed once, and queried a hundred
//! thousand times in a compiler's library.

use core::ops::Range;
use relive_sys::linux::syscall::{self, MAP_PRIVATE_ANONYMOUS};

/// A set of offsets within a range. Its memory is reused for the next range.
#[derive(Debug)]
pub(crate) struct OffsetSet {
    bits: usize,
    length: usize,
    range: Range<usize>,
}

impl OffsetSet {
    pub(crate) const NONE: Self = Self { bits: 0, length: 0, range: 0..0 };

    /// Clears the set and makes it cover `range`. Returns `None` if memory runs out.
    pub(crate) fn start(&mut self, range: Range<usize>) -> Option<()> {
        let length = range.len().div_ceil(8);
        if length > self.length {
            // Grow geometrically: a new mapping for each slightly larger function would be slow.
            let wanted = length.next_power_of_two().max(1 << 12);
            let bits = usize::try_from(syscall::mmap(wanted, MAP_PRIVATE_ANONYMOUS, -1, 0)).ok()?;
            drop(core::mem::replace(self, Self { bits, length: wanted, range }));
            return Some(());
        }
        let used = self.range.len().div_ceil(8);
        self.bytes_mut()[..used].fill(0);
        self.range = range;
        Some(())
    }

    fn bytes(&self) -> &[u8] {
        match self.bits {
            0 => &[],
            // SAFETY: `self` owns this zero-initialised mapping of `length` bytes.
            bits => unsafe { core::slice::from_raw_parts(bits as *const u8, self.length) },
        }
    }

    fn bytes_mut(&mut self) -> &mut [u8] {
        match self.bits {
            0 => &mut [],
            // SAFETY: as above, and `self` is borrowed mutably.
            bits => unsafe { core::slice::from_raw_parts_mut(bits as *mut u8, self.length) },
        }
    }

    /// Marks `offset`, if it lies in the range.
    pub(crate) fn mark(&mut self, offset: usize) {
        if self.range.contains(&offset) {
            let at = offset - self.range.start;
            self.bytes_mut()[at / 8] |= 1 << (at % 8);
        }
    }

    /// Whether any of `offsets` is marked.
    pub(crate) fn any(&self, offsets: Range<usize>) -> bool {
        let bytes = self.bytes();
        let from = offsets.start.max(self.range.start)..offsets.end.min(self.range.end);
        from.map(|offset| offset - self.range.start).any(|at| bytes[at / 8] >> (at % 8) & 1 != 0)
    }
}

impl Drop for OffsetSet {
    fn drop(&mut self) {
        if self.bits != 0 {
            // SAFETY: `self` owns the mapping, and no borrow of it is left.
            unsafe { syscall::munmap(self.bits, self.length) };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::OffsetSet;

    #[test]
    fn marks_are_those_of_their_range_and_gone_with_it() {
        let mut marks = OffsetSet::NONE;
        assert!(!marks.any(0..100));
        marks.mark(3);
        assert!(!marks.any(0..100), "there is no range yet");
        for (start, end) in [(1000, 1017), (7, 80_000), (500, 501)] {
            marks.start(start..end).unwrap();
            assert!(!marks.any(0..usize::MAX), "{start}");
            for at in [start - 1, start, end - 1, end] {
                marks.mark(at);
            }
            assert!(marks.any(start..start + 1) && marks.any(end - 1..end) && marks.any(0..end));
            assert!(!marks.any(0..start) && !marks.any(end..usize::MAX) && !marks.any(start + 1..end - 1));
        }
    }
}
