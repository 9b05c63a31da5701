//! What a file's debug information says about atomic accesses, for the launcher of a recording at the atomics level.

use super::atomics::{self, AtomicRange};
use super::dwarf::{Debug, Entries, Entry};
use super::typing::{self, Units};
use super::units::{self, Language};
use super::{elf, typed};
use std::collections::BTreeSet;
use std::ops::Range;
use std::path::{Path, PathBuf};

/// The most steps from a variable's type to an atomic one. Damaged debug information may have a cycle.
const TYPE_DEPTH_MAX: usize = 16;

/// The debug information of one executable or library.
pub struct DebugInfo(Debug);

impl std::fmt::Debug for DebugInfo {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("DebugInfo").finish_non_exhaustive()
    }
}

/// The line table of a compilation unit.
#[derive(Debug)]
pub struct LineTable {
    /// The unit's offset in `.debug_info`.
    pub unit: usize,
    /// The unit's language.
    pub language: Language,
    /// The compiler's working folder.
    pub folder: PathBuf,
    /// Whether [`Self::files`] has every header, even one with nothing but macros. That takes `-g3`.
    pub lists_headers: bool,
    /// The source files.
    pub files: Vec<PathBuf>,
    /// The code, without that of functions which the linker has discarded.
    pub rows: Vec<LineRow>,
}

/// The code of one source line.
#[derive(Clone, Debug)]
pub struct LineRow {
    /// The file addresses.
    pub code: Range<u64>,
    /// An index into [`LineTable::files`].
    pub file: usize,
    /// 0 for code that the compiler has merged from several lines, or has made up.
    pub line: u32,
}

/// A name in C source that leads to an `_Atomic` object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AtomicName {
    /// A type, a function, or a variable outside functions.
    Global(String),
    /// A member of a structure or union.
    Member(String),
    /// A variable or parameter of a function, and the line that declares it.
    Local(String, u32),
}

impl DebugInfo {
    /// Reads the debug information of the file at `path`. It may be in the file, next to it, or under one of `roots`.
    pub fn open(path: &Path, roots: &[PathBuf]) -> Option<Self> {
        elf::debug(path, roots).map(Self)
    }

    /// Like [`Self::open`], but `None` also if the part that `dwz` has moved to a supplementary file is missing. `fetch` is
    /// asked for that file by its build ID.
    pub fn open_whole(path: &Path, roots: &[PathBuf], fetch: impl FnOnce(&[u8]) -> Option<PathBuf>) -> Option<Self> {
        let found = elf::debug_file(path, roots)?;
        let supplement = match elf::supplement_id(&found) {
            Some(build_id) => Some(elf::supplement(&found, roots).or_else(|| fetch(&build_id))?),
            None => None,
        };
        Debug::open(&found, supplement.as_deref()).map(Self)
    }

    /// Whether [`Self::open`] would find any.
    pub fn exists(path: &Path, roots: &[PathBuf]) -> bool {
        elf::debug_file(path, roots).is_some()
    }

    /// The code that comes from the atomic functions of a language or library.
    pub fn atomic_operations(&self) -> Vec<AtomicRange> {
        atomics::atomic_code(&self.0.entries())
    }

    /// The file addresses of the accesses in C code that count as atomic because of their type. `path` and `bytes` are
    /// those of the file that has the code.
    pub fn typed_accesses(&self, path: &Path, bytes: &[u8]) -> BTreeSet<u64> {
        typed::accesses(&typing::typing(&self.0.entries(), path, Units::C), bytes)
    }

    /// The line table of each unit that has code.
    pub fn line_tables(&self) -> Vec<LineTable> {
        let entries = self.0.entries();
        let tables = entries.unit_starts().into_iter().filter_map(|unit| line_table(&entries, unit));
        tables.filter(|table| !table.rows.is_empty()).collect()
    }

    /// Whether the unit would show an `_Atomic` type. That takes DWARF 5, and more than line tables.
    pub fn shows_atomic_types(&self, unit: usize) -> bool {
        let roots = with_imports(&self.0.entries(), unit);
        let mut children = roots.iter().flat_map(Entry::children);
        roots.first().is_some_and(|root| root.unit.encoding().version >= 5)
            && children.any(|child| child.tag() == Some(gimli::DW_TAG_base_type))
    }

