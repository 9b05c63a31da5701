//! Applies the relative relocations of the preloaded library in its file, for the address at which the starter maps it.
//!
//! The starter then hides them from the dynamic loader, and each process shares the pages that it would have copied. The
//! relocations stay in the file and have their own addends, so the library still loads at any other address.

use object::LittleEndian;
use object::elf::{FileHeader64, PT_LOAD, R_X86_64_RELATIVE};
use object::read::elf::{FileHeader, ProgramHeader, SectionHeader};
use relive_sys::image::address_map::OWN;

/// Returns a prelinked copy of the shared object `library`, or `None` unless all these relocations can be applied.
pub fn prelinked(library: &[u8]) -> Option<Vec<u8>> {
    let header = FileHeader64::<LittleEndian>::parse(library).ok()?;
    let segments = header.program_headers(LittleEndian, library).ok()?;
    let offset_of = |address: u64| {
        segments.iter().filter(|segment| segment.p_type(LittleEndian) == PT_LOAD).find_map(|segment| {
            let (start, bytes) = segment.file_range(LittleEndian);
            let within = address.checked_sub(segment.p_vaddr(LittleEndian))?;
            (within + 8 <= bytes).then_some((start + within) as usize)
        })
    };
    let sections = header.section_headers(LittleEndian, library).ok()?;
    let mut copy = library.to_vec();
    for section in sections {
        let Some((relocations, _)) = section.rela(LittleEndian, library).ok()? else { continue };
        for relocation in relocations.iter().filter(|it| it.r_type(LittleEndian, false) == R_X86_64_RELATIVE) {
            let at = offset_of(relocation.r_offset.get(LittleEndian))?;
            let value = (OWN.start as u64).wrapping_add_signed(relocation.r_addend.get(LittleEndian));
            copy.get_mut(at..at + 8)?.copy_from_slice(&value.to_le_bytes());
        }
    }
    Some(copy)
}
