//! Finds the headers that a C or C++ file includes.
//!
//! Debug information names neither the compiler's search path nor a header that has only macros, so the likely folders
//! are searched.

use super::tokens::{Token, after, sections};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// Where a compiler looks without being told.
pub const SYSTEM_FOLDERS: [&str; 3] = ["/usr/include", "/usr/include/x86_64-linux-gnu", "/usr/local/include"];
/// Headers in a folder of the compiler or its wrapper, besides `*intrin.h` and those of C++.
const COMPILER_HEADERS: &str = "cpuid.h cxxabi.h float.h iso646.h mm_malloc.h mpi.h omp.h quadmath.h stdalign.h stdarg.h \
    stdatomic.h stdbool.h stdckdint.h stddef.h stdint.h stdio.h stdlib.h stdnoreturn.h unwind.h";

/// The names in the `#include` directives.
pub(super) fn names(tokens: &[Token<'_>]) -> Vec<String> {
    let operands = sections(tokens).filter_map(|section| after(section, &["#", "include"]));
    let joined = operands.map(|operand| operand.iter().map(|token| token.text).collect::<String>());
    joined.map(|name| name.trim_matches(['"', '<', '>']).to_owned()).collect()
}

/// The folders to search: those above the known `files` of a unit, and an `include` in each.
pub fn folders<'a>(files: impl Iterator<Item = &'a Path>) -> BTreeSet<PathBuf> {
    let above: BTreeSet<&Path> = files.flat_map(Path::ancestors).collect();
    above.into_iter().flat_map(|it| [it.to_owned(), it.join("include")]).filter(|it| it.is_dir()).collect()
}

/// The files that `includer` may mean by `name`. Empty for a system header, and `None` if there is no such file.
pub(super) fn resolve(name: &str, includer: &Path, folders: &BTreeSet<PathBuf>) -> Option<Vec<PathBuf>> {
    let within = |folder: &Path| Some(folder.join(name)).filter(|path| path.is_file())?.canonicalize().ok();
    // A program next to its source may have the name of a C++ header.
    if !name.contains('.') {
        return Some(Vec::new());
    }
    if let Some(beside) = includer.parent().and_then(within) {
        return Some(vec![beside]);
    }
    let found: Vec<PathBuf> = folders.iter().filter_map(|folder| within(folder)).collect();
    let is_known = !found.is_empty()
        || is_of_compiler(name)
        || SYSTEM_FOLDERS.iter().any(|folder| within(Path::new(folder)).is_some());
    is_known.then_some(found)
}

/// Whether the header `name` comes with the compiler, whose folders are not searched.
pub fn is_of_compiler(name: &str) -> bool {
    !name.contains('.')
        || ["bits/", "sanitizer/"].iter().any(|folder| name.starts_with(folder))
        || name.ends_with("intrin.h")
        || COMPILER_HEADERS.split(' ').any(|header| header == name)
}
