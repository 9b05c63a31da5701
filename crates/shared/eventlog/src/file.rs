//! The layout of a log file, which all processes of one replay share.
//!
//! The first page is the header, as 64-bit words. Chunks of whole pages follow. A chunk belongs to one writer, and
//! starts with the writer's index and the chunk's size as 32-bit words. Its records follow, and then zeros.

/// The size of the header, and the unit of chunks.
pub use relive_sys::linux::constants::PAGE;
/// The bytes before the first record of a chunk.
pub const CHUNK_HEADER_BYTES: usize = 8;
/// The first word of the file: `relvlog` and the version of the format.
pub const VERSION: u64 = u64::from_le_bytes(*b"relvlog\x07");

/// The indices of the header's words.
pub mod word {
    /// [`super::VERSION`].
    pub const VERSION: usize = 0;
    /// The offset of the next chunk. Writers advance it atomically.
    pub const NEXT: usize = 1;
    /// The frequency of the time stamp counter, in ticks per millisecond.
    pub const TICKS_PER_MS: usize = 2;
    /// Not zero if a writer could not get a chunk, so that records are missing.
    pub const IS_TRUNCATED: usize = 3;
}

/// The header of an empty log.
pub fn header(ticks_per_ms: u64) -> [u8; PAGE] {
    let mut page = [0; PAGE];
    for (index, value) in [(word::VERSION, VERSION), (word::NEXT, PAGE as u64), (word::TICKS_PER_MS, ticks_per_ms)] {
        page.as_chunks_mut().0[index] = value.to_le_bytes();
    }
    page
}

/// The header word with this index, or 0 if `file` is too short.
pub fn read_word(file: &[u8], index: usize) -> u64 {
    file.as_chunks().0.get(index).map_or(0, |word| u64::from_le_bytes(*word))
}

/// The chunks of `file` in the order of their allocation: the writer's index, and the records.
pub fn chunks(file: &[u8]) -> impl Iterator<Item = (u32, &[u8])> {
    let mut rest = file.get(PAGE..).unwrap_or_default();
    core::iter::from_fn(move || {
        loop {
            let header = u64::from_le_bytes(*rest.first_chunk()?);
            let (writer, size) = (header as u32, (header >> 32) as usize);
            let chunk = rest.split_off(..size.max(PAGE).min(rest.len()))?;
            // A process may be killed between allocating a chunk and writing its header.
            if size != 0 {
                return Some((writer, &chunk[CHUNK_HEADER_BYTES..]));
            }
        }
    })
}
