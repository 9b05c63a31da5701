//! The files over which the entries of one module are spread: its own, the supplementary one that `dwz` makes, and those of
//! `-gsplit-dwarf`.
//!
//! An entry has one *offset* in the module. In the module's own `.debug_info` and in the supplementary file that is the
//! offset in the section. Each further section lies at a multiple of [`SECTION_BYTES`].

use super::Slice;
use crate::names::elf::{self, Elf};
use gimli::{DebugInfoOffset, SectionId, Unit, UnitHeader, UnitType};
use gimli::{DebugTypeSignature, Dwarf, DwarfPackageSections, DwarfSections, DwoId, EndianSlice, LittleEndian};
use object::{Object, ObjectSection};
use std::cell::OnceCell;
use std::collections::HashMap;
use std::path::{Path, PathBuf};

const SECTION_BYTES: usize = 1 << 40;

pub(super) struct Section {
    id: SectionId,
    bytes: Vec<u8>,
}

impl Section {
    pub(super) fn slice(&self) -> Slice<'_> {
        EndianSlice::new(&self.bytes, LittleEndian)
    }
}

pub(super) type Sections = DwarfSections<Section>;

pub(super) fn sections(path: &Path) -> Option<Sections> {
    let load = |file: &Elf<'_>| Sections::load(|id| Ok::<_, ()>(Section { id, bytes: elf::section(file, id.name()) }));
    elf::with_elf(path, load)?.ok()
}

/// A section of a `.dwo` or `.dwp` file. gcc makes one of that name for each type unit.
fn split_section(file: &Elf<'_>, id: SectionId) -> Result<Section, gimli::Error> {
    let parts = file.sections().filter(|it| it.name().ok() == id.dwo_name() && id.dwo_name().is_some());
    let mut bytes = Vec::new();
    for part in parts {
        bytes.extend_from_slice(&part.uncompressed_data().map_err(|_| gimli::Error::Io)?);
    }
    Ok(Section { id, bytes })
}

/// The units that `-gsplit-dwarf` has moved out of a module. Each file is read when it is first needed.
pub(super) struct Splits {
    /// The module's debug file.
    path: PathBuf,
    package: OnceCell<Option<DwarfPackageSections<Section>>>,
    /// By the index of the skeleton among the module's units.
    files: OnceCell<Vec<OnceCell<Option<Sections>>>>,
}

impl Splits {
    pub(super) fn new(path: &Path) -> Self {
        Self { path: path.to_owned(), package: OnceCell::new(), files: OnceCell::new() }
    }

    /// The offset in the TLS block for an entry of `.debug_addr`. gcc has the variable's file address there instead.
    pub(super) fn thread_local_offset(&self, entry: u64) -> u64 {
        match elf::tls_segment(&self.path) {
            Some(segment) if segment.contains(&entry) && entry >= segment.end - segment.start => entry - segment.start,
            _ => entry,
        }
    }

    /// The path that `skeleton` has for its `.dwo` file.
    pub(super) fn path_of<'a>(own: &Dwarf<Slice<'a>>, skeleton: &Unit<Slice<'a>>) -> Option<PathBuf> {
        let name = own.attr_string(skeleton, skeleton.dwo_name().ok()??).ok()?;
        Some(Path::new(&*skeleton.comp_dir.map_or_default(|it| it.to_string_lossy())).join(&*name.to_string_lossy()))
    }

    fn in_package<'a>(&'a self, own: &Dwarf<Slice<'a>>, id: DwoId) -> Option<Dwarf<Slice<'a>>> {
        let read = || {
            let path = [self.path.as_os_str(), ".dwp".as_ref()].join(std::ffi::OsStr::new(""));
            elf::with_elf(path.as_ref(), |file| DwarfPackageSections::load(|id| split_section(file, id)).ok())?
        };
        let package = self.package.get_or_init(read).as_ref()?;
        package.borrow(Section::slice, Slice::new(&[], LittleEndian)).ok()?.find_cu(id, own).ok()?
    }

    /// The file of the `skeleton` with this `index` among `count` units.
    pub(super) fn file<'a>(
        &'a self,
        own: &Dwarf<Slice<'a>>,
        skeleton: &Unit<Slice<'a>>,
        (index, count): (usize, usize),
    ) -> Option<File<'a>> {
        let read = || {
            let path = Self::path_of(own, skeleton)?;
            // The build folder may have moved as a whole.
            let beside = self.path.with_file_name(path.file_name()?);
            let load = |path: PathBuf| elf::with_elf(&path, |file| Sections::load(|id| split_section(file, id)).ok())?;
            [path, beside].into_iter().find_map(load)
        };
        let cells = self.files.get_or_init(|| (0..count).map(|_| OnceCell::new()).collect());
        let mut sections = None;
        let mut dwarf = self.in_package(own, skeleton.dwo_id?).or_else(|| {
            sections = cells[index].get_or_init(read).as_ref();
            let mut dwarf = sections?.borrow(Section::slice);
            dwarf.make_dwo(own);
            Some(dwarf)
        })?;
        // The line table stays in the module.
        dwarf.debug_line_str = own.debug_line_str;
        Some(File::new(dwarf, sections, Kind::Split(index)))
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Own,
    Supplement,
    /// It has the unit of the skeleton with this index.
    Split(usize),
}

