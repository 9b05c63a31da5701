//! Where the bytes of one payload lie in memory, in the order of the message. A replay cannot ask the library about
//! datatypes.

use super::put;
use crate::buffers::Span;
use crate::{datatype, per_thread};
use alloc::vec::Vec;
use core::slice;
use relive_rt::state::opaque;
use relive_tape::varint;

/// A payload is hashed in chunks of this size, so it is part of the trace format.
const CHUNK_BYTES: usize = 64 << 10;

/// Blocks of one length at equal distances.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Row {
    address: usize,
    bytes: usize,
    count: usize,
    stride: usize,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Place {
    rows: Vec<Row>,
}

impl Place {
    /// The first `bytes` of the data of `span`. `None` if the blocks of its datatype are not known.
    pub(super) fn of(span: &Span, bytes: usize) -> Option<Self> {
        if span.layout.exact_blocks().is_empty() {
            return None;
        }
        let mut left = bytes;
        let blocks = datatype::ranges(&span.layout, span.address as isize, span.count).map_while(|(address, most)| {
            let taken = most.min(left);
            left -= taken;
            (taken > 0).then_some((address as usize, taken))
        });
        Some(Self::of_blocks(blocks))
    }

    pub(super) fn of_blocks(blocks: impl Iterator<Item = (usize, usize)>) -> Self {
        let mut rows: Vec<Row> = Vec::new();
        for (address, bytes) in blocks {
            match rows.last_mut() {
                Some(last) if last.count == 1 && last.address + last.bytes == address => last.bytes += bytes,
                Some(last) if last.count == 1 && last.bytes == bytes => {
                    (last.count, last.stride) = (2, address.wrapping_sub(last.address));
                }
                Some(last) if last.bytes == bytes && last.block(last.count) == address => last.count += 1,
                _ => rows.push(Row { address, bytes, count: 1, stride: 0 }),
            }
        }
        Self { rows }
    }

    /// The address and the length of each block.
    pub(super) fn blocks(&self) -> impl Iterator<Item = (usize, usize)> {
        self.rows.iter().flat_map(|row| (0..row.count).map(|index| (row.block(index), row.bytes)))
    }

    pub(super) fn bytes(&self) -> usize {
        self.rows.iter().map(|row| row.bytes * row.count).sum()
    }

    /// # Safety
    /// The place must be readable.
    pub(super) unsafe fn hash(&self) -> u64 {
        let mut hash = 0;
        // SAFETY: guaranteed by the caller.
        unsafe { self.each_chunk(|chunk| hash = super::hash::of(hash, chunk)) };
        hash
    }

    /// Like [`Self::hash`], for a buffer that the library has not read yet. A fault in it then counts as a crash of the
    /// library, which a replay does not repeat.
    ///
    /// # Safety
    /// The program must have passed the place to the library, to be read.
    pub(super) unsafe fn hash_as_library(&self) -> u64 {
        let (mut chunk, mut hash) = (per_thread().chunk.take(), 0);
        opaque::enter();
        // SAFETY: guaranteed by the caller.
        unsafe { self.each_chunk_in(&mut chunk, |chunk| hash = super::hash::of(hash, chunk)) };
        opaque::leave();
        per_thread().chunk.set(chunk);
        hash
    }

    /// Calls `visit` with the payload's consecutive chunks.
    ///
    /// # Safety
    /// The place must be readable.
    pub(super) unsafe fn each_chunk(&self, visit: impl FnMut(&[u8])) {
        let mut chunk = per_thread().chunk.take();
        // SAFETY: guaranteed by the caller.
        unsafe { self.each_chunk_in(&mut chunk, visit) };
        per_thread().chunk.set(chunk);
    }

