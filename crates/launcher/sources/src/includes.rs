//! Finds the headers that a C or C++ file includes.
//!
//! Debug information names neither the compiler's search path nor a header that has only macros, so the likely folders
//! are searched.

use super::directives::{Form, Include};
use std::collections::{BTreeSet, HashMap};
use std::path::{Path, PathBuf};

/// Where a compiler looks without being told.
pub const SYSTEM_FOLDERS: [&str; 3] = ["/usr/include", "/usr/include/x86_64-linux-gnu", "/usr/local/include"];
/// Headers in a folder of the compiler or its wrapper, besides `*intrin.h` and those of C++.
const COMPILER_HEADERS: &str = "cpuid.h cxxabi.h float.h iso646.h mm_malloc.h mpi.h omp.h quadmath.h stdalign.h stdarg.h \
    stdatomic.h stdbool.h stdckdint.h stddef.h stdint.h stdio.h stdlib.h stdnoreturn.h unwind.h";

/// The folders in which headers are likely to be.
#[derive(Debug)]
pub struct HeaderSearch {
    folders: BTreeSet<PathBuf>,
    /// What they have under each name that was asked for.
    found: HashMap<String, Vec<PathBuf>>,
}

impl HeaderSearch {
    /// Searches the folders at and above `places`, and an `include` in each.
    pub fn around<'a>(places: impl IntoIterator<Item = &'a Path>) -> Self {
        let above: BTreeSet<&Path> = places.into_iter().flat_map(Path::ancestors).collect();
        let folders = above.into_iter().flat_map(|it| [it.to_owned(), it.join("include")]).filter(|it| it.is_dir());
        Self { folders: folders.collect(), found: HashMap::new() }
    }

    /// The files that `includer` may mean. Empty for a system header outside the folders, and `None` for an unknown one.
    pub fn find(&mut self, Include { name, form, .. }: &Include, includer: &Path) -> Option<Vec<PathBuf>> {
        let within = |folder: &Path| Some(folder.join(name)).filter(|path| path.is_file());
        let beside = includer.parent().and_then(within);
        match (form, &beside) {
            (Form::Computed, _) => return None,
            (Form::Quoted, Some(header)) => return Some(vec![header.clone()]),
            // A program next to its source may have the name of a C++ header.
            _ if !name.contains(['.', '/']) => return Some(Vec::new()),
            _ => {}
        }
        let search = || self.folders.iter().filter_map(|folder| within(folder)).collect();
        let mut found = Vec::from_iter(beside);
        found.extend_from_slice(self.found.entry(name.clone()).or_insert_with(search));
        let is_known = !found.is_empty()
            || is_of_compiler(name)
            || SYSTEM_FOLDERS.iter().any(|folder| within(Path::new(folder)).is_some());
        is_known.then_some(found)
    }
}

/// Whether the header `name` comes with the compiler, whose folders are not searched.
fn is_of_compiler(name: &str) -> bool {
    !name.contains('.')
        || ["bits/", "sanitizer/"].iter().any(|folder| name.starts_with(folder))
        || name.ends_with("intrin.h")
        || COMPILER_HEADERS.split(' ').any(|header| header == name)
}
