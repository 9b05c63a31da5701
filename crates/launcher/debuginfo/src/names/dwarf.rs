//! Low-level access to DWARF entries: the unit for an address, an entry's attributes, and references, including those
//! into other units and [files].
//!
//! addr2line provides lines and inlined frames, but does not expose the entries.

mod files;

use super::definitions::Definitions;
use files::{File, Kind, Section, Sections, Splits, sections};
use gimli::{AttributeValue, DwAt, DwTag, EndianSlice, Expression, LittleEndian, Unit, UnitOffset, UnitRef};
use std::cell::{OnceCell, RefCell};
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::rc::Rc;

pub(super) type Slice<'a> = EndianSlice<'a, LittleEndian>;

/// The debug information of one file.
pub(super) struct Debug {
    sections: Sections,
    supplement: Option<Sections>,
    splits: Splits,
    spans: OnceCell<Vec<Span>>,
    definitions: OnceCell<Definitions>,
    pub(super) globals: OnceCell<Vec<super::variables::Global>>,
    pub(super) thread_locals: OnceCell<Vec<super::variables::Global>>,
}

/// An address range of one unit's code.
struct Span {
    start: u64,
    end: u64,
    unit: usize,
}

impl Debug {
    /// Reads the file at `path` and its supplementary file; `None` if `path` can't be read.
    pub(super) fn open(path: &Path, supplement: Option<&Path>) -> Option<Self> {
        let supplement = supplement.and_then(sections);
        let (globals, thread_locals) = (OnceCell::new(), OnceCell::new());
        Some(Self {
            sections: sections(path)?,
            supplement,
            splits: Splits::new(path),
            spans: OnceCell::new(),
            definitions: OnceCell::new(),
            globals,
            thread_locals,
        })
    }

    /// A view of the entries.
    pub(super) fn entries(&self) -> Entries<'_> {
        let own = self.sections.borrow_with_sup(self.supplement.as_ref(), Section::slice);
        let supplement =
            self.supplement.as_ref().map(|it| File::new(it.borrow(Section::slice), Some(it), Kind::Supplement));
        Entries {
            own: Rc::new(File::new(own, Some(&self.sections), Kind::Own)),
            supplement: supplement.map(Rc::new),
            splits: &self.splits,
            units: RefCell::default(),
            split_roots: RefCell::default(),
            definitions: &self.definitions,
        }
    }

    /// The unit whose code contains `address`.
    pub(super) fn unit_of(&self, address: u64) -> Option<usize> {
        let spans = self.spans.get_or_init(|| self.entries().spans());
        let before = spans.partition_point(|span| span.start <= address);
        spans[..before].iter().rev().take(8).find(|span| address < span.end).map(|span| span.unit)
    }
}

/// Parsed units, by whether they are in the supplementary file and by offset.
type Units<'a> = BTreeMap<(bool, usize), Rc<Unit<Slice<'a>>>>;

/// The entries of one file, with a cache of parsed units.
pub(super) struct Entries<'a> {
    own: Rc<File<'a>>,
    supplement: Option<Rc<File<'a>>>,
    splits: &'a Splits,
    units: RefCell<Units<'a>>,
    /// The root of each split unit that has been sought, by the index of its skeleton.
    split_roots: RefCell<BTreeMap<usize, Option<Entry<'a>>>>,
    pub(super) definitions: &'a OnceCell<Definitions>,
}

/// A debugging information entry (DIE).
#[derive(Clone)]
pub(super) struct Entry<'a> {
    file: Rc<File<'a>>,
    pub(super) unit: Rc<Unit<Slice<'a>>>,
    pub(super) offset: UnitOffset,
}

impl<'a> Entry<'a> {
    pub(super) fn tag(&self) -> Option<DwTag> {
        Some(self.unit.entries_raw(Some(self.offset)).ok()?.read_abbreviation().ok()??.tag())
    }

