//! The runtime's files in memory, for machines on which every folder that relive can write is mounted `noexec`.
//!
//! Each file is a memfd of this process. A symbolic link in the cache leads to it, because the rest of relive goes by the
//! files' names, and keeps what it learns beside them.

use super::{Embedded, make};
use relive_session::launch::loading::executable_in_memory;
use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

/// The links that this process has made, each with its memfd.
static LINKS: Mutex<Vec<(PathBuf, File)>> = Mutex::new(Vec::new());

/// A link in `folder` to a copy of `file` in memory.
pub(super) fn link(file: &Embedded, folder: &Path) -> io::Result<PathBuf> {
    // Containers may share the folder and have the same process ids.
    let namespace = format!(".{}.", fs::metadata("/proc/self/ns/pid")?.ino());
    let (pid, stem) = (std::process::id(), file.name.trim_end_matches(".so"));
    let extension = if stem == file.name { "" } else { ".before-libasan.so" };
    let link = folder.join(format!("{stem}{namespace}{pid}{extension}"));
    let mut links = LINKS.lock().unwrap_or_else(PoisonError::into_inner);
    if links.iter().all(|(made, _)| *made != link) {
        make(folder)?;
        // A relive that was killed has left its links behind.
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

/// Whether a file of the runtime is in memory, and therefore ends with this process.
pub(crate) fn is_in_memory() -> bool {
    !LINKS.lock().unwrap_or_else(PoisonError::into_inner).is_empty()
}

/// Removes the links before this process ends: later they would lead into whichever process gets its id.
pub(crate) fn remove_links() {
    for (link, _) in LINKS.lock().unwrap_or_else(PoisonError::into_inner).drain(..) {
        let _ = fs::remove_file(link);
    }
}