impl Kind {
    /// The file that has the entry at `offset`, unless that is the supplementary one.
    pub(super) fn at(offset: usize) -> Self {
        (offset / SECTION_BYTES / 2).checked_sub(1).map_or(Self::Own, Self::Split)
    }
}

/// One file with entries.
pub(super) struct File<'a> {
    pub(super) dwarf: Dwarf<Slice<'a>>,
    pub(super) kind: Kind,
    sections: Option<&'a Sections>,
    headers: OnceCell<Vec<UnitHeader<Slice<'a>>>>,
    /// The offset of the type in each type unit.
    signatures: OnceCell<HashMap<DebugTypeSignature, usize>>,
}

impl<'a> File<'a> {
    pub(super) fn new(dwarf: Dwarf<Slice<'a>>, sections: Option<&'a Sections>, kind: Kind) -> Self {
        Self { dwarf, kind, sections, headers: OnceCell::new(), signatures: OnceCell::new() }
    }

    /// The offset in the module of an offset in this file's `.debug_info`.
    pub(super) fn offset(&self, within: DebugInfoOffset) -> usize {
        let section = if let Kind::Split(index) = self.kind { 2 * index + 2 } else { 0 };
        section * SECTION_BYTES + within.0 % SECTION_BYTES
    }

    /// The offset in the module of a unit of this file. Those of `.debug_types` come after those of `.debug_info`.
    pub(super) fn start_of(&self, unit: &UnitHeader<Slice<'a>>) -> usize {
        let before = if unit.section() == SectionId::DebugTypes { SECTION_BYTES } else { 0 };
        before + self.offset(DebugInfoOffset(unit.offset().0))
    }

    /// Its units, in the order of their offsets.
    pub(super) fn headers(&self) -> &[UnitHeader<Slice<'a>>] {
        self.headers.get_or_init(|| {
            let (mut units, mut types) = (self.dwarf.units(), self.dwarf.type_units());
            std::iter::from_fn(|| units.next().ok()?).chain(std::iter::from_fn(|| types.next().ok()?)).collect()
        })
    }

    /// The index of the unit around `offset`.
    pub(super) fn index_of(&self, offset: usize) -> Option<usize> {
        self.headers().partition_point(|header| self.start_of(header) <= offset).checked_sub(1)
    }

    /// The offset of the type with this `signature`.
    pub(super) fn type_named(&self, signature: DebugTypeSignature) -> Option<usize> {
        let of_unit = |header: &UnitHeader<Slice<'a>>| match header.type_() {
            UnitType::Type { type_signature, type_offset } | UnitType::SplitType { type_signature, type_offset } => {
                Some((type_signature, self.start_of(header).checked_add(type_offset.0)?))
            }
            _ => None,
        };
        self.signatures.get_or_init(|| self.headers().iter().filter_map(of_unit).collect()).get(&signature).copied()
    }

    /// The section that has the location lists of a unit. It is empty in a package.
    pub(super) fn location_lists(&self, unit: gimli::Encoding) -> &'a [u8] {
        let wanted = if unit.version >= 5 { SectionId::DebugLocLists } else { SectionId::DebugLoc };
        // gimli has no other way to the bytes of these sections.
        let mut found = &[][..];
        if let Some(sections) = self.sections {
            sections.borrow(|section| {
                if section.id == wanted {
                    found = &section.bytes;
                }
            });
        }
        found
    }
}

pub(super) fn is_of_type(header: &UnitHeader<Slice<'_>>) -> bool {
    matches!(header.type_(), UnitType::Type { .. } | UnitType::SplitType { .. })
}