    /// An attribute of the entry itself.
    pub(super) fn value(&self, name: DwAt) -> Option<AttributeValue<Slice<'a>>> {
        // `Unit::entry` would allocate, and parse every attribute.
        let mut raw = self.unit.entries_raw(Some(self.offset)).ok()?;
        let attributes = raw.read_abbreviation().ok()??.attributes();
        let index = attributes.iter().position(|attribute| attribute.name() == name)?;
        raw.skip_attributes(&attributes[..index]).ok()?;
        Some(raw.read_attribute(attributes[index]).ok()?.value())
    }

    /// The value of a constant, non-negative attribute.
    pub(super) fn number(&self, name: DwAt) -> Option<u64> {
        match self.value(name)? {
            AttributeValue::Sdata(value) => u64::try_from(value).ok(),
            value => value.udata_value(),
        }
    }

    /// The language of the entry's unit.
    pub(super) fn language(&self) -> Option<gimli::DwLang> {
        let root = self.sibling(self.unit.header.root_offset());
        let AttributeValue::Language(language) = root.value(gimli::DW_AT_language)? else { return None };
        Some(language)
    }

    pub(super) fn is_of_fortran(&self) -> bool {
        self.language().and_then(|language| language.static_string()).is_some_and(|name| name.contains("Fortran"))
    }

    /// Whether the entry is in the supplementary file.
    pub(super) fn supplementary(&self) -> bool {
        self.file.kind == Kind::Supplement
    }

    /// The entry's offset in its module, or in the supplementary file.
    pub(super) fn section_offset(&self) -> Option<usize> {
        self.file.start_of(&self.unit.header).checked_add(self.offset.0)
    }

    /// Its unit, with the sections to which that refers.
    pub(super) fn unit_ref(&self) -> UnitRef<'_, Slice<'a>> {
        self.unit.unit_ref(&self.file.dwarf)
    }

    /// gcc's location views of the variable, and what follows them. In a split unit they count from the end of a header.
    pub(super) fn location_views(&self) -> Option<&'a [u8]> {
        let base = if matches!(self.file.kind, Kind::Split(_)) { self.unit.loclists_base.0 } else { 0 };
        let offset = self.value(gimli::DW_AT_GNU_locviews)?.offset_value()?.checked_add(base)?;
        self.file.location_lists(self.unit.encoding()).get(offset..)
    }

    fn root_of(file: &Rc<File<'a>>, unit: Rc<Unit<Slice<'a>>>) -> Option<Self> {
        let offset = unit.entries().next_dfs().ok()??.offset();
        Some(Self { file: Rc::clone(file), unit, offset })
    }

    /// The code ranges of a function or block.
    pub(super) fn ranges(&self) -> Vec<Range<u64>> {
        let mut all = Vec::new();
        let Ok(found) = self.unit.entry(self.offset) else { return all };
        let Ok(mut ranges) = self.unit_ref().die_ranges(&found) else { return all };
        while let Ok(Some(range)) = ranges.next() {
            all.extend((range.begin < range.end).then_some(range.begin..range.end));
        }
        all
    }

    /// Whether the code of a function or block contains `address`.
    pub(super) fn contains(&self, address: u64) -> bool {
        self.ranges().iter().any(|range| range.contains(&address))
    }

    /// A variable's location expressions, each with the code range in which it is valid. `None` means the whole scope.
    pub(super) fn locations(
        &self,
        value: AttributeValue<Slice<'a>>,
    ) -> Vec<(Option<Range<u64>>, Expression<Slice<'a>>)> {
        if let Some(always) = value.exprloc_value() {
            return vec![(None, always)];
        }
        let mut found = Vec::new();
        let Ok(Some(mut lists)) = self.unit_ref().attr_locations(value) else { return found };
        while let Ok(Some(one)) = lists.next() {
            let range = one.range.begin..one.range.end;
            found.extend((range.start < range.end).then_some((Some(range), one.data)));
        }
        found
    }

    /// Another entry of the same unit.
    pub(super) fn sibling(&self, offset: UnitOffset) -> Self {
        Self { offset, ..self.clone() }
    }

    /// The entry's direct children.
    pub(super) fn children(&self) -> Vec<Self> {
        let mut children = Vec::new();
        let Ok(mut tree) = self.unit.entries_tree(Some(self.offset)) else { return children };
        let Ok(root) = tree.root() else { return children };
        let mut below = root.children();
        while let Ok(Some(child)) = below.next() {
            children.push(self.sibling(child.entry().offset()));
        }
        children
    }
}

/// A function or an inlined instance of one.
pub(super) struct Code<'e, 'a> {
    pub(super) entry: &'e Entry<'a>,
    /// The offset of its `DW_AT_abstract_origin`, if that is in the same file.
    pub(super) origin: Option<usize>,
    pub(super) inlined: bool,
}

impl<'a> Entries<'a> {
    /// The `.debug_info` offsets of the module's compilation units.
    pub(super) fn unit_starts(&self) -> Vec<usize> {
        let units = self.own.headers().iter().filter(|header| !files::is_of_type(header));
        units.map(|header| self.own.start_of(header)).collect()
    }

