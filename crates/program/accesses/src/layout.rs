//! The layout of a thread's shadow memory and logs, relative to the gs base.
//!
//! ```text
//! filter       in exact mode, one byte per line: the line may be watched
//! sites        in exact mode, for each instruction the address at which it is not reported
//! plain        cache of regions with no watched or contested line, indexed by their low bits
//! spill area   the translator's, including the tool's slots
//! touched      one bit per byte: read or written
//! gap          a page that stays zero
//! log          lines touched in this segment, each as an address within it
//! recent       recently logged locked keys, indexed by a hash of the address
//! locked log   accesses of locked instructions, as keys (see `LockedBytes`)
//! written      one bit per byte: written
//! ```
//!
//! A 64-byte line has one 64-bit shadow word, and adjacent lines have adjacent words. A load at any shadow byte
//! therefore gives the bits of the next 64 bytes. A load that runs past the end of the window reads the gap.
//!
//! The distance from the touched bits to the written bits is a power of two that no index contains, plus
//! [`SKEW_BYTES`]. One instruction and a different displacement thus lead from one to the other. A line's index is its
//! number modulo the 64 GiB window. The `tables` module explains how lines that share an index are handled.
//!
//! All of this is reserved but not committed. One page of shadow covers 32 KiB of the program's memory.

use crate::descriptor::Kind;
use relive_dbi::{AREA_BYTES, Gpr, Operand, Reserve};

/// Log2 of the size of a line.
pub(crate) const LINE_BITS: u32 = 6;
/// Log2 of the size of the window. Lines that are a multiple of the window apart share an index.
pub(crate) const WINDOW_BITS: u32 = 36;
/// The address bits that form a line's index.
pub(crate) const INDEX_MASK: u64 = ((1 << WINDOW_BITS) - 1) & !((1 << LINE_BITS) - 1);
/// The address bits that select a shadow byte.
pub(crate) const BYTE_MASK: u64 = ((1 << WINDOW_BITS) - 1) & !7;

const SHADOW_BYTES: usize = 1 << (WINDOW_BITS - 3);
/// Log2 of the distance from the touched shadow to the written shadow, without [`SKEW_BYTES`].
pub(crate) const WRITTEN_BIT: u8 = WINDOW_BITS as u8 - 2;
const GAP_BYTES: usize = 4096;
/// Size of the line log, enough for a segment that touches 8 GiB.
pub(crate) const LOG_BYTES: usize = 1 << 30;
/// Number of entries in the table of recently logged locked keys.
pub(crate) const RECENT: usize = 1024;
const LOCKED_LOG_BYTES: usize = 1 << 20;

/// Size of a thread's cache of plain regions: those known, in this segment, to have no watched or contested line. The
/// heaps of different threads are a multiple of many regions apart, so in a small cache they would evict each other at
/// every lock.
pub(crate) const PLAIN_COUNT: usize = 512;
pub(crate) const PLAIN: isize = -8 * PLAIN_COUNT as isize;
/// The number of site slots, and of lines after which the filter repeats (see the `filter` module).
pub(crate) const SITE_COUNT: usize = 4096;
pub(crate) const FILTER_LINES: usize = 1 << 18;
pub(crate) const SITES: isize = PLAIN - 8 * SITE_COUNT as isize;
pub(crate) const FILTER: isize = SITES - FILTER_LINES as isize;
pub(crate) const TOUCHED: isize = AREA_BYTES as isize;
const WRITTEN: isize = TOUCHED + (1 << WRITTEN_BIT) + SKEW_BYTES;
/// Extra distance between a line's two shadow words. With equal low address bits they would have the same set and tag
/// in the L1 cache and evict each other, and a load of one would wait for a store to the other.
const SKEW_BYTES: isize = 39 * 64;
/// The start of the line log. `LOG_END` is its end.
pub(crate) const LOG: isize = TOUCHED + (SHADOW_BYTES + GAP_BYTES) as isize;
pub(crate) const LOG_END: isize = LOG + LOG_BYTES as isize;
pub(crate) const RECENT_KEYS: isize = LOG_END;
pub(crate) const LOCKED_LOG: isize = RECENT_KEYS + 8 * RECENT as isize;
pub(crate) const LOCKED_LOG_END: isize = LOCKED_LOG + LOCKED_LOG_BYTES as isize;

/// The memory that each thread needs around its spill area. It ends with another gap.
pub(crate) const RESERVE: Reserve = Reserve {
    before: FILTER.unsigned_abs(),
    after: (1 << WRITTEN_BIT) + SKEW_BYTES as usize + SHADOW_BYTES + GAP_BYTES,
};

const _: () = assert!(LOCKED_LOG_END <= WRITTEN && WINDOW_BITS < 40);
const _: () = assert!(SKEW_BYTES % 64 == 0 && SKEW_BYTES % 4096 != 0, "the skew is whole lines but not whole pages");

