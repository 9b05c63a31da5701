//! Looks up exported symbols in the mapped dynamic tables of one ELF object.
//!
//! In contrast, [`crate::image::real_symbol`] asks the dynamic linker, which finds the first definition of a name in
//! any library.

use crate::linux::constants::{PT_DYNAMIC, PT_LOAD};

const DT_HASH: u64 = 4;
const DT_STRTAB: u64 = 5;
const DT_SYMTAB: u64 = 6;
const DT_GNU_HASH: u64 = 0x6FFF_FEF5;

/// The dynamic symbol table of a mapped library or of the vDSO.
#[derive(Clone, Copy, Debug)]
pub struct Exports {
    /// The load bias, which is added to the object's virtual addresses.
    bias: usize,
    symbols: usize,
    strings: usize,
    count: usize,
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
        let mut image = Self { bias: start, symbols: 0, strings: 0, count: 0 };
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
                    DT_HASH => image.count = read::<u32>(value + 4) as usize,
                    DT_GNU_HASH if image.count == 0 => image.count = gnu_count(value),
                    _ => {}
                }
                entry += 16;
            }
        }
        image
    }

    /// The address of the dynamic symbol table, and its number of entries.
    pub fn symbol_table(&self) -> (usize, usize) {
        (self.symbols, self.count)
    }

    /// The address of the dynamic string table.
    pub(crate) fn string_table(&self) -> usize {
        self.strings
    }

    /// The address of the symbol `name`, if the object defines it. If it has several versions, any one of them.
    pub fn find(&self, name: &[u8]) -> Option<usize> {
        const SYMBOL_BYTES: usize = 24;
        (0..self.count).map(|i| self.symbols + i * SYMBOL_BYTES).find_map(|symbol| {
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

/// The number of symbols according to a GNU hash table: one more than the highest index in any chain.
unsafe fn gnu_count(table: usize) -> usize {
    // SAFETY: the caller passes the object's own hash table.
    unsafe {
        let (buckets, first, bloom) =
            (read::<u32>(table) as usize, read::<u32>(table + 4) as usize, read::<u32>(table + 8) as usize);
        let bucket = table + 16 + bloom * 8;
        let chain = bucket + buckets * 4;
        let Some(mut last) = (0..buckets).map(|i| read::<u32>(bucket + i * 4) as usize).max().filter(|&m| m >= first)
        else {
            return first;
        };
        while read::<u32>(chain + (last - first) * 4) & 1 == 0 {
            last += 1;
        }
        last + 1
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