    /// The root entries of the module's compilation units and type units.
    pub(super) fn all_roots(&self) -> Vec<Entry<'a>> {
        let mut roots: Vec<Entry<'a>> = self.unit_starts().into_iter().filter_map(|start| self.root(start)).collect();
        let split = roots.iter().map(|root| Rc::clone(&root.file)).filter(|file| file.kind != Kind::Own);
        for file in split.chain([Rc::clone(&self.own)]).collect::<Vec<_>>() {
            let types = (0..file.headers().len()).filter(|&index| files::is_of_type(&file.headers()[index]));
            roots.extend(types.filter_map(|index| Entry::root_of(&file, self.unit(&file, index)?)));
        }
        roots
    }

    fn spans(&self) -> Vec<Span> {
        let mut spans = Vec::new();
        for unit in self.unit_starts() {
            let Some(found) = self.own.index_of(unit).and_then(|index| self.unit(&self.own, index)) else { continue };
            let Ok(mut ranges) = self.own.dwarf.unit_ranges(&found) else { continue };
            while let Ok(Some(range)) = ranges.next() {
                spans.push(Span { start: range.begin, end: range.end, unit });
            }
        }
        spans.sort_by_key(|span| (span.start, span.end));
        spans
    }

    /// The unit of `file` with this index.
    fn unit(&self, file: &File<'a>, index: usize) -> Option<Rc<Unit<Slice<'a>>>> {
        let header = *file.headers().get(index)?;
        let key = (file.kind == Kind::Supplement, file.start_of(&header));
        if let Some(unit) = self.units.borrow().get(&key) {
            return Some(Rc::clone(unit));
        }
        let unit = Rc::new(file.dwarf.unit(header).ok()?);
        self.units.borrow_mut().insert(key, Rc::clone(&unit));
        Some(unit)
    }

    /// The root of the split unit whose skeleton has this index. It gets the skeleton's addresses and line table.
    fn split_root(&self, index: usize) -> Option<Entry<'a>> {
        let read = || {
            let skeleton = self.unit(&self.own, index)?;
            let file = Rc::new(self.splits.file(&self.own.dwarf, &skeleton, (index, self.own.headers().len()))?);
            let header = *file.headers().iter().find(|header| !files::is_of_type(header))?;
            let mut unit = file.dwarf.unit(header).ok().filter(|unit| unit.dwo_id == skeleton.dwo_id)?;
            unit.copy_relocated_attributes(&skeleton);
            unit.line_program.clone_from(&skeleton.line_program);
            unit.comp_dir = skeleton.comp_dir.or(unit.comp_dir);
            let unit = Rc::new(unit);
            self.units.borrow_mut().insert((false, file.start_of(&header)), Rc::clone(&unit));
            Entry::root_of(&file, unit)
        };
        self.split_roots.borrow_mut().entry(index).or_insert_with(read).clone()
    }

    /// The root entry of the unit at `start`, or of its split unit.
    pub(super) fn root(&self, start: usize) -> Option<Entry<'a>> {
        let index = self.own.index_of(start)?;
        let unit = self.unit(&self.own, index)?;
        unit.dwo_id.and_then(|_| self.split_root(index)).or_else(|| Entry::root_of(&self.own, unit))
    }

    /// The `.dwo` file of the unit at `start`, if that is missing or belongs to another build.
    pub(super) fn missing_split(&self, start: usize) -> Option<PathBuf> {
        let root = self.root(start).filter(|root| root.file.kind == Kind::Own)?;
        Splits::path_of(&self.own.dwarf, &root.unit)
    }

    /// The entry at `offset` of the unit at `start`.
    pub(super) fn at(&self, start: usize, offset: UnitOffset) -> Option<Entry<'a>> {
        Some(self.root(start)?.sibling(offset))
    }

    /// An attribute of the entry, or of the declaration that it completes.
    pub(super) fn inherited(&self, entry: &Entry<'a>, name: DwAt) -> Option<(Entry<'a>, AttributeValue<Slice<'a>>)> {
        let mut entry = entry.clone();
        for _ in 0..8 {
            if let Some(value) = entry.value(name) {
                return Some((entry, value));
            }
            let origin = self.reference(&entry, gimli::DW_AT_abstract_origin);
            entry = origin.or_else(|| self.reference(&entry, gimli::DW_AT_specification))?;
        }
        None
    }

    /// The entry that an attribute refers to.
    pub(super) fn reference(&self, entry: &Entry<'a>, name: DwAt) -> Option<Entry<'a>> {
        let found = match entry.value(name)? {
            AttributeValue::UnitRef(offset) => entry.sibling(offset),
            AttributeValue::DebugInfoRef(offset) => self.in_file(&entry.file, entry.file.offset(offset))?,
            AttributeValue::DebugInfoRefSup(offset) => self.at_section_offset(true, offset.0)?,
            AttributeValue::DebugTypesRef(signature) => {
                return self.in_file(&entry.file, entry.file.type_named(signature)?);
            }
            _ => return None,
        };
        // A unit that needs more than a reference to a type of a type unit has a stub for it.
        match found.value(gimli::DW_AT_signature).filter(|_| name == gimli::DW_AT_type) {
            Some(AttributeValue::DebugTypesRef(signature)) => {
                found.file.type_named(signature).and_then(|it| self.in_file(&found.file, it)).or(Some(found))
            }
            _ => Some(found),
        }
    }

    fn in_file(&self, file: &Rc<File<'a>>, offset: usize) -> Option<Entry<'a>> {
        let unit = self.unit(file, file.index_of(offset)?)?;
        let offset = UnitOffset(offset - file.start_of(&unit.header));
        (offset.0 < unit.header.length_including_self()).then(|| Entry { file: Rc::clone(file), unit, offset })
    }

    /// The inverse of [`Entry::section_offset`].
    pub(super) fn at_section_offset(&self, supplementary: bool, offset: usize) -> Option<Entry<'a>> {
        match Kind::at(offset) {
            _ if supplementary => self.in_file(self.supplement.as_ref()?, offset),
            Kind::Split(index) => self.in_file(&self.split_root(index)?.file, offset),
            _ => self.in_file(&self.own, offset),
        }
    }

    /// The name of the entry, or of the declaration that it completes.
    pub(super) fn name(&self, entry: &Entry<'a>) -> Option<String> {
        let (owner, value) = self.inherited(entry, gimli::DW_AT_name)?;
        let text = owner.unit_ref().attr_string(value).ok()?;
        Some(text.to_string_lossy().into_owned())
    }

    /// The symbol of a function, or of the declaration that it completes.
    pub(super) fn linkage_name(&self, entry: &Entry<'a>) -> Option<String> {
        let (owner, value) = self.inherited(entry, gimli::DW_AT_linkage_name)?;
        let text = owner.unit_ref().attr_string(value).ok()?;
        Some(text.to_string_lossy().into_owned())
    }

    /// Calls `visit` with each function and inlined instance in the unit at `start`.
    pub(super) fn each_code(&self, start: usize, mut visit: impl FnMut(Code<'_, 'a>)) {
        let Some(mut entry) = self.root(start) else { return };
        let unit = Rc::clone(&entry.unit);
        let mut cursor = unit.entries();
        while let Ok(Some(found)) = cursor.next_dfs() {
            let inlined = found.tag() == gimli::DW_TAG_inlined_subroutine;
            if !inlined && found.tag() != gimli::DW_TAG_subprogram {
                continue;
            }
            let origin = match found.attr_value(gimli::DW_AT_abstract_origin) {
                Some(AttributeValue::UnitRef(offset)) => entry.sibling(offset).section_offset(),
                Some(AttributeValue::DebugInfoRef(offset)) => Some(entry.file.offset(offset)),
                _ => None,
            };
            entry.offset = found.offset();
            visit(Code { entry: &entry, origin, inlined });
        }
    }

    /// The address, if a location expression is just a fixed address.
    pub(super) fn fixed_address(&self, unit: &Unit<Slice<'a>>, value: &AttributeValue<Slice<'a>>) -> Option<u64> {
        let mut operations = value.exprloc_value()?.operations(unit.encoding());
        let address = match operations.next().ok()?? {
            gimli::Operation::Address { address } => address,
            gimli::Operation::AddressIndex { index } => self.own.dwarf.address(unit, index).ok()?,
            _ => return None,
        };
        operations.next().ok()?.is_none().then_some(address)
    }

    /// The operand of `DW_OP_constx`, which compilers use only for thread-local variables.
    pub(super) fn indexed_constant(&self, unit: &Unit<Slice<'a>>, index: gimli::DebugAddrIndex) -> Option<u64> {
        Some(self.splits.thread_local_offset(self.own.dwarf.address(unit, index).ok()?))
    }

    /// The offset in the file's TLS block, if a location expression refers to thread-local storage.
    pub(super) fn thread_local_offset(&self, unit: &Unit<Slice<'a>>, value: &AttributeValue<Slice<'a>>) -> Option<u64> {
        let mut operations = value.exprloc_value()?.operations(unit.encoding());
        let offset = match operations.next().ok()?? {
            gimli::Operation::UnsignedConstant { value } => value,
            gimli::Operation::Address { address } => address,
            gimli::Operation::AddressIndex { index } | gimli::Operation::ConstantIndex { index } => {
                self.indexed_constant(unit, index)?
            }
            _ => return None,
        };
        matches!(operations.next().ok()??, gimli::Operation::TLS).then_some(offset)
    }

    /// The file and line at which something is declared.
    pub(super) fn declared(&self, entry: &Entry<'a>) -> Option<(String, u64)> {
        let (owner, line) = self.inherited(entry, gimli::DW_AT_decl_line)?;
        let (_, file) = self.inherited(entry, gimli::DW_AT_decl_file)?;
        let index = match file {
            AttributeValue::FileIndex(index) => index,
            other => other.udata_value()?,
        };
        let program = owner.unit.line_program.as_ref()?;
        let file = program.header().file(index)?;
        let name = owner.unit_ref().attr_string(file.path_name()).ok()?;
        Some((name.to_string_lossy().into_owned(), line.udata_value()?))
    }
}
