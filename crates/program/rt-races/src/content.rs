//! Captures the value that an access reads or writes.
//!
//! The value is fetched only when the access is saved, because most accesses to racing bytes are duplicates.

use alloc::vec::Vec;
use core::ops::Range;
use relive_accesses::Stored;
use relive_dbi::read_own_memory;
use relive_happens_before::AccessTracker;

/// The maximum number of lines saved for one access.
const LINES_MAX: usize = 16;
const LINE_BYTES: u64 = 64;

/// Where the value of an access can be found.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Content {
    /// The value is not available.
    Unknown,
    /// The access stands for the use of a synchronisation object, and has no value.
    Object,
    /// The instruction drops the value: the compiler has moved the load out of a branch that is not taken.
    Discarded,
    /// The value is in memory.
    Memory,
    /// The value follows from the operands of the instruction, whose access starts at the given address.
    Stored(u64, Stored),
}

impl Content {
    /// Copies the accessed bytes from `address` on into `into`. Returns false if they are unknown.
    pub(super) fn at(&self, address: u64, into: &mut [u8]) -> bool {
        match self {
            Self::Unknown | Self::Object | Self::Discarded => false,
            Self::Memory => read_own_memory(address, into) == into.len(),
            Self::Stored(start, stored) => stored.at(address.wrapping_sub(*start), into),
        }
    }
}

/// The saved value of one access.
#[derive(Clone, Debug, Default)]
pub(super) struct SavedValue {
    /// The whole value, if the access has at most eight bytes.
    pub(super) value: Option<u64>,
    /// See [`Content::Object`].
    pub(super) is_object: bool,
    /// For a larger access, the watched lines with the accessed bytes filled in.
    lines: Vec<(u64, [u8; LINE_BYTES as usize])>,
}

impl SavedValue {
    pub(super) fn of(content: &Content, range: &Range<u64>, detail: &AccessTracker) -> Self {
        let bytes = (range.end - range.start) as usize;
        if matches!(content, Content::Unknown | Content::Object) {
            return Self { is_object: matches!(content, Content::Object), ..Self::default() };
        }
        if bytes <= 8 {
            let mut word = [0; 8];
            let known = content.at(range.start, &mut word[..bytes]);
            return Self { value: known.then(|| u64::from_le_bytes(word)), ..Self::default() };
        }
        let mut lines = Vec::new();
        for line in detail.watched_lines(range).take(LINES_MAX) {
            let (start, end) = (range.start.max(line * LINE_BYTES), range.end.min(line * LINE_BYTES + LINE_BYTES));
            let mut there = [0; LINE_BYTES as usize];
            let part = &mut there[(start % LINE_BYTES) as usize..][..(end - start) as usize];
            if content.at(start, part) {
                lines.push((line, there));
            }
        }
        Self { lines, ..Self::default() }
    }

    /// The saved contents of the first contiguous run of racing bytes in a line.
    pub(super) fn racing(&self, line: u64, bytes: u64) -> &[u8] {
        let first = bytes.trailing_zeros();
        let count = (bytes >> first).trailing_ones();
        let found = self.lines.iter().find(|(number, _)| *number == line);
        found.map_or(&[], |(_, there)| &there[first as usize..][..count as usize])
    }
}

#[cfg(test)]
mod tests {
    use super::{Content, SavedValue};
    use relive_happens_before::AccessTracker;

    #[test]
    fn only_watched_lines_are_saved() {
        let memory: Vec<u8> = (0..200).collect();
        let start = (memory.as_ptr().addr() as u64).next_multiple_of(64);
        let line = start / 64;
        let mut detail = AccessTracker::new();
        detail.watch(line + 1, 0b111 << 5, 0);
        let first = start + 8;
        let kept = SavedValue::of(&Content::Memory, &(first..start + 100), &detail);
        assert_eq!(kept.value, None);
        let there = |address: u64| memory[(address - memory.as_ptr().addr() as u64) as usize];
        assert_eq!(kept.racing(line + 1, 0b11 << 5), [there(start + 69), there(start + 70)]);
        assert!(kept.racing(line, 1 << 10).is_empty());
        let short = SavedValue::of(&Content::Memory, &(start + 64..start + 66), &detail);
        assert_eq!(short.value, Some(u64::from(there(start + 64)) | u64::from(there(start + 65)) << 8));
        assert_eq!(SavedValue::of(&Content::Memory, &(16..24), &detail).value, None);
        assert_eq!(SavedValue::of(&Content::Unknown, &(first..first + 4), &detail).value, None);
    }
}
