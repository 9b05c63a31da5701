//! Finds address-taken code: the targets of pointers stored in a file, including those that the dynamic linker writes
//! from relocations.
//!
//! This reads the whole file, so it runs once, and only if some function jumps to an address loaded from memory. A
//! compiler's library has a hundred megabytes and thousands of such jumps.

use super::Functions;
use super::marks::OffsetSet;

const WORD: usize = 8;

/// Marks each byte of code whose virtual address appears as an aligned word in a loaded segment. Returns `None` if
/// memory runs out.
pub(super) fn all(functions: &Functions<'_>) -> Option<OffsetSet> {
    let mut named = OffsetSet::NONE;
    named.start(0..functions.file.len())?;
    for code in functions.code() {
        let own = words(functions).filter_map(|word| word.checked_sub(code.address)).filter(|&at| at < code.in_file);
        own.for_each(|at| named.mark(code.offset + at));
    }
    Some(named)
}

fn words(functions: &Functions<'_>) -> impl Iterator<Item = usize> {
    let parts = functions.loaded().filter_map(|segment| {
        let from = segment.address.next_multiple_of(WORD) - segment.address;
        functions.file.get(segment.offset..segment.offset.checked_add(segment.in_file)?)?.get(from..)
    });
    parts.flat_map(|part| part.as_chunks::<WORD>().0).map(|word| u64::from_le_bytes(*word) as usize)
}

#[cfg(test)]
mod tests {
    use crate::analysis::functions::CodeAnalysis;

    #[inline(never)]
    fn pointed_to(number: u64) -> u64 {
        std::hint::black_box(number) + 1
    }

    static POINTERS: [fn(u64) -> u64; 1] = [pointed_to];

    #[test]
    fn only_the_entry_of_a_function_in_a_table_is_address_taken() {
        let file = std::fs::read("/proc/self/exe").unwrap();
        let address = std::hint::black_box(&POINTERS)[0] as usize;
        let mut offset = None;
        relive_sys::linux::maps::each_file_of_code(|range, start, _| {
            offset = offset.or(range.contains(&address).then(|| address - range.start + start));
        });
        let offset = offset.expect("this program's code is mapped from its file");
        let mut known = CodeAnalysis::in_bytes(&file);
        assert!(known.is_address_taken(offset + 1..offset + 5), "the file has not been parsed yet");
        known.with_opcode(offset);
        assert!(known.is_address_taken(offset..offset + 1) && known.is_address_taken(offset - 8..offset + 1));
        assert!(!known.is_address_taken(offset + 1..offset + 5), "no word in the file points inside the function");
        assert!(!known.is_address_taken(file.len() * 2..file.len() * 2 + 9));
    }
}
