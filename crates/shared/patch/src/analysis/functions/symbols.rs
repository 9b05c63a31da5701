//! Finds code sections and function bounds from a file's section headers and symbol tables.
//!
//! This is the fallback for code without unwind information, such as the output of an assembler or of a compiler for
//! another language than C.

use core::ops::Range;

const SECTION_BYTES: usize = 64;
const SYMBOL_BYTES: usize = 24;
/// `SHT_SYMTAB`, and `SHT_DYNSYM`, which a stripped file still has.
const TABLES: [usize; 2] = [2, 11];
/// `STT_FUNC`.
const FUNCTION: u8 = 2;

fn number(file: &[u8], at: usize, bytes: usize) -> Option<usize> {
    let bytes = file.get(at..at.checked_add(bytes)?)?;
    Some(bytes.iter().rev().fold(0, |value, &byte| value << 8 | usize::from(byte)))
}

/// The file offset of each section header.
fn sections(file: &[u8]) -> impl Iterator<Item = usize> {
    let word = |at, bytes| number(file, at, bytes).unwrap_or(0);
    let (first, size, count) = (word(40, 8), word(58, 2), word(60, 2));
    (0..if size == SECTION_BYTES && first != 0 { count } else { 0 })
        .filter_map(move |index| first.checked_add(index * SECTION_BYTES))
        .filter(|at| at.checked_add(SECTION_BYTES).is_some_and(|end| end <= file.len()))
}

/// Offset and length of a section.
fn extent(file: &[u8], section: usize) -> Option<[usize; 2]> {
    Some([number(file, section + 24, 8)?, number(file, section + 32, 8)?])
}

/// Offset and length of each symbol table.
fn tables(file: &[u8]) -> impl Iterator<Item = [usize; 2]> {
    let is_table = |section: &usize| number(file, section + 4, 4).is_some_and(|kind| TABLES.contains(&kind));
    sections(file).filter(is_table).filter_map(|section| extent(file, section))
}

/// Whether the file has section headers, which distinguish code from data within one segment.
pub(super) fn has_sections(file: &[u8]) -> bool {
    sections(file).next().is_some()
}

/// The file offsets of the code section that contains `offset`.
pub(super) fn code_with(file: &[u8], offset: usize) -> Option<Range<usize>> {
    /// `SHF_EXECINSTR`
    const CODE: usize = 4;
    /// `SHT_PROGBITS`. Other section types have no content in the file, or no code.
    const IN_FILE: usize = 1;
    let is_code = |section: &usize| {
        number(file, section + 4, 4) == Some(IN_FILE)
            && number(file, section + 8, 8).is_some_and(|flags| flags & CODE != 0)
    };
    let extents = sections(file).filter(is_code).filter_map(|section| extent(file, section));
    let mut ranges = extents.filter_map(|[at, length]| Some(at..at.checked_add(length)?));
    ranges.find(|range| range.contains(&offset) && range.end <= file.len())
}

/// The address range of the function that contains `address`, and the start of the next function after `address`.
pub(super) fn around(file: &[u8], address: usize) -> (Option<Range<usize>>, usize) {
    let mut next = usize::MAX;
    let found = tables(file).find_map(|[at, length]| {
        let symbols = file.get(at..at.checked_add(length)?)?.as_chunks::<SYMBOL_BYTES>().0.iter();
        let ranges = symbols.filter(|symbol| symbol[4] & 15 == FUNCTION).filter_map(|symbol| {
            let (start, length) = (number(symbol, 8, 8)?, number(symbol, 16, 8)?);
            if start > address {
                next = next.min(start);
            }
            Some(start..start.checked_add(length)?)
        });
        // Take the innermost: some files have symbols for whole sections, or for functions with sub-symbols.
        ranges.filter(|range| range.contains(&address)).min_by_key(Range::len)
    });
    (found, next)
}

/// Calls `visit` with the name and file offsets of each function whose name starts with one of `prefixes`. A function
/// that is in both symbol tables is visited twice.
pub fn each_function(file: &[u8], prefixes: &[&[u8]], mut visit: impl FnMut(&[u8], Range<usize>)) {
    each_symbol(file, prefixes, |symbol| {
        if symbol.kind == Symbol::FUNCTION {
            visit(symbol.name, symbol.offsets);
        }
    });
}

