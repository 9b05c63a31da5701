//! Refuses a replay on a processor that lacks a feature which the recorded run can have used.

use super::ReplayError;
use relive_processes::cpu_features;
use relive_store::packed::Packed;
use relive_store::saved_files::{self, ImageFiles};
use relive_trace::recording::Recording;
use std::iter;
use std::path::{Path, PathBuf};

pub(super) fn check(
    folder: &Path,
    recording: &Recording,
    packed: Option<&Packed>,
    images: &ImageFiles,
) -> Result<(), ReplayError> {
    let manifest = &recording.manifest;
    let original = |path: &Path| packed.map_or(path.to_owned(), |packed| packed.find(path));
    let code_files = || {
        let mut files: Vec<PathBuf> = saved_files::binaries(folder, recording)
            .iter()
            .map(|(path, version)| images.saved.replacement(path, *version).unwrap_or_else(|| original(path)))
            .collect();
        // Without the starter, nothing lists the files that were opened.
        if manifest.start.is_none() {
            let listed = iter::once(&manifest.program).chain(&manifest.libraries);
            files.extend(listed.map(|binary| original(binary.path.as_path())));
        }
        files
    };
    cpu_features::check(manifest, code_files)
        .map_err(|cause| ReplayError::Processor { folder: folder.to_owned(), cause })
}