    /// The names in a C unit whose type is atomic, or is an array of, a pointer to or a function of such a type.
    pub fn atomic_names(&self, unit: usize) -> Vec<AtomicName> {
        let entries = self.0.entries();
        with_imports(&entries, unit).iter().flat_map(|root| atomic_names_in(&entries, root)).collect()
    }
}

/// The root of a unit, and then those of the partial units into which `dwz` has moved its types and declarations.
fn with_imports<'a>(entries: &Entries<'a>, unit: usize) -> Vec<Entry<'a>> {
    let mut unread: Vec<Entry<'a>> = entries.root(unit).into_iter().collect();
    let mut seen = BTreeSet::new();
    let mut roots = Vec::new();
    while let Some(root) = unread.pop() {
        if seen.insert((root.supplementary(), root.section_offset())) {
            let imports = root.children().into_iter().filter(|it| it.tag() == Some(gimli::DW_TAG_imported_unit));
            unread.extend(imports.filter_map(|import| entries.reference(&import, gimli::DW_AT_import)));
            roots.push(root);
        }
    }
    roots
}

fn atomic_names_in<'a>(entries: &Entries<'a>, root: &Entry<'a>) -> Vec<AtomicName> {
    let mut cursor = root.unit.entries();
    let mut names = Vec::new();
    while let Ok(Some(found)) = cursor.next_dfs() {
        let depth = found.depth();
        let entry = root.sibling(found.offset());
        let is_named = matches!(
            found.tag(),
            gimli::DW_TAG_member
                | gimli::DW_TAG_variable
                | gimli::DW_TAG_formal_parameter
                | gimli::DW_TAG_typedef
                | gimli::DW_TAG_subprogram
        );
        if !is_named || !leads_to_atomic(entries, &entry) {
            continue;
        }
        let Some(name) = entries.name(&entry) else { continue };
        names.push(match entry.number(gimli::DW_AT_decl_line) {
            _ if found.tag() == gimli::DW_TAG_member => AtomicName::Member(name),
            Some(line) if depth > 1 => AtomicName::Local(name, line as u32),
            _ => AtomicName::Global(name),
        });
    }
    names
}

fn leads_to_atomic<'a>(entries: &Entries<'a>, entry: &Entry<'a>) -> bool {
    let type_of = |entry: &Entry<'a>| entries.reference(entry, gimli::DW_AT_type);
    let mut types = std::iter::successors(type_of(entry), type_of).take(TYPE_DEPTH_MAX);
    types.any(|found| found.tag() == Some(gimli::DW_TAG_atomic_type))
}

fn line_table(entries: &Entries<'_>, offset: usize) -> Option<LineTable> {
    let root = entries.root(offset)?;
    let unit = root.unit_ref();
    let mut program = unit.line_program.clone()?.rows();
    // Files count from 0 in DWARF 5, and from 1 before.
    let first_file = u64::from(program.header().version() < 5);
    let mut rows = Vec::new();
    let mut open: Option<LineRow> = None;
    let mut is_discarded = false;
    while let Ok(Some((_, row))) = program.next_row() {
        let address = row.address();
        match open.take() {
            // A linker gives discarded code the address 0.
            None => is_discarded = address == 0,
            Some(last) if is_discarded || last.code.start >= address => {}
            Some(last) => rows.push(LineRow { code: last.code.start..address, ..last }),
        }
        if !row.end_sequence() {
            let file = row.file_index().saturating_sub(first_file) as usize;
            open = Some(LineRow { code: address..address, file, line: row.line().map_or(0, |line| line.get() as u32) });
        }
    }
    let header = program.header();
    let folder = unit.comp_dir.map_or_default(|folder| folder.to_string_lossy().into_owned());
    let paths = header.file_names().iter().map(|file| units::path_of(unit, header, file, &folder).unwrap_or_default());
    let files: Vec<PathBuf> = paths.map(PathBuf::from).collect();
    rows.retain(|row| row.file < files.len());
    let macros = [gimli::DW_AT_macros, gimli::DW_AT_GNU_macros, gimli::DW_AT_macro_info];
    let lists_headers = macros.into_iter().any(|name| root.value(name).is_some());
    Some(LineTable {
        unit: offset,
        language: units::language(&root),
        folder: folder.into(),
        lists_headers,
        files,
        rows,
    })
}