/// A symbol that a file defines.
#[derive(Clone, Debug)]
pub struct Symbol<'a> {
    /// Its name, without a version.
    pub name: &'a [u8],
    /// Its type, such as [`Self::FUNCTION`].
    pub kind: u8,
    /// Its virtual address.
    pub address: usize,
    /// Its bytes in the file, unless its section has none there.
    pub offsets: Range<usize>,
}

impl Symbol<'_> {
    /// `STT_OBJECT`
    pub const VARIABLE: u8 = 1;
    /// `STT_FUNC`
    pub const FUNCTION: u8 = FUNCTION;
    /// `STT_GNU_IFUNC`: the function returns the address of the real one.
    pub const RESOLVER: u8 = 10;
}

/// Like [`each_function`], for symbols of any type.
pub fn each_symbol<'a>(file: &'a [u8], prefixes: &[&[u8]], mut visit: impl FnMut(Symbol<'a>)) {
    let section = |index: usize| sections(file).nth(index);
    let content = |section: usize| extent(file, section).and_then(|[at, length]| file.get(at..at.checked_add(length)?));
    let is_table = |section: &usize| number(file, section + 4, 4).is_some_and(|kind| TABLES.contains(&kind));
    for table in sections(file).filter(is_table) {
        let names = number(file, table + 40, 4).and_then(section).and_then(content).unwrap_or_default();
        let read = |symbol: &[u8; SYMBOL_BYTES]| {
            let name = names.get(number(symbol, 0, 4)?..)?;
            prefixes.iter().find(|prefix| name.starts_with(prefix))?;
            // Section 0 stands for an undefined symbol.
            let code = number(symbol, 6, 2).filter(|&index| index != 0).and_then(section)?;
            let address = number(symbol, 8, 8)?;
            let start = extent(file, code)?[0].checked_add(address.checked_sub(number(file, code + 16, 8)?)?)?;
            // A linker may append the version to the name.
            let name = name.split(|&byte| byte == 0 || byte == b'@').next()?;
            Some(Symbol {
                name,
                kind: symbol[4] & 15,
                address,
                offsets: start..start.checked_add(number(symbol, 16, 8)?)?,
            })
        };
        content(table).unwrap_or_default().as_chunks::<SYMBOL_BYTES>().0.iter().filter_map(read).for_each(&mut visit);
    }
}

#[cfg(test)]
mod tests {
    use super::{around, code_with, each_function, has_sections};

    #[test]
    fn functions_are_found_by_the_start_of_their_names() {
        let maps = std::fs::read_to_string("/proc/self/maps").unwrap();
        let path = maps.lines().find(|line| line.contains("/libc.so")).and_then(|line| line.split(' ').next_back());
        let mut file = std::fs::read(path.expect("libc is mapped")).unwrap();
        let mut found = std::collections::BTreeMap::new();
        each_function(&file, &[b"qsort", b"_rtld_global"], |name, code| _ = found.insert(name.to_vec(), code.start));
        assert!(found.keys().eq([b"qsort".as_slice(), b"qsort_r"]), "{found:?}");
        assert!(found.values().all(|&offset| code_with(&file, offset).is_some()));
        file.truncate(file.len() / 2);
        each_function(&file, &[b""], |name, _| panic!("{name:?} is in a file without section headers"));
    }

    #[test]
    fn an_exported_function_has_its_range() {
        let maps = std::fs::read_to_string("/proc/self/maps").unwrap();
        let path = maps.lines().find(|line| line.contains("/libc.so")).and_then(|line| line.split(' ').next_back());
        let file = std::fs::read(path.expect("libc is mapped")).unwrap();
        let qsort = (0x20000..0x200_000).step_by(16).find_map(|address| around(&file, address).0).expect("a function");
        assert_eq!(around(&file, qsort.start).0, Some(qsort.clone()));
        assert_eq!(around(&file, qsort.end - 1).0.map(|found| found.end), Some(qsort.end));
        assert_eq!(around(&file, usize::MAX), (None, usize::MAX));
        let (none, next) = around(&file, 0);
        assert!(none.is_none() && next <= qsort.start && around(&file, next).0.is_some());
        assert!(
            has_sections(&file) && code_with(&file, qsort.start).is_some_and(|code| code.contains(&(qsort.end - 1)))
        );
        assert!(!has_sections(&file[..100]) && code_with(&file, 0).is_none());
        assert_eq!(around(&file[..100], qsort.start).0, None);
        assert_eq!(around(&[], 0).0, None);
    }
}
