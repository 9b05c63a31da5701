//! Decides which builds of the program and its libraries a replay runs, and shows them to gdb.

use super::{Allow, ReplayError, Replayer};
use relive_processes::launch::loading::is_noexec;
use relive_processes::restrictions::{self, Restriction};
use relive_processes::{binary_id, private_folder};
use relive_store::packed::{Packed, below};
use relive_store::saved_files::{self, FileProblem, ImageFiles, is_loader_file, version_of};
use relive_sys::linux::syscall_dispatch;
use relive_trace::control::flag;
use relive_trace::manifest::Manifest;
use std::collections::BTreeSet;
use std::os::unix::fs::symlink;
use std::path::{Component, Path, PathBuf};
use std::{fs, io, iter};
use tempfile::TempDir;

/// Checks the binaries of the first image, and chooses this machine's where `allow` says so. Returns whether the replay
/// runs another build than the recorded one.
pub(super) fn choose(
    folder: &Path,
    manifest: &Manifest,
    packed: Option<&Packed>,
    images: &mut ImageFiles,
    allow: Allow,
) -> Result<bool, ReplayError> {
    let mut is_rebuilt = false;
    // A program that a script starts may have been rebuilt too.
    if allow.rebuilt && packed.is_none() {
        for path in images.outdated() {
            images.prefer_host_file(&path);
            is_rebuilt |= path.exists();
        }
        is_rebuilt |= images.first_problem(|_| true, &BTreeSet::new()).is_some();
    }
    for file in iter::once(&manifest.program).chain(&manifest.libraries) {
        let path = file.path.as_path();
        let found = packed.map_or(path.to_owned(), |packed| packed.find(path));
        if binary_id::is_same(file, &found) {
            continue;
        }
        log::debug!("{} is missing or is not the recorded build", found.display());
        if allow.rebuilt && found.exists() {
            is_rebuilt = true;
            images.prefer_host_file(path);
        } else if images.copy_of(file).is_none() {
            let (folder, path) = (folder.to_owned(), path.to_owned());
            return Err(if found.exists() {
                ReplayError::Rebuilt { folder, path }
            } else {
                ReplayError::Missing { folder, path }
            });
        }
    }
    if is_noexec(folder) && (packed.is_some() || !images.outdated().is_empty()) {
        let remedy = if packed.is_some() { "`relive unpack` it" } else { "move it" };
        let cause = io::Error::other(format!("its programs are on a noexec mount; {remedy} to another folder"));
        return Err(ReplayError::Start { path: folder.to_owned(), cause });
    }
    Ok(is_rebuilt)
}

impl Replayer {
    /// The programs and libraries that were replaced or removed since the recording, and whose saved copies run.
    pub fn outdated_files(&self) -> Vec<PathBuf> {
        let mut outdated = self.images.outdated();
        // Listing the libraries that were opened later takes a pass over the trace. Their copies always run, which
        // would surprise a user who has asked for the new builds.
        if self.allow.rebuilt {
            let started: BTreeSet<_> = self.images.opened_by(|_| true).map(|file| &file.path).collect();
            for (path, version) in saved_files::binaries(&self.folder, &self.recording) {
                if !started.contains(&path) && self.images.saved.is_outdated(&path, version) {
                    outdated.push(path);
                }
            }
        }
        outdated
    }

    /// Whether the dynamic loader's cache has changed, and may lead to other libraries than in the recording.
    pub fn lacks_loader_cache(&self) -> bool {
        self.images.lacks_loader_cache()
    }

    fn check_restrictions(&self) -> Result<(), Restriction> {
        if !self.recording.manifest.environment_recorded && self.instrument.flags & flag::TRANSLATED == 0 {
            return Ok(());
        }
        if self.recording.manifest.environment_recorded && !syscall_dispatch::is_supported() {
            return Err(Restriction::OldKernel);
        }
        if self.recording.is_serial() || self.instrument.flags & (flag::TRANSLATED | flag::DRIVEN) != 0 {
            restrictions::check_translator()
        } else {
            restrictions::check_patching()
        }
    }

    /// Checks that this machine can run the process images, and that their files are unchanged or saved. A failure
    /// during the replay would look like a divergence.
    pub(super) fn check_images(&self) -> Result<(), ReplayError> {
        self.check_restrictions().map_err(|cause| ReplayError::Machine { folder: self.folder.clone(), cause })?;
        if self.packed.is_some() || self.allow.rebuilt {
            return Ok(());
        }
        let manifest = &self.recording.manifest;
        let known = iter::once(&manifest.program).chain(&manifest.libraries).map(|file| file.path.as_path());
        let runs = |image| self.recording.process(image).is_some() && self.selection.runs(image);
        let folder = self.folder.clone();
        match self.images.first_problem(runs, &known.collect()) {
            None => Ok(()),
            Some(FileProblem::Missing(path)) => Err(ReplayError::Missing { folder, path }),
            Some(FileProblem::Changed(path)) => Err(ReplayError::Rebuilt { folder, path }),
        }
    }

    fn original(&self, path: &Path) -> PathBuf {
        self.packed.as_ref().map_or(path.to_owned(), |packed| packed.find(path))
    }

    /// The file from which the first image runs the recorded program.
    pub fn executable(&self) -> PathBuf {
        let program = &self.recording.manifest.program;
        self.images.copy_of(program).unwrap_or_else(|| self.original(program.path.as_path()))
    }

    /// If the replay uses saved copies: a folder with a link to each binary under its recorded path. Under ptrace gdb
    /// knows the libraries only by those paths.
    ///
    /// # Errors
    /// If the folder cannot be created.
    pub fn sysroot(&self) -> io::Result<Option<TempDir>> {
        let started: Vec<_> = self.images.opened_by(|_| true).collect();
        let mut links = Vec::new();
        let mut has_copy = false;
        for (path, version) in saved_files::binaries(&self.folder, &self.recording) {
            let copy = match started.iter().find(|file| file.path == path && version_of(file) == version) {
                Some(file) => self.images.replacement(file),
                None => self.images.saved.replacement(&path, version),
            };
            has_copy |= !is_loader_file(&path) && copy == Some(self.images.saved.labelled(&path, version));
            links.push((copy.unwrap_or_else(|| self.original(&path)), path));
        }
        if !has_copy {
            return Ok(None);
        }
        let root = private_folder::temporary("relive-gdb-")?;
        // All folders come first, so that no path from the trace leads through a link.
        let places = links.iter().map(|(_, path)| create_parents(root.path(), path)).collect::<io::Result<Vec<_>>>()?;
        for ((target, _), place) in links.iter().zip(places) {
            // Of several files that had one path, gdb gets the first.
            let _ = symlink(target, place);
        }
        Ok(Some(root))
    }
}

/// Creates the folders on the way to `path` under `root`, and returns where the path ends. It never leaves `root`.
fn create_parents(root: &Path, path: &Path) -> io::Result<PathBuf> {
    let mut inside = PathBuf::from("/");
    for component in path.components() {
        fs::create_dir_all(below(root, &inside))?;
        match component {
            Component::Normal(name) => inside.push(name),
            Component::ParentDir => _ = inside.pop(),
            _ => {}
        }
    }
    Ok(below(root, &inside))
}
