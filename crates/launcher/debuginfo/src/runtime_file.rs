//! Recognises relive's preloaded library among the files of a process, whose frames no report shows.
//!
//! A report may be made by another build than the one that replayed, so the library is known by its `DT_SONAME`.

use crate::names::elf::{Elf, with_elf};
use object::{Object, ObjectSection};
use std::path::Path;

/// As in `crates/program/fronts/preload/build.rs`, with the terminator.
const SONAME: &[u8] = b"librelive_preload.so\0";
/// The library is unpacked under this prefix and 16 digits of its content's hash.
const PREFIX: &str = "preload-";
const HASH_DIGITS: usize = 16;

/// Whether the file that a process has mapped under `path` is the library.
pub fn is_runtime(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let hash = name.strip_prefix(PREFIX).and_then(|rest| rest.trim_end_matches(" (deleted)").strip_suffix(".so"));
    let has_hash = hash.is_some_and(|hash| hash.len() == HASH_DIGITS && hash.bytes().all(|it| it.is_ascii_hexdigit()));
    // Of a memfd or a removed file only the name is left.
    (has_hash || name.as_bytes() == &SONAME[..SONAME.len() - 1]) && with_elf(path, has_soname).unwrap_or(true)
}

fn has_soname(file: &Elf<'_>) -> bool {
    let strings = file.section_by_name(".dynstr").and_then(|section| section.data().ok()).unwrap_or_default();
    strings.windows(SONAME.len()).any(|name| name == SONAME)
}

#[cfg(test)]
mod tests {
    use super::is_runtime;

    #[test]
    fn a_programs_library_is_not_the_runtime_whatever_its_name() {
        let folder = tempfile::tempdir().unwrap();
        for name in ["preload-cache.so", "librelive_preload.so", "preload-0123456789abcdef.so"] {
            std::fs::copy("/bin/true", folder.path().join(name)).unwrap();
            assert!(!is_runtime(&folder.path().join(name)), "{name}");
        }
        assert!(is_runtime("/memfd:relive/preload-0123456789abcdef.so (deleted)".as_ref()));
    }
}