    /// Gathers the chunks in `chunk` where they are not contiguous.
    unsafe fn each_chunk_in(&self, chunk: &mut Vec<u8>, mut visit: impl FnMut(&[u8])) {
        // SAFETY: guaranteed by the caller.
        let block = |(address, bytes)| unsafe { slice::from_raw_parts(address as *const u8, bytes) };
        if let [Row { address, bytes, count: 1, .. }] = self.rows[..] {
            return block((address, bytes)).chunks(CHUNK_BYTES).for_each(visit);
        }
        chunk.clear();
        for mut rest in self.blocks().map(block) {
            while let Some(fitting) = rest.split_off(..CHUNK_BYTES - chunk.len()) {
                chunk.extend_from_slice(fitting);
                visit(chunk);
                chunk.clear();
            }
            chunk.extend_from_slice(rest);
        }
        if !chunk.is_empty() {
            visit(chunk);
        }
    }

    /// Lets `read` supply the payload's consecutive chunks. Returns `false` as soon as that does.
    ///
    /// # Safety
    /// The place must be memory that may be overwritten.
    pub(super) unsafe fn fill(&self, mut read: impl FnMut(&mut [u8]) -> bool) -> bool {
        // SAFETY: guaranteed by the caller.
        let block = |(address, bytes)| unsafe { slice::from_raw_parts_mut(address as *mut u8, bytes) };
        if let [Row { address, bytes, count: 1, .. }] = self.rows[..] {
            return read(block((address, bytes)));
        }
        let (mut chunk, mut used, mut unread) = (per_thread().chunk.take(), 0, self.bytes());
        chunk.clear();
        for mut rest in self.blocks().map(block) {
            while !rest.is_empty() {
                if used == chunk.len() {
                    chunk.resize(unread.min(CHUNK_BYTES), 0);
                    (used, unread) = (0, unread - chunk.len());
                    if !read(&mut chunk) {
                        return false;
                    }
                }
                let bytes = rest.len().min(chunk.len() - used);
                rest[..bytes].copy_from_slice(&chunk[used..used + bytes]);
                (rest, used) = (&mut rest[bytes..], used + bytes);
            }
        }
        per_thread().chunk.set(chunk);
        true
    }

    pub(super) fn write(&self, into: &mut Vec<u8>) {
        put(into, self.rows.len() as u64);
        let mut last = 0usize;
        for row in &self.rows {
            put(into, varint::zigzag(row.address.wrapping_sub(last) as i64));
            put(into, row.bytes as u64);
            put(into, row.count as u64);
            if row.count > 1 {
                put(into, varint::zigzag(row.stride as i64));
            }
            last = row.address;
        }
    }

    /// Takes what [`Self::write`] has written. Returns `None` if the bytes are damaged.
    pub(super) fn take(rest: &mut &[u8]) -> Option<Self> {
        let mut next = || varint::read(rest).ok();
        let (mut rows, mut address, mut total) = (Vec::new(), 0usize, 0usize);
        for _ in 0..next()? {
            address = address.wrapping_add(varint::unzigzag(next()?) as usize);
            let (bytes, count) = (next()? as usize, next()? as usize);
            let stride = if count > 1 { varint::unzigzag(next()?) as usize } else { 0 };
            total = total.checked_add(bytes.checked_mul(count)?)?;
            rows.push(Row { address, bytes, count, stride });
        }
        Some(Self { rows })
    }
}

impl Row {
    fn block(&self, index: usize) -> usize {
        self.address.wrapping_add(self.stride.wrapping_mul(index))
    }
}

#[cfg(test)]
mod tests {
    use super::Place;

    #[test]
    fn neighbours_are_joined_and_a_column_is_one_row() {
        let whole = Place::of_blocks([(100, 8), (108, 8), (116, 4)].into_iter());
        assert_eq!(whole.blocks().collect::<Vec<_>>(), [(100, 20)]);
        let blocks: Vec<_> = (0..1000).rev().map(|index| (4096 + 64 * index, 8)).chain([(7, 1)]).collect();
        let column = Place::of_blocks(blocks.iter().copied());
        assert_eq!((column.rows.len(), column.bytes()), (2, 8001));
        assert_eq!(column.blocks().collect::<Vec<_>>(), blocks);
    }
}
