//! Reads the C and C++ files of a binary with the headers that they include, and notes a header that is not found.
//!
//! Without `-g3` a line table leaves out a header that has only macros, and any of those may be an atomic access.

use super::marks;
use relive_debuginfo::names::{Language, LineTable};
use relive_sources::includes::{HeaderSearch, SYSTEM_FOLDERS};
use relive_sources::tokens::{Syntax, Token, tokens};
use relive_sources::{directives, read_source};
use std::collections::{BTreeSet, HashSet};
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
    /// The folders around which headers are searched.
    pub(super) places: BTreeSet<&'a Path>,
    /// Whether `files` has every header already.
    pub(super) is_complete: bool,
}

fn is_of_system(path: &Path) -> bool {
    let text = path.to_string_lossy();
    SYSTEM_FOLDERS.iter().chain(&["/usr/lib"]).any(|folder| path.starts_with(folder))
        || ["/sysroot/", "/lib/gcc/", "/lib/clang/"].iter().any(|part| text.contains(part))
}

/// The macros of the C++ standard library hide no atomic access, and its headers are many.
fn is_standard(path: &Path) -> bool {
    path.parent().is_some_and(|folder| folder.ancestors().any(|it| it.ends_with("include/c++")))
}

impl<'a> Search<'a> {
    pub(super) fn of(tables: &'a [LineTable]) -> Self {
        let mut search = Self { is_complete: true, ..Self::default() };
        let mut places: BTreeSet<&Path> = SYSTEM_FOLDERS.map(Path::new).into();
        for table in tables.iter().filter(|table| matches!(table.language, Language::C | Language::Cpp)) {
            let named = table.files.iter().map(PathBuf::as_path).filter(|path| marks::is_c_source(path));
            search.files.extend(marks::sources_of(table));
            if table.lists_headers {
                search.files.extend(named.clone());
            }
            search.is_complete &= table.lists_headers;
            places.extend(named.filter_map(Path::parent).chain([table.folder.as_path()]));
        }
        Self { places, ..search }
    }

    /// Calls `visit` once with each file and its tokens. Returns a header of the user's that was not found.
    pub(super) fn read(&self, reach: Reach, mut visit: impl FnMut(&Path, &[Token<'_>])) -> Option<String> {
        let mut unread: Vec<PathBuf> = self.files.iter().map(PathBuf::from).collect();
        let mut known = HashSet::new();
        let mut search = HeaderSearch::around(self.places.iter().copied());
        let mut missing = None;
        while let Some(path) = unread.pop() {
            let real = path.canonicalize().unwrap_or_else(|_| path.clone());
            let is_own = !is_of_system(&real);
            if is_standard(&real) || !is_own && reach == Reach::Own || !known.insert(real) {
                continue;
            }
            let text = read_source(&path).unwrap_or_default();
            let tokens = tokens(text.as_bytes(), Syntax::C);
            visit(&path, &tokens);
            if self.is_complete {
                continue;
            }
            for include in directives::includes(&tokens) {
                match search.find(&include, &path) {
                    Some(headers) => unread.extend(headers),
                    // A header that is nowhere to be found is most likely absent because nothing needs it.
                    None if is_own && !include.is_optional => missing = missing.or(Some(include.name)),
                    None => {}
                }
            }
        }
        missing
    }
}
