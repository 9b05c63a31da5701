//! Cache lines of 64 bytes, the unit in which accesses are logged and remembered, and conversions between lines and
//! address ranges.

use core::ops::Range;

/// A segment's accesses to one 64-byte line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Line {
    /// The line's address divided by 64.
    pub number: u64,
    /// The bytes that were read: bit `i` stands for byte `i`.
    pub read: u64,
    /// The bytes that were written.
    pub written: u64,
}

/// The size of a line.
pub const LINE_BYTES: u64 = 64;
/// The number of lines in a page, the unit in which memory use is counted.
pub(crate) const PAGE_LINES: u64 = 64;

/// Splits an address range into line numbers, each with the mask of its bytes that lie in the range.
pub fn split_lines(range: Range<u64>) -> impl Iterator<Item = (u64, u64)> {
    let lines = if range.is_empty() { 0..0 } else { range.start / LINE_BYTES..(range.end - 1) / LINE_BYTES + 1 };
    lines.map(move |number| {
        let first = range.start.saturating_sub(number * LINE_BYTES);
        let last = (range.end - 1 - number * LINE_BYTES).min(LINE_BYTES - 1);
        (number, u64::MAX << first & u64::MAX >> (LINE_BYTES - 1 - last))
    })
}

/// The mask of those bytes of `line` that lie in `range`.
#[must_use]
pub fn bytes_of(line: u64, range: &Range<u64>) -> u64 {
    let start = line * LINE_BYTES;
    let part = range.start.max(start)..range.end.min(start.saturating_add(LINE_BYTES));
    split_lines(part).map(|(_, bytes)| bytes).next().unwrap_or(0)
}

/// The inverse of [`split_lines`]: converts a line's byte mask to address ranges, in ascending order.
pub fn ranges(line: u64, bytes: u64) -> impl Iterator<Item = Range<u64>> {
    let mut at = 0;
    core::iter::from_fn(move || {
        let left = bytes.checked_shr(at).filter(|&left| left != 0)?;
        let start = at + left.trailing_zeros();
        at = start + (bytes >> start).trailing_ones();
        let first = line.wrapping_mul(LINE_BYTES);
        Some(first.wrapping_add(u64::from(start))..first.wrapping_add(u64::from(at)))
    })
}

#[cfg(test)]
mod tests {
    use super::{ranges, split_lines};
    use proptest::prelude::*;
    use std::collections::BTreeSet;
    use std::vec::Vec;

    #[test]
    fn a_range_ends_within_a_line_or_at_its_end() {
        assert_eq!(split_lines(0..64).collect::<Vec<_>>(), [(0, u64::MAX)]);
        assert_eq!(split_lines(62..65).collect::<Vec<_>>(), [(0, 3 << 62), (1, 1)]);
        assert_eq!(split_lines(7..7).count(), 0);
        assert_eq!(split_lines(Range { start: 8, end: 7 }).count(), 0);
        assert_eq!(split_lines(u64::MAX - 1..u64::MAX).collect::<Vec<_>>(), [(u64::MAX / 64, 1 << 62)]);
    }

    #[test]
    fn bytes_are_ranges() {
        let of = |bytes| ranges(2, bytes).map(|range| (range.start - 128, range.end - 128)).collect::<Vec<_>>();
        assert_eq!(of(0), []);
        assert_eq!(of(u64::MAX), [(0, 64)]);
        assert_eq!(of(0b1110_0110), [(1, 3), (5, 8)]);
        assert_eq!(of(1 << 63), [(63, 64)]);
    }

    use core::ops::Range;

    proptest! {
        #[test]
        fn pieces_are_the_bytes_of_the_range(start in 0..1000u64, length in 0..1000u64) {
            let bytes: BTreeSet<u64> = split_lines(start..start + length)
                .flat_map(|(line, mask)| (0..64).filter(move |i| mask >> i & 1 == 1).map(move |i| line * 64 + i))
                .collect();
            prop_assert_eq!(bytes, (start..start + length).collect::<BTreeSet<_>>());
        }
    }
}
