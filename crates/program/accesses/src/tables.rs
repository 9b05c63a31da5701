//! Tracks the lines that must never pass the inline check: watched lines, and lines that share their shadow index with
//! other memory.
//!
//! A check passes when a line's bits are set, so it is enough never to set them. Every access to such a line then takes
//! the slow path, which consults these tables: first a filter that emitted code can read, then the exact set.
//!
//! *Shared indices.* Lines with the same index are a multiple of 64 GiB apart. Each 4 MiB region of the window belongs
//! to the first memory that was mapped there. If other memory maps to the same region, the region becomes contested,
//! and its lines are logged together with their bytes instead of using the shadow. Bits that were set earlier could
//! hide an access to the new memory. So the host reports each mapping before the program can access it
//! ([`Tables::cover`]), and ends the calling thread's segment if a region became contested.
//!
//! Other threads keep their bits until their own segments end. Before then, they can reach the new memory only through
//! an address that they read in a race with the thread that published it.

use crate::layout::{LINE_BITS, WINDOW_BITS};
use core::ops::Range;
use core::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use core::sync::atomic::{AtomicU16, AtomicU32, AtomicU64};

/// Log2 of the size of a region.
pub(crate) const REGION_BITS: u32 = 22;
const REGIONS: usize = 1 << (WINDOW_BITS - REGION_BITS);
/// Log2 of the number of bits in the filter of watched lines.
pub(crate) const FILTER_BITS: u32 = 17;
/// Multiplier for Fibonacci hashing, close to 2^64 divided by the golden ratio (Knuth, *The Art of Computer
/// Programming* 3, 6.4).
pub(crate) const HASH_MULTIPLIER: u64 = 0x9E37_79B9_7F4A_7C15;
/// The owner value of a region to which memory from more than one window maps.
const CONTESTED: u16 = u16::MAX;
/// An empty slot in the set of watched lines.
const FREE: u64 = 0;

/// The state that all threads of a process share. It must only ever be used with one [`Accesses`](crate::Accesses).
pub struct Tables {
    /// [`SOME_WATCHED`] and [`SOME_CONTESTED`].
    special: AtomicU32,
    /// Incremented whenever a line is watched or a region becomes contested.
    changes: AtomicU32,
    /// The owner of each region: the address bits above the window plus one, or 0 if there is none.
    owners: [AtomicU16; REGIONS],
    contested: [AtomicU64; REGIONS / 64],
    filter: [AtomicU64; 1 << (FILTER_BITS - 6)],
    /// Instructions whose accessed bytes are unknown. Each entry has a mnemonic in its upper bits and an execution
    /// count in its lower bits.
    pub(crate) unknown: [AtomicU64; UNKNOWN],
}

/// Flag: at least one line is watched.
pub(crate) const SOME_WATCHED: u8 = 1;
/// Flag: at least one region is contested.
pub(crate) const SOME_CONTESTED: u8 = 2;
/// Maximum number of distinct unknown mnemonics that are counted.
const UNKNOWN: usize = 64;
/// Width of the count in an entry of `unknown`.
pub(crate) const COUNT_BITS: u32 = 48;

impl Default for Tables {
    fn default() -> Self {
        Self::new()
    }
}

impl Tables {
    /// Creates tables with nothing mapped and nothing watched. They take 50 KiB, so put them in a static or on the
    /// heap.
    #[allow(clippy::large_stack_arrays)] // Built at compile time, or directly in their final location.
    pub const fn new() -> Self {
        Self {
            special: AtomicU32::new(0),
            changes: AtomicU32::new(0),
            owners: [const { AtomicU16::new(0) }; REGIONS],
            contested: [const { AtomicU64::new(0) }; REGIONS / 64],
            filter: [const { AtomicU64::new(0) }; 1 << (FILTER_BITS - 6)],
            unknown: [const { AtomicU64::new(0) }; UNKNOWN],
        }
    }

    /// The addresses that emitted code reads: the `special` flags, the filter, and the bitmap of contested regions.
    pub(crate) fn addresses(&self) -> [u64; 3] {
        let pointers = [self.special.as_ptr().addr(), self.filter.as_ptr().addr(), self.contested.as_ptr().addr()];
        pointers.map(|address| address as u64)
    }

    /// Registers a new mapping of `range`, which must not have been accessed yet. Returns `true` if it makes a region
    /// contested, in which case the calling thread's segment must end now.
    ///
    /// A range that is larger than the window is ignored, because it is a reservation of which only parts will be used.
    /// The caller may cover those parts when they are used. Memory that is never covered is claimed when a segment that
    /// touched it is taken.
    pub fn cover(&self, range: &Range<u64>) -> bool {
        if range.end - range.start > 1 << WINDOW_BITS {
            return false;
        }
        let mut shared = false;
        for region in range.start >> REGION_BITS..range.end.div_ceil(1 << REGION_BITS) {
            shared |= self.claim(region << REGION_BITS);
        }
        shared
    }

    /// Claims the region of `address` for its window. Returns whether that made the region contested.
    #[inline(always)]
    pub(crate) fn claim(&self, address: u64) -> bool {
        let (region, owner) = (region_of(address), (address >> WINDOW_BITS) as u16 + 1);
        self.owners[region].load(Relaxed) != owner && self.claim_for(region, owner)
    }

    #[cold]
    fn claim_for(&self, region: usize, owner: u16) -> bool {
        match self.owners[region].compare_exchange(0, owner, Relaxed, Relaxed) {
            Err(other) if other != owner && other != CONTESTED => {
                self.owners[region].store(CONTESTED, Relaxed);
                self.contested[region / 64].fetch_or(1 << (region % 64), Relaxed);
                self.change(SOME_CONTESTED);
                true
            }
            _ => false,
        }
    }

