//! Looks up exported symbols in the mapped dynamic tables of one ELF object.
//!
//! In contrast, [`crate::image::real_symbol`] asks the dynamic linker, which finds the first definition of a name in
//! any library.

use crate::linux::constants::{PT_DYNAMIC, PT_LOAD};
use core::ops::Range;

const DT_HASH: u64 = 4;
const DT_STRTAB: u64 = 5;
const DT_SYMTAB: u64 = 6;
const DT_GNU_HASH: u64 = 0x6FFF_FEF5;

/// The dynamic symbol table of a mapped library or of the vDSO.
#[derive(Clone, Copy, Debug)]
pub struct Exports {
    /// The load bias, which is added to the object's virtual addresses.
    bias: usize,
    pub(super) symbols: usize,
    strings: usize,
    /// The addresses of the two kinds of hash table, or 0.
    hash: usize,
    gnu_hash: usize,
}

unsafe fn read<T: Copy>(address: usize) -> T {
    // SAFETY: guaranteed by the caller.
    unsafe { (address as *const T).read_unaligned() }
}

impl Exports {
    /// Reads the dynamic tables of the ELF object at `start`.
    ///
    /// # Safety
    /// `start` must be the ELF header of an object that the kernel or the dynamic linker has mapped, and that stays
    /// mapped.
    pub unsafe fn at(start: usize) -> Self {
        let mut image = Self { bias: start, symbols: 0, strings: 0, hash: 0, gnu_hash: 0 };
        let mut dynamic = None;
        // SAFETY: a well-formed ELF image; offsets are those of its 64-bit headers.
        unsafe {
            let (headers, size, count) =
                (start + read::<u64>(start + 32) as usize, read::<u16>(start + 54), read::<u16>(start + 56));
            for header in (0..usize::from(count)).map(|i| headers + i * usize::from(size)) {
                let (offset, address) = (read::<u64>(header + 8) as usize, read::<u64>(header + 16) as usize);
                match read::<u32>(header) {
                    // The first segment begins with the headers.
                    PT_LOAD if offset == 0 => image.bias = start.wrapping_sub(address),
                    PT_DYNAMIC => dynamic = Some(address),
                    _ => {}
                }
            }
            let mut entry = dynamic.map_or(0, |address| image.bias.wrapping_add(address));
            while entry != 0 && read::<u64>(entry) != 0 {
                let value = read::<u64>(entry + 8) as usize;
                // The dynamic linker makes these addresses absolute in the objects it loads, but not in the vDSO.
                let value = if value < image.bias { image.bias.wrapping_add(value) } else { value };
                match read::<u64>(entry) {
                    DT_SYMTAB => image.symbols = value,
                    DT_STRTAB => image.strings = value,
                    DT_HASH => image.hash = value,
                    DT_GNU_HASH => image.gnu_hash = value,
                    _ => {}
                }
                entry += 16;
            }
        }
        image
    }

    /// The address of the dynamic symbol table, and its number of entries.
    pub fn symbol_table(&self) -> (usize, usize) {
        // SAFETY: the object's own hash tables.
        let count = unsafe {
            match (self.hash, self.gnu_hash) {
                (0, 0) => 0,
                (0, table) => GnuHash::at(table).count(),
                (table, _) => read::<u32>(table + 4) as usize,
            }
        };
        (self.symbols, count)
    }

    /// The addresses of the entries that may define `name`.
    pub(crate) fn candidates(&self, name: &[u8]) -> impl Iterator<Item = usize> {
        const SYMBOL_BYTES: usize = 24;
        let indices = match self.gnu_hash {
            0 => 0..self.symbol_table().1,
            // SAFETY: the object's own hash table.
            table => unsafe { GnuHash::at(table).chain_of(name) },
        };
        indices.map(|index| self.symbols + index * SYMBOL_BYTES)
    }

    /// The address of the dynamic string table.
    pub(crate) fn string_table(&self) -> usize {
        self.strings
    }

    /// The address of the symbol `name`, if the object defines it. If it has several versions, any one of them.
    pub fn find(&self, name: &[u8]) -> Option<usize> {
        self.candidates(name).find_map(|symbol| {
            // SAFETY: this is an entry of the object's symbol table, whose names are NUL-terminated.
            unsafe {
                let text = self.strings + read::<u32>(symbol) as usize;
                let same = name.iter().enumerate().all(|(i, &b)| read::<u8>(text + i) == b)
                    && read::<u8>(text + name.len()) == 0;
                let address = read::<u64>(symbol + 8) as usize;
                (same && address != 0).then(|| self.bias.wrapping_add(address))
            }
        })
    }
}

/// A mapped `DT_GNU_HASH` table. The symbols of one bucket are consecutive, and the last one's word in `chains` is odd.
struct GnuHash {
    buckets: &'static [u32],
    /// The index of the first symbol that it has.
    first: usize,
    chains: usize,
}

impl GnuHash {
    unsafe fn at(table: usize) -> Self {
        // SAFETY: the caller passes the hash table of an object that stays mapped.
        unsafe {
            let [count, first, bloom_words] = read::<[u32; 3]>(table).map(|word| word as usize);
            let buckets = core::slice::from_raw_parts((table + 16 + bloom_words * 8) as *const u32, count);
            Self { buckets, first, chains: buckets.as_ptr_range().end.addr() }
        }
    }

    /// The indices from `start` to the end of its chain; none for an empty bucket.
    fn chain_from(&self, start: usize) -> Range<usize> {
        if start < self.first {
            return self.first..self.first;
        }
        let mut last = start;
        // SAFETY: each symbol of the table has a word there.
        while unsafe { read::<u32>(self.chains + (last - self.first) * 4) } & 1 == 0 {
            last += 1;
        }
        start..last + 1
    }

    fn chain_of(&self, name: &[u8]) -> Range<usize> {
        let hash = name.iter().fold(5381u32, |hash, &byte| hash.wrapping_mul(33).wrapping_add(byte.into()));
        let bucket = (hash as usize).checked_rem(self.buckets.len());
        self.chain_from(bucket.map_or(0, |bucket| self.buckets[bucket] as usize))
    }

    /// The number of symbols: one more than the highest index in any chain.
    fn count(&self) -> usize {
        self.chain_from(self.buckets.iter().max().map_or(0, |&start| start as usize)).end
    }
}

#[cfg(test)]
mod tests {
    use super::Exports;
    use crate::image::real_symbol::next_symbol;

    #[test]
    fn a_library_has_what_the_loader_finds_in_it() {
        let maps = std::fs::read_to_string("/proc/self/maps").unwrap();
        let libc = maps.lines().find(|line| line.contains("/libc.so")).and_then(|line| line.split('-').next());
        let start = usize::from_str_radix(libc.expect("libc is mapped"), 16).unwrap();
        // SAFETY: libc is mapped and never unloaded.
        let image = unsafe { Exports::at(start) };
        for name in [c"__libc_malloc", c"gnu_get_libc_version", c"posix_memalign"] {
            assert_eq!(image.find(name.to_bytes()), Some(next_symbol(name, None)), "{name:?}");
        }
        assert_eq!(image.find(b"__libc_mallo"), None);
        // A symbol that libc imports from the dynamic linker has an entry but no address.
        assert_eq!(image.find(b"_rtld_global"), None);
    }
}
