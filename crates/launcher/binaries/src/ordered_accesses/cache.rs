//! The JSON files that keep the accesses of an executable or library between recordings, under its key.

use relive_trace::accesses::{HEAD_BYTES, key};
use serde::Serialize;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

/// The most lists kept in the cache. The most recently modified ones remain.
pub(super) const CACHED_LISTS_MAX: usize = 512;

/// Computes the key of the file at `path` from its size and first bytes.
pub(super) fn key_of(path: &Path) -> Option<u64> {
    let file = File::open(path).ok()?;
    let size = file.metadata().ok()?.len();
    let mut head = Vec::new();
    file.take(HEAD_BYTES as u64).read_to_end(&mut head).ok()?;
    Some(key(size, &head))
}

/// Returns the JSON files whose names start with `prefix`, most recently modified first. Deletes those beyond
/// `CACHED_LISTS_MAX`.
pub(super) fn newest(folder: &Path, prefix: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let mut files: Vec<(SystemTime, PathBuf)> = entries
        .filter(|entry| {
            let name = entry.file_name();
            name.as_bytes().starts_with(prefix.as_bytes()) && name.as_bytes().ends_with(b".json")
        })
        .filter_map(|entry| Some((entry.metadata().ok()?.modified().ok()?, entry.path())))
        .collect();
    files.sort_unstable_by(|one, other| other.cmp(one));
    for (_, path) in files.drain(files.len().min(CACHED_LISTS_MAX)..) {
        let _ = fs::remove_file(path);
    }
    files.into_iter().map(|(_, path)| path).collect()
}

/// Writes `content` as JSON and renames it into place, so a concurrent reader sees either the old or the new file.
pub(super) fn write(path: &Path, content: &impl Serialize) -> io::Result<()> {
    let mut text = serde_json::to_vec_pretty(content)?;
    text.push(b'\n');
    // A symbolic link that the user has named stays.
    let path = fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    let part = path.with_extension(format!("part{}", std::process::id()));
    // The user chooses the folder. What another user has put there under this name must not be written to.
    let _ = fs::remove_file(&part);
    File::create_new(&part)?.write_all(&text)?;
    fs::rename(&part, path)
}
