//! An executable or library as the search for atomic accesses needs it: its functions, and which data can change.

use object::elf::{PF_W, PT_GNU_RELRO, PT_LOAD, ProgramFlags, ProgramType};
use object::read::elf::ProgramHeader;
use object::{LittleEndian, Object, ObjectSection, ObjectSymbol, SectionKind, SymbolKind};
use relive_debuginfo::locate::listed_functions;
use relive_debuginfo::names::ElfBytes;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// A parsed ELF file. Addresses are those that the file states.
pub(super) struct Binary<'a> {
    pub(super) bytes: &'a [u8],
    elf: ElfBytes<'a>,
    /// The data that is writable, and the part of it that the loader protects after relocating it.
    writable: Vec<Range<u64>>,
    protected: Vec<Range<u64>>,
}

/// The code of a function, or what lies between two functions.
#[derive(Clone, Copy, Debug)]
pub(super) struct Code<'a> {
    pub(super) address: u64,
    /// Its offset in the file.
    pub(super) offset: u64,
    pub(super) bytes: &'a [u8],
    /// Whether the unwind table has it. If not, it may be padding or data.
    pub(super) is_listed: bool,
}

impl<'a> Binary<'a> {
    pub(super) fn parse(bytes: &'a [u8]) -> Option<Self> {
        let elf = ElfBytes::parse(bytes).ok()?;
        let segments = |kind: ProgramType, flags: ProgramFlags| -> Vec<Range<u64>> {
            let headers = elf.elf_program_headers().iter();
            let wanted =
                headers.filter(|it| it.p_type(LittleEndian) == kind && it.p_flags(LittleEndian).contains(flags));
            wanted.map(|it| span(it.p_vaddr(LittleEndian), it.p_memsz(LittleEndian))).collect()
        };
        let writable = segments(PT_LOAD, PF_W);
        let mut protected = segments(PT_GNU_RELRO, ProgramFlags(0));
        protected.extend(elf.section_by_name(".got.plt").map(|section| span(section.address(), section.size())));
        Some(Self { bytes, elf, writable, protected })
    }

    /// Whether the program can change the data at `address`.
    pub(super) fn is_variable(&self, address: u64) -> bool {
        let has = |ranges: &[Range<u64>]| ranges.iter().any(|range| range.contains(&address));
        has(&self.writable) && !has(&self.protected)
    }

    pub(super) fn build_id(&self) -> Option<&'a [u8]> {
        self.elf.build_id().ok()?
    }

    /// Whether the file says where its code is. A file may lack section headers.
    pub(super) fn has_sections(&self) -> bool {
        self.elf.section_by_name(".text").is_some()
    }

    /// The functions that have a symbol, with their addresses.
    pub(super) fn symbols(&self) -> impl Iterator<Item = (&'a str, u64)> {
        let all = self.elf.symbols().chain(self.elf.dynamic_symbols());
        let functions = all.filter(|symbol| symbol.kind() == SymbolKind::Text && symbol.is_definition());
        functions.filter_map(|symbol| Some((symbol.name().ok()?, symbol.address())))
    }

    /// All code but the procedure linkage table, cut wherever the unwind table says that a function begins or ends.
    pub(super) fn functions(&self) -> Vec<Code<'a>> {
        let listed = self.listed_functions();
        let boundaries: BTreeSet<u64> = listed.iter().flat_map(|(&start, &end)| [start, end]).collect();
        let mut functions = Vec::new();
        for section in self.elf.sections().filter(|section| section.kind() == SectionKind::Text) {
            let is_linkage = section.name().is_ok_and(|name| name.contains("plt"));
            let (Ok(bytes), Some((offset, _)), false) = (section.data(), section.file_range(), is_linkage) else {
                continue;
            };
            let whole = span(section.address(), bytes.len() as u64);
            let mut start = whole.start;
            for &end in boundaries.range(whole.clone()).chain([&whole.end]).filter(|&&end| end > whole.start) {
                // A linker may pad with zeros, which would decode as accesses.
                start += bytes[(start - whole.start) as usize..(end - whole.start) as usize]
                    .iter()
                    .take_while(|&&byte| byte == 0)
                    .count() as u64;
                let within = (start - whole.start) as usize..(end - whole.start) as usize;
                functions.push(Code {
                    address: start,
                    offset: offset + within.start as u64,
                    bytes: &bytes[within],
                    is_listed: listed.contains_key(&start),
                });
                start = end;
            }
        }
        functions
    }

    /// The start and the end of each function in the unwind table.
    fn listed_functions(&self) -> BTreeMap<u64, u64> {
        let Some(section) = self.elf.section_by_name(".eh_frame") else { return BTreeMap::new() };
        let listed = listed_functions(section.data().unwrap_or_default(), section.address());
        listed.into_iter().map(|code| (code.start, code.end)).collect()
    }
}

fn span(start: u64, bytes: u64) -> Range<u64> {
    start..start.saturating_add(bytes)
}
