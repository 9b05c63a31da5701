//! Reads the C and C++ files of a binary with the headers that they include, and notes a header that is not found.
//!
//! Without `-g3` a line table leaves out a header that has only macros, and any of those may be an atomic access.

use super::c_text::{self, Directive};
use super::marks;
use crate::ordered_accesses::openmp::read_source;
use relive_debuginfo::names::{Language, LineTable};
use relive_debuginfo::sources::includes;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::path::{Path, PathBuf};

/// Which files are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reach {
    /// Those that belong neither to the system nor to the compiler.
    Own,
    /// Also the system's, such as those of liburcu.
    All,
}

/// What is known about the files of a binary before any is read.
#[derive(Debug, Default)]
pub(super) struct Search<'a> {
    /// The files to start from.
    pub(super) files: BTreeSet<&'a Path>,
    pub(super) folders: BTreeSet<PathBuf>,
    /// Whether `files` has every header already.
    pub(super) is_complete: bool,
}

fn is_of_system(path: &Path) -> bool {
    let text = path.to_string_lossy();
    includes::SYSTEM_FOLDERS.iter().chain(&["/usr/lib"]).any(|folder| path.starts_with(folder))
        || ["/sysroot/", "/lib/gcc/", "/lib/clang/"].iter().any(|part| text.contains(part))
}

/// The macros of the C++ standard library hide no atomic access, and its headers are many.
fn is_standard(path: &Path) -> bool {
    path.parent().is_some_and(|folder| folder.ancestors().any(|it| it.ends_with("include/c++")))
}

impl<'a> Search<'a> {
    pub(super) fn of(tables: &'a [LineTable]) -> Self {
        let mut search = Self { is_complete: true, ..Self::default() };
        let mut places: BTreeSet<&Path> = includes::SYSTEM_FOLDERS.map(Path::new).into();
        for table in tables.iter().filter(|table| matches!(table.language, Language::C | Language::Cpp)) {
            let named = table.files.iter().map(PathBuf::as_path).filter(|path| marks::is_c_source(path));
            search.files.extend(marks::sources_of(table));
            if table.lists_headers {
                search.files.extend(named.clone());
            }
            search.is_complete &= table.lists_headers;
            places.extend(named.filter_map(Path::parent).chain([table.folder.as_path()]));
        }
        Self { folders: includes::folders(places.into_iter()), ..search }
    }

    /// Calls `visit` once with each file and its directives. Returns a header of the user's that was not found.
    pub(super) fn read(&self, reach: Reach, mut visit: impl FnMut(&Path, &[Directive<'_>])) -> Option<String> {
        let mut unread: Vec<PathBuf> = self.files.iter().map(PathBuf::from).collect();
        let mut known = HashSet::new();
        let mut is_in_folders: HashMap<String, bool> = HashMap::new();
        let mut missing = None;
        while let Some(path) = unread.pop() {
            let real = path.canonicalize().unwrap_or_else(|_| path.clone());
            let is_own = !is_of_system(&real);
            if is_standard(&real) || !is_own && reach == Reach::Own || !known.insert(real) {
                continue;
            }
            let text = read_source(&path).unwrap_or_default();
            let directives = c_text::directives(&text);
            visit(&path, &directives);
            if self.is_complete {
                continue;
            }
            for directive in directives {
                let (name, is_computed) = match directive {
                    Directive::Include(name) => (name, false),
                    Directive::ComputedInclude(name) => (name, true),
                    Directive::Define(..) => continue,
                };
                // A program next to its source may have the name of a C++ header.
                if !is_computed && !name.contains(['.', '/']) {
                    continue;
                }
                let is_beside = push_files(&mut unread, [path.with_file_name(name)]);
                let search = || push_files(&mut unread, self.folders.iter().map(|folder| folder.join(name)));
                let is_found = *is_in_folders.entry(name.to_owned()).or_insert_with(search) || is_beside;
                if is_own && (is_computed || !is_found && !includes::is_of_compiler(name)) {
                    missing.get_or_insert_with(|| name.to_owned());
                }
            }
        }
        missing
    }
}

/// Adds those `candidates` that exist. Returns whether any does.
fn push_files(files: &mut Vec<PathBuf>, candidates: impl IntoIterator<Item = PathBuf>) -> bool {
    let before = files.len();
    files.extend(candidates.into_iter().filter(|path| path.is_file()));
    files.len() > before
}
