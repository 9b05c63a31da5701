//! Byte strings that move to a temporary file when they are long, so that reading a trace takes bounded memory.
//!
//! A process has one such file, the *spool*. A long string is a mapped region of it. Readers see a slice, and say which
//! part they have passed, whose pages then leave the process. A replayed program maps the spool too. If the spool cannot
//! be written, a string stays in memory.

mod region;

use region::Region;
pub use region::spool;
use std::fmt;
use std::ops::{Deref, Range};
use std::sync::Arc;

/// A [`Writer`] keeps less than this in memory.
const BUFFER_BYTES: usize = 64 << 10;
/// The unit in which pages are dropped.
const BLOCK_BYTES: usize = 256 << 10;

#[derive(Clone)]
enum Storage {
    Memory(Vec<u8>),
    Spooled { region: Arc<Region>, length: usize },
}

/// A byte string that can only get shorter.
#[derive(Clone)]
pub struct Bytes(Storage);

impl Bytes {
    /// The string without bytes.
    pub const EMPTY: Self = Self(Storage::Memory(Vec::new()));

    /// Its offset in the [`spool`], if it lies there.
    pub fn spool_offset(&self) -> Option<u64> {
        match &self.0 {
            Storage::Memory(_) => None,
            Storage::Spooled { region, .. } => Some(region.offset()),
        }
    }

    /// Keeps the first `kept` bytes.
    pub fn truncate(&mut self, kept: usize) {
        match &mut self.0 {
            Storage::Memory(bytes) => bytes.truncate(kept),
            Storage::Spooled { length, .. } => *length = kept.min(*length),
        }
    }

    /// Notes that a reader has moved over the bytes at the offsets `read`. They stay readable.
    #[inline]
    pub fn passed(&self, read: Range<usize>) {
        let Storage::Spooled { region, length } = &self.0 else { return };
        let first = read.start / BLOCK_BYTES;
        let end = if read.end == *length { read.end } else { read.end / BLOCK_BYTES * BLOCK_BYTES };
        if read.start < end {
            // The last record of the block before may have been read again after its pages were dropped.
            region.drop_pages(first.saturating_sub(1) * BLOCK_BYTES..end);
        }
    }

    /// Calls `visit` with each part of the string in turn.
    pub fn each_block(&self, visit: impl FnMut(&[u8])) {
        self.each_block_in(0..self.len(), visit);
    }

    /// The same for the bytes at the offsets `range`.
    pub fn each_block_in(&self, range: Range<usize>, mut visit: impl FnMut(&[u8])) {
        for (block, start) in self[range.clone()].chunks(BLOCK_BYTES).zip((range.start..).step_by(BLOCK_BYTES)) {
            visit(block);
            self.passed(start..start + block.len());
        }
    }
}

impl Deref for Bytes {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match &self.0 {
            Storage::Memory(bytes) => bytes,
            Storage::Spooled { region, length } => &region.written()[..*length],
        }
    }
}

impl Default for Bytes {
    fn default() -> Self {
        Self::EMPTY
    }
}

impl From<Vec<u8>> for Bytes {
    fn from(bytes: Vec<u8>) -> Self {
        Self(Storage::Memory(bytes))
    }
}

impl PartialEq for Bytes {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl Eq for Bytes {}

impl fmt::Debug for Bytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (**self).fmt(f)
    }
}

/// Builds a [`Bytes`] from its start.
#[derive(Debug, Default)]
pub struct Writer {
    region: Option<Region>,
    /// What follows the bytes in the region.
    buffer: Vec<u8>,
    /// The length that the string will probably reach.
    expected: usize,
    has_failed: bool,
}

impl Writer {
    /// A writer for about `expected` bytes, which then need not move to a larger region.
    pub fn expecting(expected: usize) -> Self {
        Self { expected, ..Self::default() }
    }

    /// The number of bytes so far.
    pub fn position(&self) -> usize {
        self.region.as_ref().map_or(0, |region| region.written().len()) + self.buffer.len()
    }

    /// Appends `bytes`.
    #[inline]
    pub fn push(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
        if self.buffer.len() >= BUFFER_BYTES && !self.has_failed {
            self.flush();
        }
    }

    /// Keeps the first `kept` bytes.
    pub fn truncate(&mut self, kept: usize) {
        let spooled = self.position() - self.buffer.len();
        self.buffer.truncate(kept.saturating_sub(spooled));
        if let Some(region) = &mut self.region {
            region.truncate(kept);
        }
    }

    /// Ends the string.
    pub fn finish(mut self) -> Bytes {
        if self.region.is_some() {
            self.flush();
        }
        let length = self.position();
        match self.region {
            Some(region) => Bytes(Storage::Spooled { region: Arc::new(region), length }),
            None => self.buffer.into(),
        }
    }

    fn flush(&mut self) {
        if self.try_flush().is_some() {
            return self.buffer.clear();
        }
        self.has_failed = true;
        if let Some(region) = self.region.take() {
            self.buffer = [region.written(), &self.buffer].concat();
        }
    }

    fn try_flush(&mut self) -> Option<()> {
        /// The unused part of a region takes no space, and a larger factor copies less.
        const GROWTH: usize = 4;
        let needed = self.position();
        if self.region.as_ref().is_none_or(|region| region.capacity() < needed) {
            let mut larger = Region::new(if needed <= self.expected { self.expected } else { needed * GROWTH })?;
            if let Some(old) = &self.region {
                for (block, start) in old.written().chunks(BLOCK_BYTES).zip((0..).step_by(BLOCK_BYTES)) {
                    larger.append(block)?;
                    old.drop_pages(start..start + block.len());
                }
            }
            self.region = Some(larger);
        }
        self.region.as_mut()?.append(&self.buffer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::FileExt;

    #[test]
    fn strings_that_grow_side_by_side_keep_their_bytes() {
        let mut writers: [(Writer, Vec<u8>); 3] = Default::default();
        for round in 0..3000_usize {
            for (number, (writer, expected)) in writers.iter_mut().enumerate() {
                let part = vec![(round + number) as u8; 1 + number * 300];
                writer.push(&part);
                expected.extend(part);
                if round == 2000 {
                    writer.truncate(expected.len() / 2);
                    expected.truncate(expected.len() / 2);
                }
            }
        }
        for (writer, expected) in writers {
            let bytes = writer.finish();
            let mut visited = Vec::new();
            bytes.each_block(|block| visited.extend_from_slice(block));
            assert!(visited == expected && *bytes == *expected);
            assert_eq!(bytes.spool_offset().is_some(), expected.len() >= BUFFER_BYTES);
            if let Some(offset) = bytes.spool_offset() {
                visited.fill(0);
                spool().unwrap().read_exact_at(&mut visited, offset).unwrap();
                assert!(visited == expected);
            }
        }
    }
}
