//! Checksums of writes that may hold redacted values, for which a replay has letters `x`.
//!
//! A recording looks for the values in each write, and takes the checksum as if they were those letters. The same bytes
//! may also be there by chance, or come from a recorded input, and the replay then writes them unchanged. So the record
//! lists the places, and the replay substitutes the letters there too. It compares all other bytes.
//!
//! A value may be split between two buffers. A part of it counts only from [`PART_BYTES_MIN`] on. A shorter part would
//! often match by chance, and its place would then reveal the first or last letters of the value.

use relive_order::ByteChecksum;
use relive_trace::pattern::PLACEHOLDER;

/// The most places that the record of one write lists.
pub(super) const PLACES_MAX: usize = 32;
const PART_BYTES_MIN: usize = 4;
/// Once the list is full, only matches of this length are substituted, because they do not happen by chance.
const CERTAIN_BYTES_MIN: usize = 8;
/// The substituted bytes are added to the checksum in blocks of this size.
const BLOCK_BYTES: usize = 256;

/// An offset in the bytes of a write, and a length.
pub(super) type Place = [u32; 2];

/// The places of redacted values in one write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Places {
    pub(super) count: u32,
    pub(super) list: [Place; PLACES_MAX],
}

impl Places {
    pub(super) const NONE: Self = Self { count: 0, list: [[0; 2]; PLACES_MAX] };

    pub(super) fn used(&self) -> &[Place] {
        &self.list[..self.count as usize]
    }

    /// Adds a place that begins at or after all others. Returns whether there was room.
    fn add(&mut self, offset: usize, length: usize) -> bool {
        let (offset, length) = (offset as u32, length as u32);
        if let Some([start, covered]) = self.list[..self.count as usize].last_mut()
            && offset <= *start + *covered
        {
            *covered = (*covered).max(offset + length - *start);
            return true;
        }
        let Some(free) = self.list.get_mut(self.count as usize) else { return false };
        *free = [offset, length];
        self.count += 1;
        true
    }
}

/// The checksum of a sequence of single bytes.
#[derive(Debug)]
pub(super) struct Substituted {
    checksum: ByteChecksum,
    block: [u8; BLOCK_BYTES],
    /// The number of bytes so far.
    offset: usize,
}

impl Substituted {
    pub(super) const fn new() -> Self {
        Self { checksum: ByteChecksum::new(), block: [0; BLOCK_BYTES], offset: 0 }
    }

    fn push(&mut self, byte: u8) {
        self.block[self.offset % BLOCK_BYTES] = byte;
        self.offset += 1;
        if self.offset.is_multiple_of(BLOCK_BYTES) {
            self.checksum.add(&self.block);
        }
    }

    /// Recording: adds the next buffer of a write, and notes in `places` where it holds `values`.
    pub(super) fn add_searched(&mut self, buffer: &[u8], values: &Values<'_>, places: &mut Places) {
        let mut hidden_until = 0;
        for (index, &byte) in buffer.iter().enumerate() {
            let length = values.longest_at(buffer, index);
            if length > 0 && (places.add(self.offset, length) || length >= CERTAIN_BYTES_MIN) {
                hidden_until = hidden_until.max(index + length);
            }
            self.push(if index < hidden_until { PLACEHOLDER } else { byte });
        }
    }

    /// Replay: adds the next buffer of a write whose record has `places`.
    pub(super) fn add_known(&mut self, buffer: &[u8], mut places: &[Place]) {
        for &byte in buffer {
            let offset = self.offset as u64;
            while places.first().is_some_and(|&[start, length]| u64::from(start) + u64::from(length) <= offset) {
                places = &places[1..];
            }
            let is_hidden = places.first().is_some_and(|&[start, _]| u64::from(start) <= offset);
            self.push(if is_hidden { PLACEHOLDER } else { byte });
        }
    }

    pub(super) fn finish(mut self) -> u32 {
        self.checksum.add(&self.block[..self.offset % BLOCK_BYTES]);
        self.checksum.finish()
    }
}

/// The redacted values.
#[derive(Debug)]
pub(super) struct Values<'a> {
    /// Each value, with a NUL after it.
    all: &'a [u8],
    /// Whether some value begins with this byte.
    is_first: [bool; 256],
}

impl<'a> Values<'a> {
    pub(super) fn new(all: &'a [u8]) -> Self {
        let mut values = Self { all, is_first: [false; 256] };
        for value in values.each() {
            values.is_first[usize::from(value[0])] = true;
        }
        values
    }

    fn each(&self) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        self.all.split(|&byte| byte == 0).filter(|value| !value.is_empty())
    }

    /// The length of the longest value, or part of one, that begins at `index`; 0 if there is none.
    fn longest_at(&self, buffer: &[u8], index: usize) -> usize {
        if index > 0 && !self.is_first[usize::from(buffer[index])] {
            return 0;
        }
        let rest = &buffer[index..];
        let mut longest = 0;
        for value in self.each() {
            // The buffer may begin in the middle of a value.
            let skipped_max = if index == 0 { value.len() - 1 } else { 0 };
            for skipped in 0..=skipped_max {
                let length = rest.len().min(value.len() - skipped);
                let is_enough = length == value.len() || length >= PART_BYTES_MIN;
                if is_enough
                    && length > longest
                    && rest[0] == value[skipped]
                    && rest[..length] == value[skipped..][..length]
                {
                    longest = length;
                }
            }
        }
        longest
    }
}

#[cfg(test)]
mod tests {
    use super::{PLACES_MAX, Places, Substituted, Values};

    /// Whether a replay that writes `replayed` passes the check of a recording that wrote `recorded`.
    fn passes(recorded: &[&str], replayed: &[&str]) -> bool {
        let values = Values::new(b"hunter2-hunter2\x001\0");
        let (mut first, mut second, mut places) = (Substituted::new(), Substituted::new(), Places::NONE);
        for buffer in recorded {
            first.add_searched(buffer.as_bytes(), &values, &mut places);
        }
        for buffer in replayed {
            second.add_known(buffer.as_bytes(), places.used());
        }
        first.finish() == second.finish()
    }

    #[test]
    fn only_the_bytes_of_a_value_may_differ() {
        assert!(passes(&["a hunter2-hunter2 b"], &["a xxxxxxxxxxxxxxx b"]));
        assert!(passes(&["a hunter2-hunter2 b"], &["a hunter2-hunter2 b"]));
        assert!(!passes(&["a hunter2-hunter2 b"], &["a xxxxxxxxxxxxxxx c"]));
        assert!(!passes(&["a hunter2 b"], &["a xxxxxxx b"]));
        assert!(passes(&["FLAG=1 of 10"], &["FLAG=x of 10"]));
        assert!(!passes(&["FLAG=1 of 10"], &["FLAG=x of 12"]));
    }

    #[test]
    fn a_value_may_be_split() {
        assert!(passes(&["a hunt", "er2-hu", "nter2 b"], &["a xxxx", "xxxxxx", "xxxxx b"]));
        assert!(!passes(&["a hun"], &["a xxx"]), "so short a part has no place");
    }

    #[test]
    fn more_values_than_places_still_pass() {
        let many = |line: &str| line.repeat(3 * PLACES_MAX);
        assert!(passes(&[&many("1 hunter2-hunter2\n")], &[&many("1 xxxxxxxxxxxxxxx\n")]));
    }
}
