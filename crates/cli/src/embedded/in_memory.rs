//! Keeps the runtime's files in memory, for machines on which every folder that relive can write is mounted `noexec`.
//!
//! Each file is a memfd of this process. A symbolic link in the cache points to it, because the rest of relive refers
//! to these files by path and stores its caches in the same folder.

use super::Embedded;
use relive_processes::launch::loading::executable_in_memory;
use relive_processes::private_folder;
use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

/// The links that this process has made, each with its memfd.
static LINKS: Mutex<Vec<(PathBuf, File)>> = Mutex::new(Vec::new());

/// Copies `file` into a memfd, once per process, and returns a symbolic link to it in `folder`.
pub(super) fn link(file: &Embedded, folder: &Path) -> io::Result<PathBuf> {
    // Containers may share the folder and have the same process ids.
    let namespace = format!(".{}.", fs::metadata("/proc/self/ns/pid")?.ino());
    let (pid, stem) = (std::process::id(), file.name.trim_end_matches(".so"));
    let extension = if stem == file.name { "" } else { ".before-libasan.so" };
    let link = folder.join(format!("{stem}{namespace}{pid}{extension}"));
    let mut links = LINKS.lock().unwrap_or_else(PoisonError::into_inner);
    if links.iter().all(|(made, _)| *made != link) {
        private_folder::create_all(folder)?;
        // Remove the dangling links of relive processes that were killed.
        let is_stale =
            |path: &PathBuf| path.to_string_lossy().contains(&namespace) && path.is_symlink() && !path.exists();
        let stale = fs::read_dir(folder)?.flatten().map(|entry| entry.path()).filter(is_stale);
        stale.chain([link.clone()]).for_each(|path| drop(fs::remove_file(path)));
        let memory = executable_in_memory(file.name, file.content)?;
        symlink(format!("/proc/{pid}/fd/{}", memory.as_raw_fd()), &link)?;
        links.push((link.clone(), memory));
    }
    Ok(link)
}

/// Whether any of the runtime's files is a memfd, which disappears when this process exits.
pub(crate) fn is_in_memory() -> bool {
    !LINKS.lock().unwrap_or_else(PoisonError::into_inner).is_empty()
}

/// Removes the links. Call this before exiting, or they would point into the next process that gets this pid.
pub(crate) fn remove_links() {
    for (link, _) in LINKS.lock().unwrap_or_else(PoisonError::into_inner).drain(..) {
        let _ = fs::remove_file(link);
    }
}
