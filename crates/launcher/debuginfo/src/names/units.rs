//! Reads what a compilation unit says about its source files, so that `relive-sources` can recognise them.

use super::dwarf::{Debug, Entry, Slice};
use gimli::{AttributeValue, ColumnType, FileEntry, LineProgramHeader, UnitRef};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::path::PathBuf;

/// The language of a compilation unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Language {
    /// C.
    C,
    /// C++.
    Cpp,
    /// Rust.
    Rust,
    /// Fortran.
    Fortran,
    /// Assembly and the rest, whose source a race report does not analyse.
    Other,
}

/// A compilation unit.
#[derive(Debug)]
pub struct SourceUnit {
    /// Its offset in `.debug_info`.
    pub offset: usize,
    /// The language of its source.
    pub language: Language,
    /// Whether gcc has compiled it.
    pub is_from_gcc: bool,
    /// The compiler's working directory.
    pub folder: String,
    /// By the paths that frames have.
    pub files: BTreeMap<String, CompiledFile>,
}

/// A source file as the compiler saw it.
#[derive(Debug, Default)]
pub struct CompiledFile {
    /// Its checksum, if the compiler has noted one.
    pub md5: Option<[u8; 16]>,
    /// The lines and columns of code and of inlined calls. Empty for Fortran and [`Language::Other`].
    pub positions: BTreeSet<(u32, u32)>,
}

impl CompiledFile {
    /// Whether one of `lines` has code.
    pub fn has_code_in(&self, lines: &RangeInclusive<u32>) -> bool {
        self.positions.range((*lines.start(), 0)..).next().is_some_and(|(line, _)| lines.contains(line))
    }
}

/// Reads the unit at `offset`.
pub(super) fn read(debug: &Debug, offset: usize) -> Option<SourceUnit> {
    let entries = debug.entries();
    let root = entries.root(offset)?;
    let unit = root.unit_ref();
    let producer = root.value(gimli::DW_AT_producer).and_then(|value| unit.attr_string(value).ok());
    let language = language(&root);
    let mut positions: BTreeMap<u64, Vec<(u32, u32)>> = BTreeMap::new();
    let mut add = |file, line: Option<u64>, column: u64| {
        if let Some(line) = line.filter(|&line| line > 0 && !matches!(language, Language::Fortran | Language::Other)) {
            positions.entry(file).or_default().push((line as u32, column as u32));
        }
    };
    let mut rows = unit.line_program.clone()?.rows();
    while let Ok(Some((_, row))) = rows.next_row() {
        let column = if let ColumnType::Column(column) = row.column() { column.get() } else { 0 };
        add(row.file_index(), row.line().filter(|_| !row.end_sequence()).map(u64::from), column);
    }
    entries.each_code(offset, |code| {
        if let Some(AttributeValue::FileIndex(file)) = code.entry.value(gimli::DW_AT_call_file) {
            add(
                file,
                code.entry.number(gimli::DW_AT_call_line),
                code.entry.number(gimli::DW_AT_call_column).unwrap_or(0),
            );
        }
    });
    let header = rows.header();
    let folder = unit.comp_dir.map_or_default(|folder| folder.to_string_lossy().into_owned());
    let mut files: BTreeMap<String, CompiledFile> = BTreeMap::new();
    // Files count from 0 in DWARF 5, and from 1 before.
    for (index, entry) in (u64::from(header.version() < 5)..).zip(header.file_names()) {
        let file = files.entry(path_of(unit, header, entry, &folder)?).or_default();
        file.md5 = file.md5.or(Some(*entry.md5()).filter(|md5| *md5 != [0; 16]));
        file.positions.extend(positions.remove(&index).unwrap_or_default());
    }
    Some(SourceUnit { offset, language, is_from_gcc: producer.is_some_and(|it| it.starts_with(b"GNU")), folder, files })
}

/// The language of the unit whose root entry is `root`.
pub(super) fn language(root: &Entry<'_>) -> Language {
    match root.value(gimli::DW_AT_language) {
        Some(AttributeValue::Language(language)) => language_of(language),
        // The skeleton that `-gsplit-dwarf` leaves has none, and its `.dwo` file may be missing.
        _ => Language::Cpp,
    }
}

pub(super) fn language_of(language: gimli::DwLang) -> Language {
    match language {
        gimli::DW_LANG_C | gimli::DW_LANG_C89 | gimli::DW_LANG_C99 | gimli::DW_LANG_C11 | gimli::DW_LANG_C17 => {
            Language::C
        }
        gimli::DW_LANG_Rust => Language::Rust,
        _ if language.static_string().is_some_and(|name| name.contains("C_plus_plus")) => Language::Cpp,
        _ if language.static_string().is_some_and(|name| name.contains("Fortran")) => Language::Fortran,
        _ => Language::Other,
    }
}

/// Spells a file's path as addr2line does.
pub(super) fn path_of<'a>(
    unit: UnitRef<'_, Slice<'a>>,
    header: &LineProgramHeader<Slice<'a>>,
    file: &FileEntry<Slice<'a>>,
    folder: &str,
) -> Option<String> {
    let mut path = PathBuf::from(folder);
    let directory = file.directory(header).filter(|_| file.directory_index() != 0);
    for part in directory.into_iter().chain([file.path_name()]) {
        path.push(&*unit.attr_string(part).ok()?.to_string_lossy());
    }
    Some(path.to_string_lossy().into_owned())
}