/// Indices of the tool's slots in the spill area.
pub(crate) mod word {
    /// [`INDEX_MASK`](super::INDEX_MASK), for `pext`.
    pub(crate) const MASK: usize = 0;
    /// The address of the access whose check failed.
    pub(crate) const ADDRESS: usize = 1;
    /// The packed [`Descriptor`](crate::descriptor::Descriptor) of that access.
    pub(crate) const WHAT: usize = 2;
    /// The write pointer of the line log.
    pub(crate) const LOG_NEXT: usize = 3;
    pub(crate) const LOG_END: usize = 4;
    pub(crate) const LOCKED_NEXT: usize = 5;
    pub(crate) const LOCKED_END: usize = 6;
    /// The address of the flags in [`Tables`](crate::Tables) that say whether any line is watched or contested.
    pub(crate) const SPECIAL: usize = 7;
    /// This and the next two: the address of the watched-line filter, its hash multiplier, and the address of the
    /// bitmap of contested regions.
    pub(crate) const FILTER: usize = 8;
    pub(crate) const SPREAD: usize = 9;
    pub(crate) const CONTESTED: usize = 10;
    /// The address of the table of recently logged locked keys.
    pub(crate) const RECENT: usize = 11;
    /// For an access of an unusual size, the bitmap of its bytes, starting at its address.
    pub(crate) const SPAN: usize = 12;
    /// The key of a locked access, without the address part.
    pub(crate) const KEY: usize = 13;
    /// [`BYTE_MASK`](super::BYTE_MASK) for `pext`, or its shifted form for `and`.
    pub(crate) const BYTE_MASK: usize = 14;
    /// Three masks, with a bit for every second, fourth and eighth byte.
    pub(crate) const ELEMENTS: usize = 15;
    /// Masks of n low bits, for n = 1, 2 and every multiple of 4 up to 64.
    pub(crate) const SPANS: usize = 18;
    pub(crate) const SPAN_COUNT: usize = 18;
    /// The offset of the most recent log entry for a line without shadow, or 0.
    pub(crate) const LAST_WITH_BYTES: usize = SPANS + SPAN_COUNT;
    /// How often the thread has reached each of the counted instructions.
    pub(crate) const PASSES: usize = LAST_WITH_BYTES + 1;
    /// The tables' change count when the cache of [plain](super::PLAIN) regions was last cleared.
    pub(crate) const CHANGES: usize = PASSES + crate::COUNTED;
    /// The start and end of the library whose functions are tracked.
    pub(crate) const LIBRARY: usize = CHANGES + 1;
    pub(crate) const LIBRARY_END: usize = LIBRARY + 1;
    /// The stack pointer at the `ret` of the tracked call, or 0 if no call is being tracked.
    pub(crate) const RETURNS: usize = LIBRARY_END + 1;
    /// The tracked call's function number, followed by its arguments and the first two words of its `va_list`.
    pub(crate) const FUNCTION: usize = RETURNS + 1;
    pub(crate) const ARGUMENTS: usize = FUNCTION + 1;
    pub(crate) const LIST: usize = ARGUMENTS + crate::calls::ARGUMENTS;
    /// The start of the sink's per-line metadata, and the mask that turns an address into an offset in it.
    pub(crate) const METADATA: usize = LIST + 2;
    pub(crate) const METADATA_MASK: usize = METADATA + 1;
    /// The log position up to which a line's metadata is prefetched as soon as the line is logged.
    pub(crate) const PREFETCH_END: usize = METADATA_MASK + 1;
    /// What is added to an address in a site slot: always the first, and the second too if the slot holds only for the
    /// segment.
    pub(crate) const LASTING_SALT: usize = PREFETCH_END + 1;
    pub(crate) const SEGMENT_SALT: usize = LASTING_SALT + 1;
    /// The address of the sink's bitmap of synchronisation variables.
    pub(crate) const VARIABLES: usize = SEGMENT_SALT + 1;
}

/// The index of the line that contains `address`.
pub(crate) const fn index(address: u64) -> u64 {
    (address & INDEX_MASK) >> LINE_BITS
}

/// The offset of a line's touched bits.
pub(crate) const fn touched(index: u64) -> isize {
    TOUCHED + index as isize * 8
}

/// The offset of a line's written bits.
pub(crate) const fn written(index: u64) -> isize {
    WRITTEN + index as isize * 8
}

/// The displacement from the gs base for the shadow of this kind of access. For writes, it excludes what
/// [`to_written`](crate::check::to_written) adds to the index.
pub(crate) const fn begin(kind: Kind) -> i32 {
    match kind {
        Kind::Write => (TOUCHED + SKEW_BYTES) as i32,
        Kind::Read | Kind::Locked => TOUCHED as i32,
    }
}

/// The memory operand for one of the tool's slots.
pub(crate) const fn tool(word: usize) -> Operand {
    relive_dbi::tool_word(word)
}

/// The operand for the entry of the plain-region cache whose index is in `low`.
pub(crate) fn plain_at(low: Gpr) -> Operand {
    Operand::area_indexed(low, 8, PLAIN as i32)
}

/// A mask of the low `count` bits, at most 64.
pub(crate) const fn ones(count: u32) -> u64 {
    if count >= 64 { u64::MAX } else { (1 << count) - 1 }
}

/// The number of set bits in the slot `SPANS + number`.
pub(crate) const fn span_bytes(number: usize) -> u32 {
    if number < 2 { number as u32 + 1 } else { (number as u32 - 1) * 4 }
}

/// The slot that holds a mask of `bytes` low bits, if there is one.
pub(crate) const fn span_word(bytes: u32) -> Option<usize> {
    match bytes {
        1 | 2 => Some(word::SPANS + bytes as usize - 1),
        4..=64 if bytes.is_multiple_of(4) => Some(word::SPANS + bytes as usize / 4 + 1),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::{span_bytes, span_word, word};

    #[test]
    fn each_span_has_its_word() {
        for number in 0..word::SPAN_COUNT {
            assert_eq!(span_word(span_bytes(number)), Some(word::SPANS + number));
        }
        assert_eq!(span_bytes(word::SPAN_COUNT - 1), 64);
        assert!([0, 3, 6, 10, 65, 68].into_iter().all(|bytes| span_word(bytes).is_none()));
    }
}