    fn change(&self, what: u8) {
        self.special.fetch_or(what.into(), Release);
        self.changes.fetch_add(1, Release);
    }

    /// Has accesses reported again that the sink has answered with [`Later::Ignore`](crate::Later::Ignore), starting with
    /// each thread's next segment.
    pub fn forget_ignored(&self) {
        self.change(0);
    }

    /// Whether no other memory shares the shadow of line `number`, so that its bytes can be made sticky.
    pub fn may_keep(&self, number: u64) -> bool {
        !self.is_contested(number << LINE_BITS)
    }

    /// A counter that increases whenever a line is watched or a region becomes contested.
    pub fn changes(&self) -> u64 {
        self.changes.load(Acquire).into()
    }

    /// Whether the line that contains `address` shares its index with other memory.
    pub(crate) fn is_contested(&self, address: u64) -> bool {
        let region = region_of(address);
        self.contested[region / 64].load(Relaxed) >> (region % 64) & 1 != 0
    }

    /// Counts one execution of an instruction whose accessed bytes are unknown.
    pub(crate) fn count_unknown(&self, mnemonic: u16) {
        let new = u64::from(mnemonic) << COUNT_BITS;
        let is_mine = |entry: u64| entry == 0 || entry >> COUNT_BITS == u64::from(mnemonic);
        for slot in &self.unknown {
            let counted = slot.try_update(Relaxed, Relaxed, |entry| {
                is_mine(entry).then(|| if entry == 0 { new + 1 } else { entry + 1 })
            });
            if counted.is_ok() {
                return;
            }
        }
    }

    /// Adds line `number` to the filter of watched lines.
    pub(crate) fn admit(&self, number: u64) {
        let bit = filter_bit(number);
        self.filter[bit / 64].fetch_or(1 << (bit % 64), Relaxed);
        self.change(SOME_WATCHED);
    }

    /// Whether the line passes the filter. There are false positives but no false negatives.
    pub(crate) fn may_be_watched(&self, number: u64) -> bool {
        let bit = filter_bit(number);
        self.special.load(Acquire) & u32::from(SOME_WATCHED) != 0
            && self.filter[bit / 64].load(Relaxed) >> (bit % 64) & 1 != 0
    }
}

fn region_of(address: u64) -> usize {
    (address >> REGION_BITS) as usize % REGIONS
}

fn filter_bit(number: u64) -> usize {
    (number.wrapping_mul(HASH_MULTIPLIER) >> (64 - FILTER_BITS)) as usize
}

/// The set of watched line numbers, in the caller's memory.
///
/// It uses open addressing. Entries are never removed, so lookups need no lock.
pub(crate) struct Watched<'t>(pub(crate) &'t [AtomicU64]);

/// Error: the set of watched lines is full.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Full;

impl Watched<'_> {
    fn probes(&self, number: u64) -> impl Iterator<Item = &AtomicU64> {
        let first = number.wrapping_mul(HASH_MULTIPLIER) >> 20;
        (0..self.0.len()).map(move |n| &self.0[(first as usize + n) % self.0.len()])
    }

    /// Inserts a line. Line 0 is never mapped, so 0 can mark an empty slot.
    pub(crate) fn insert(&self, number: u64) -> Result<(), Full> {
        for slot in self.probes(number) {
            match slot.compare_exchange(FREE, number, Relaxed, Relaxed) {
                Ok(_) => return Ok(()),
                Err(there) if there == number => return Ok(()),
                Err(_) => {}
            }
        }
        Err(Full)
    }

    pub(crate) fn lines(&self) -> impl Iterator<Item = u64> {
        self.0.iter().map(|slot| slot.load(Relaxed)).filter(|&line| line != FREE)
    }

    pub(crate) fn contains(&self, number: u64) -> bool {
        let mut used = self.probes(number).map(|slot| slot.load(Relaxed)).take_while(|&there| there != FREE);
        used.any(|there| there == number)
    }
}

const _: () = assert!(LINE_BITS < REGION_BITS && REGIONS.is_multiple_of(64));

#[cfg(test)]
mod tests {
    use super::{Full, Tables, Watched};
    use core::sync::atomic::AtomicU64;

    #[test]
    fn memory_in_the_same_region_of_another_window_contests_it() {
        let tables = Tables::new();
        let (low, high) = (0x5555_5555_4000, 0x7FF5_5555_4000);
        assert!(!tables.cover(&(low..low + 0x10_0000)));
        assert!(!tables.cover(&(low + 0x1000..low + 0x20_0000)), "the same once more");
        assert!(!tables.is_contested(low));
        assert!(!tables.cover(&(high + (4 << 22)..high + (5 << 22))), "far enough away");
        assert!(tables.cover(&(high..high + 1)));
        assert!(tables.is_contested(low) && tables.is_contested(high) && !tables.is_contested(low + (1 << 22)));
        assert!(!tables.cover(&(high..high + 1)), "it is contested already");
    }

    #[test]
    fn watched_lines_are_found_and_others_not() {
        let slots = [const { AtomicU64::new(0) }; 8];
        let (tables, watched) = (Tables::new(), Watched(&slots));
        for number in 1..=8 {
            assert!(!watched.contains(number) && !tables.may_be_watched(number));
            assert_eq!(watched.insert(number), Ok(()));
            tables.admit(number);
        }
        assert!((1..=8).all(|number| watched.contains(number) && tables.may_be_watched(number)));
        assert_eq!((watched.insert(8), watched.insert(9)), (Ok(()), Err(Full)));
        assert!(!watched.contains(9));
    }
}
