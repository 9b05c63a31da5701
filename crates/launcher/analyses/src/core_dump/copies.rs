//! Makes a core file name the trace's copies of the program and its libraries, which outlast a rebuild or an upgrade.

use relive_checkpoints::halt::Halt;
use relive_processes::maps::Mapping;
use relive_session::replay::Replayer;
use relive_store::saved_files::{self, ImageFiles};
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};

/// Whether gdb finds pretty-printers or debug information by the path of `binary`. It would not find them for a copy.
fn has_companion(binary: &Path) -> bool {
    const AFFIXES: [[&str; 2]; 5] = [
        ["/usr/share/gdb/auto-load", "-gdb.py"],
        ["", "-gdb.py"],
        ["/usr/lib/debug", ".debug"],
        ["", ".debug"],
        ["", ".dwp"],
    ];
    let exists = |affixes: &[&str; 2]| Path::new(&affixes.map(OsStr::new).join(binary.as_os_str())).exists();
    AFFIXES.iter().any(exists) || binary.with_file_name(".debug").is_dir()
}

/// Replaces the paths of the unchanged binaries. The replay has mapped the copies of the others already.
pub(super) fn substitute(replayer: &Replayer, mappings: &mut [Mapping]) {
    let saved = ImageFiles::of(replayer.folder(), &replayer.recording().manifest).saved;
    let mut copies: BTreeMap<PathBuf, PathBuf> = BTreeMap::new();
    for (path, version) in saved_files::binaries(replayer.folder(), replayer.recording()) {
        let copy = saved.labelled(&path, version);
        let [size, ..] = version;
        if fs::metadata(&copy).is_ok_and(|found| found.len() == size)
            && saved.replacement(&path, version).is_none()
            && let Ok(original) = fs::canonicalize(&path)
            && !has_companion(&original)
        {
            copies.insert(original, copy);
        }
    }
    for mapping in mappings {
        if let Some(copy) = copies.get(&mapping.path) {
            mapping.path.clone_from(copy);
        }
    }
}

/// The file that the core file names for `address`.
pub(super) fn file_at(halt: &Halt, address: u64) -> Option<&Path> {
    let mapping = halt.mappings.iter().find(|mapping| mapping.range.contains(&address))?;
    (mapping.is_file() && mapping.path.is_file()).then_some(mapping.path.as_path())
}
