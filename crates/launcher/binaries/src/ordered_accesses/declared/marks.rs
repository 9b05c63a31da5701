//! Marks the code of a file by what its debug information and its source say about atomic accesses there.

use super::c_lines::CSources;
use super::headers::Search;
use crate::ordered_accesses::openmp::{Constructs, is_fortran};
use relive_debuginfo::names::{DebugInfo, Language, LineRow, LineTable};
use std::collections::{BTreeSet, HashMap};
use std::ops::Range;
use std::path::Path;
use std::time::SystemTime;

/// The end of the path of the file that has Rust's atomic operations.
const RUST_ATOMICS: &str = "core/src/sync/atomic.rs";

/// A set of addresses.
#[derive(Debug, Default)]
pub(super) struct Ranges(Vec<Range<u64>>);

impl FromIterator<Range<u64>> for Ranges {
    fn from_iter<I: IntoIterator<Item = Range<u64>>>(ranges: I) -> Self {
        let mut sorted: Vec<Range<u64>> = ranges.into_iter().collect();
        sorted.sort_unstable_by_key(|range| range.start);
        sorted.dedup_by(|next, kept| {
            let is_joined = next.start <= kept.end;
            if is_joined {
                kept.end = kept.end.max(next.end);
            }
            is_joined
        });
        Self(sorted)
    }
}

impl Ranges {
    pub(super) fn contains(&self, address: u64) -> bool {
        let after = self.0.partition_point(|range| range.start <= address);
        self.0[..after].last().is_some_and(|range| address < range.end)
    }

    pub(super) fn overlaps(&self, other: &Range<u64>) -> bool {
        let before_end = self.0.partition_point(|range| range.start < other.end);
        self.0[..before_end].last().is_some_and(|range| other.start < range.end)
    }

    /// The code that has a row in one of the `tables`.
    pub(super) fn described_by(tables: &[LineTable]) -> Self {
        rows(tables).map(|(_, row)| row.code.clone()).collect()
    }
}

/// The code in which an access may be atomic, by the reason.
#[derive(Debug)]
pub(super) struct Marks {
    /// It comes from an atomic function of the language or of a library.
    pub(super) operations: Ranges,
    /// The same, and it is not inlined, so that its frame is its own.
    pub(super) functions: Ranges,
    /// Its statement has a builtin, an `_Atomic` object or `omp atomic`.
    pub(super) statements: Ranges,
    /// It has no line, so LLVM may have merged it from several atomic accesses.
    pub(super) merged: Ranges,
    /// It is not from those parts of Rust's `core` and `alloc` that have no atomics.
    pub(super) may_synchronise: Ranges,
    /// The instructions that access a variable of an atomic or volatile type.
    pub(super) typed: BTreeSet<u64>,
}

fn rows(tables: &[LineTable]) -> impl Iterator<Item = (&LineTable, &LineRow)> {
    tables.iter().flat_map(|table| table.rows.iter().map(move |row| (table, row)))
}

/// The files of `table` whose text can show an atomic access that nothing else shows.
pub(super) fn sources_of(table: &LineTable) -> BTreeSet<&Path> {
    let with_code: BTreeSet<usize> = table.rows.iter().filter(|row| row.line != 0).map(|row| row.file).collect();
    let is_wanted = |path: &&Path| match table.language {
        Language::C | Language::Cpp => is_c_source(path),
        Language::Fortran | Language::Other => is_fortran(path),
        Language::Rust => false,
    };
    with_code.into_iter().map(|file| table.files[file].as_path()).filter(is_wanted).collect()
}

/// Compilers invent names such as `<built-in>`. A split unit of Rust has no language, and counts as C++.
pub(super) fn is_c_source(path: &Path) -> bool {
    !path.to_string_lossy().ends_with('>') && path.extension().is_none_or(|extension| extension != "rs")
}

fn is_rust_without_atomics(path: &Path) -> bool {
    let path = path.to_string_lossy();
    let module = ["library/core/src/", "library/alloc/src/"].iter().find_map(|folder| path.split_once(folder));
    module.is_some_and(|(_, module)| !module.starts_with("sync") && !module.starts_with("task"))
}

impl Marks {
    /// The marks of the file at `path`, which has these `bytes`, this debug information and its line `tables`.
    pub(super) fn of(path: &Path, bytes: &[u8], debug: &DebugInfo, tables: &[LineTable]) -> Self {
        let named = debug.atomic_operations();
        let mut operations: Vec<Range<u64>> = named.iter().map(|it| it.range.clone()).collect();
        let mut may_synchronise = operations.clone();
        for table in tables {
            let is_plain: Vec<bool> = table.files.iter().map(|file| is_rust_without_atomics(file)).collect();
            may_synchronise.extend(table.rows.iter().filter(|row| !is_plain[row.file]).map(|row| row.code.clone()));
            let is_atomics: Vec<bool> = table.files.iter().map(|file| file.ends_with(RUST_ATOMICS)).collect();
            let inside = table.rows.iter().filter(|row| is_atomics[row.file] && row.line != 0);
            operations.extend(inside.map(|row| row.code.clone()));
        }
        Self {
            operations: operations.into_iter().collect(),
            functions: named.into_iter().filter(|it| !it.inlined).map(|it| it.range).collect(),
            statements: statements(debug, tables).into_iter().collect(),
            merged: rows(tables).filter(|(_, row)| row.line == 0).map(|(_, row)| row.code.clone()).collect(),
            may_synchronise: may_synchronise.into_iter().collect(),
            typed: debug.typed_accesses(path, bytes),
        }
    }

    pub(super) fn is_certain(&self, address: u64) -> bool {
        self.operations.contains(address) || self.typed.contains(&address)
    }
}

fn statements(debug: &DebugInfo, tables: &[LineTable]) -> Vec<Range<u64>> {
    let sources = CSources::read(&Search::of(tables));
    let mut constructs = Constructs::new(SystemTime::now());
    let mut without_names: HashMap<&Path, BTreeSet<u32>> = HashMap::new();
    let mut found = Vec::new();
    for table in tables {
        let names = if table.language == Language::C { debug.atomic_names(table.unit) } else { Vec::new() };
        let mut lines: HashMap<&Path, BTreeSet<u32>> = HashMap::new();
        for file in sources_of(table) {
            let mut marked = if names.is_empty() {
                without_names.entry(file).or_insert_with(|| sources.lines(file, &[])).clone()
            } else {
                sources.lines(file, &names)
            };
            marked.extend(constructs.lines(file).keys());
            lines.insert(file, marked);
        }
        let by_index: Vec<Option<&BTreeSet<u32>>> = table.files.iter().map(|file| lines.get(file.as_path())).collect();
        let marked = table.rows.iter().filter(|row| by_index[row.file].is_some_and(|lines| lines.contains(&row.line)));
        found.extend(marked.map(|row| row.code.clone()));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::Ranges;

    #[test]
    fn ranges_may_overlap_and_come_in_any_order() {
        let ranges: Ranges = [20..22, 1..10, 3..4, 10..12].into_iter().collect();
        assert_eq!(
            [0, 1, 5, 11, 12, 21, 22].map(|at| ranges.contains(at)),
            [false, true, true, true, false, true, false]
        );
        assert_eq!([0..1, 0..2, 12..20, 11..30].map(|other| ranges.overlaps(&other)), [false, true, false, true]);
    }
}
