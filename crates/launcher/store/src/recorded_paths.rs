//! Maps the paths of files in a replay back to their paths in the recording.
//!
//! They differ for saved copies in the trace and for the files of a packed trace. Race reports and divergence reports
//! both show the recorded paths.

use crate::saved_files::{self, Executable};
use relive_trace::recording::Recording;
use std::collections::BTreeMap;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

/// A map from replay paths to recorded paths.
#[derive(Clone, Debug, Default)]
pub struct RecordedPaths {
    saved: BTreeMap<Vec<u8>, PathBuf>,
    /// The folder that replaces the recording machine's root, for a packed trace.
    root: Option<PathBuf>,
    folder: PathBuf,
}

impl RecordedPaths {
    /// Builds the map for the trace in `folder`, whose packed files are under `root`.
    pub fn of(folder: &Path, recording: &Recording, root: Option<&Path>) -> Self {
        let root = root.map(|root| fs::canonicalize(root).unwrap_or_else(|_| root.to_owned()));
        Self { saved: saved_files::paths(folder, recording), root, folder: folder.to_owned() }
    }

    /// The program of process `pid`, which replays `image`.
    pub fn executable(&self, image: u32, pid: u32) -> Option<Executable> {
        Executable::of(&self.folder, image, pid)
    }

    /// Returns the recorded path of the file at `now`, if it differs.
    pub fn path(&self, now: &Path) -> Option<PathBuf> {
        let below = |root: &PathBuf| Some(Path::new("/").join(now.strip_prefix(root).ok()?));
        let copied = || self.saved.get(now.file_name()?.as_bytes()).cloned();
        self.root.as_ref().and_then(below).or_else(copied)
    }
}

#[cfg(test)]
mod tests {
    use super::RecordedPaths;
    use std::path::{Path, PathBuf};

    #[test]
    fn copies_and_packed_files_have_the_names_of_their_originals() {
        let saved = [(b"kept-1".to_vec(), PathBuf::from("/bin/own"))].into();
        let recorded = RecordedPaths { saved, root: Some("/cache/files".into()), folder: "/cache".into() };
        let path = |now: &str| recorded.path(Path::new(now));
        assert_eq!(path("/cache/kept-1"), Some("/bin/own".into()));
        assert_eq!(path("/cache/files/lib/libc.so.6"), Some("/lib/libc.so.6".into()));
        assert_eq!((path("/lib/libc.so.6"), path("[vdso]"), path("/")), (None, None, None));
    }
}
