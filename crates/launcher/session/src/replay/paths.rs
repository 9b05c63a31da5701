//! Chooses the file that a replay executes and its working directory.

use relive_processes::program::Program;
use relive_store::packed::Packed;
use relive_store::recorded_paths::RecordedPaths;
use relive_trace::manifest::Manifest;
use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};

/// Returns the file to execute: the script if a script was recorded, otherwise the recorded executable.
pub(super) fn find_program(manifest: &Manifest) -> PathBuf {
    let command: Vec<OsString> = manifest.command.iter().map(|word| word.0.clone()).collect();
    let search_path = manifest.environment.iter().find(|(name, _)| name.0 == "PATH").map(|(_, value)| &value.0);
    match Program::locate(&command, search_path.map(OsString::as_os_str), manifest.folder.as_path()) {
        Ok(found) if same_file(&found.executable, manifest.program.path.as_path()) => found.path,
        _ => manifest.program.path.as_path().to_owned(),
    }
}

/// Returns the replay's working directory. With recorded inputs the program reads nothing from it, so the root serves
/// if it no longer exists.
pub(super) fn working_folder(recorded: &Path, packed: Option<&Packed>) -> PathBuf {
    let (root, folder) = packed.map_or((Path::new("/"), recorded.to_owned()), |p| (p.root(), p.find(recorded)));
    if folder.is_dir() { folder } else { root.to_owned() }
}

fn same_file(one: &Path, other: &Path) -> bool {
    matches!((fs::canonicalize(one), fs::canonicalize(other)), (Ok(one), Ok(other)) if one == other)
}

impl super::Replayer {
    /// Maps the files that a replay uses to their recorded paths.
    pub fn recorded(&self) -> RecordedPaths {
        RecordedPaths::of(&self.folder, &self.recording, self.packed.as_ref().map(Packed::root))
    }
}
