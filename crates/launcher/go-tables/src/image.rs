//! Finds Go's table in an ELF file, and the two addresses that it needs from the runtime's `moduledata`.

use super::GoTables;
use object::read::elf::ElfFile64;
use object::{LittleEndian, Object, ObjectSection, ReadCache, SectionKind};
use std::collections::BTreeMap;
use std::fs::File;
use std::path::Path;

type Elf<'a> = ElfFile64<'a, LittleEndian, &'a ReadCache<File>>;

/// What follows the magic number in the header: the least length of an instruction, and the size of a pointer.
const HEADER_REST: [u8; 7] = [0xff, 0xff, 0xff, 0, 0, 1, 8];
/// In `moduledata`, the word with the address of the first function. The address of the functions' data is among the next
/// words, at a position that each few versions change.
const TEXT_WORD: u64 = 22;
const LATER_WORDS: u64 = 32;

pub(crate) fn has_runtime(elf: &Elf<'_>) -> bool {
    elf.section_by_name(".go.buildinfo").is_some()
}

/// The build information has the lines that `go version -m` prints.
fn main_module(elf: &Elf<'_>) -> Option<String> {
    let text = String::from_utf8_lossy(elf.section_by_name(".go.buildinfo")?.data().ok()?);
    Some(text.split_once("\nmod\t")?.1.split_once('\t')?.0.to_owned())
}

/// The sections that hold data, by address.
struct Data<'a> {
    sections: Vec<(u64, &'a [u8])>,
    /// In a position-independent file, the words that hold addresses.
    relocated: BTreeMap<u64, u64>,
}

impl<'a> Data<'a> {
    fn of(elf: &Elf<'a>) -> Self {
        let data = elf.sections().filter(|it| matches!(it.kind(), SectionKind::Data | SectionKind::ReadOnlyData));
        let sections = data.filter_map(|section| Some((section.address(), section.data().ok()?))).collect();
        let relocations = elf.dynamic_relocations().into_iter().flatten();
        Self { sections, relocated: relocations.map(|(at, it)| (at, it.addend().cast_unsigned())).collect() }
    }

    /// The bytes from `address` to the end of its section.
    fn from(&self, address: u64) -> Option<&'a [u8]> {
        let rest = |&(start, bytes): &(u64, &'a [u8])| bytes.get(usize::try_from(address.checked_sub(start)?).ok()?..);
        self.sections.iter().filter_map(rest).find(|rest| !rest.is_empty())
    }

    fn word(&self, address: u64) -> Option<u64> {
        let stored = || Some(u64::from_le_bytes(*self.from(address)?.first_chunk()?));
        self.relocated.get(&address).copied().or_else(stored)
    }

    /// The aligned words, each with its address.
    fn words(&self) -> impl Iterator<Item = (u64, [u8; 8])> {
        let of_section = |&(start, bytes): &(u64, &'a [u8])| {
            let words = bytes.as_chunks().0.iter().copied().enumerate();
            words.map(move |(index, word)| (start.wrapping_add(8 * index as u64), word))
        };
        self.sections.iter().rev().flat_map(of_section)
    }

    /// The address of the `moduledata` of the table at `header`. It points to the header, and then to the names.
    fn module_of(&self, header: u64) -> Option<u64> {
        let names = header.checked_add(self.word(header.checked_add(8 * super::NAMES as u64)?)?)?;
        let stored = self.words().map(|(address, word)| (address, u64::from_le_bytes(word)));
        let mut all = self.relocated.iter().map(|(&address, &word)| (address, word)).chain(stored);
        all.find(|&(at, word)| word == header && self.word(at.wrapping_add(8)) == Some(names)).map(|(at, _)| at)
    }
}

pub(crate) fn read(elf: &Elf<'_>) -> Option<GoTables> {
    if !has_runtime(elf) {
        return None;
    }
    let data = Data::of(elf);
    // An external linker merges the table's section into another one.
    let mut headers = data.words().filter(|(_, word)| word[1..] == HEADER_REST).map(|(address, _)| address);
    let (header, module) = headers.find_map(|header| Some((header, data.module_of(header)?)))?;
    let field = |index: u64| data.word(module.checked_add(8 * index)?);
    let mut tables = GoTables::new(data.from(header)?.to_vec(), field(TEXT_WORD)?)?;
    let mut candidates = (TEXT_WORD..TEXT_WORD + LATER_WORDS).filter_map(|index| data.from(field(index)?));
    tables.data = candidates.find(|candidate| tables.fits(candidate)).unwrap_or_default().to_vec();
    tables.main_module = main_module(elf);
    Some(tables)
}

pub(crate) fn with_elf<T>(path: &Path, read: impl FnOnce(&Elf<'_>) -> T) -> Option<T> {
    Some(read(&Elf::parse(&ReadCache::new(File::open(path).ok()?)).ok()?))
}
