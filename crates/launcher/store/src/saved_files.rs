//! Resolves the executables and libraries that a recording's process images were started from: to the file on this
//! machine if that is unchanged, otherwise to the saved copy in the trace.
//!
//! Both replay and `relive pack` use this. A replay checks these files before it starts, because a missing or changed
//! file would later look like a divergence.

mod executable;

pub use executable::Executable;
pub(crate) use executable::describe_program;

use crate::file_store::are_equal;
use crate::pack::recorded_files;
use relive_processes::binary_id;
use relive_trace::layout::NONE;
use relive_trace::manifest::{Binary, Manifest};
use relive_trace::opened::{self, FOUND_ONLY, OPENED, OpenedFile};
use relive_trace::recording::Recording;
use relive_trace::saved_files::{ENTRY_WORDS, LOADER_CACHE, Name, hash, link, source};
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fs::{self, Metadata};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// The dynamic loader's own files, which change whenever a library is installed. A trace without copies of them uses
/// this machine's, which usually still lead to the same libraries.
const LOADER_FILES: [&str; 2] = [LOADER_CACHE, "/etc/ld.so.preload"];

/// One entry of the table of files that the launcher gives to replayed processes.
pub(crate) type Entry = [u64; ENTRY_WORDS];
/// A file's size, and its modification time in seconds and nanoseconds.
pub type Version = [u64; 3];

/// The version that `file` had in the recording.
pub fn version_of(file: &OpenedFile) -> Version {
    let [size, seconds, nanoseconds, ..] = file.identity;
    [size, seconds, nanoseconds]
}

fn present_version(found: &Metadata) -> Version {
    [found.len(), found.mtime() as u64, found.mtime_nsec() as u64]
}

fn hash_of(path: &Path) -> u64 {
    hash([path.as_os_str().as_bytes(), b""])
}

/// Whether `path` is one of the dynamic loader's own files, such as its cache.
pub fn is_loader_file(path: &Path) -> bool {
    LOADER_FILES.iter().any(|&name| path == Path::new(name))
}

/// The saved copies in a trace.
#[derive(Clone, Debug, Default)]
pub struct SavedFiles {
    folder: PathBuf,
    /// When the recording began, in milliseconds since the epoch.
    started_ms: u64,
    /// The trace came from a packed file, which has only the copies that its replay needs.
    is_packed: bool,
}

impl SavedFiles {
    pub(crate) fn of(folder: &Path, manifest: &Manifest) -> Self {
        Self {
            folder: folder.to_owned(),
            started_ms: manifest.started_ms,
            is_packed: crate::packed::root(folder).is_dir(),
        }
    }

    fn path(&self, label: &Path, original: &Path, version: Version) -> PathBuf {
        let name = Name::new(label.as_os_str().as_bytes(), hash_of(original), version);
        self.folder.join(OsStr::from_bytes(name.as_bytes()))
    }

    /// The path that the labelled copy of `original` has, if there is one.
    pub fn labelled(&self, original: &Path, version: Version) -> PathBuf {
        self.path(original, original, version)
    }

    /// The same for a copy without a label.
    pub(crate) fn unlabelled(&self, original: &Path, version: Version) -> PathBuf {
        self.path(Path::new(""), original, version)
    }

    /// The copy that a replay must use in place of `original`.
    pub fn replacement(&self, original: &Path, version: Version) -> Option<PathBuf> {
        /// File times lag the clock by less than this. A binary whose ctime precedes the recording by more is not
        /// compared with its copy.
        const LAG_SECONDS: u64 = 1;
        let plain = self.unlabelled(original, version);
        if plain.is_file() {
            return Some(plain);
        }
        let copy = self.labelled(original, version);
        if fs::metadata(&copy).ok()?.len() != version[0] {
            return None;
        }
        // A program can set a file's modification time, but not the time of its last status change.
        let is_unchanged = |found: Metadata| {
            let is_older = found.ctime() as u64 + LAG_SECONDS < self.started_ms / 1000;
            present_version(&found) == version && (is_older || are_equal(original, &copy).unwrap_or(false))
        };
        (self.is_packed || !fs::metadata(original).is_ok_and(is_unchanged)).then_some(copy)
    }

    /// Whether a file was written before the recording, and so not by the recorded program.
    fn is_older(&self, [_, seconds, nanoseconds]: Version) -> bool {
        seconds.saturating_mul(1000).saturating_add(nanoseconds / 1_000_000) <= self.started_ms
    }

    /// Whether the user has replaced or removed `original` since the recording, so that a replay uses the copy.
    pub fn is_outdated(&self, original: &Path, version: Version) -> bool {
        let copy = self.labelled(original, version);
        !self.is_packed
            && self.is_older(version)
            && !is_loader_file(original)
            && self.replacement(original, version).as_ref() == Some(&copy)
            && !are_equal(original, &copy).unwrap_or(false)
    }
}

/// The files of the trace in `folder` by image index. An image whose part of the list is unreadable has no entry.
pub fn opened_files(folder: &Path) -> BTreeMap<u32, Vec<OpenedFile>> {
    let list = fs::read(folder.join(OPENED.trim_start_matches('/'))).unwrap_or_default();
    let parsed = opened::by_image(&list).unwrap_or_default();
    parsed.into_iter().filter_map(|(image, files)| Some((image, files?))).collect()
}

/// All binaries of a recording. If the libraries that were mapped later cannot be listed, they are left out.
pub fn binaries(folder: &Path, recording: &Recording) -> Vec<(PathBuf, Version)> {
    let started = opened_files(folder).into_values().flatten().filter(|file| file.identity != FOUND_ONLY);
    let started = started.map(|file| (file.path.clone(), version_of(&file)));
    let later = recorded_files::libraries(folder, recording).unwrap_or_default();
    let mut seen = BTreeSet::new();
    started.chain(later).filter(|(path, version)| seen.insert((hash_of(path), *version))).collect()
}

/// Maps the name of each saved copy to the original path of the file.
pub(crate) fn paths(folder: &Path, recording: &Recording) -> BTreeMap<Vec<u8>, PathBuf> {
    let mut paths = BTreeMap::new();
    for (path, version) in binaries(folder, recording) {
        for label in [path.as_os_str().as_bytes(), b""] {
            paths.insert(Name::new(label, hash_of(&path), version).as_bytes().to_vec(), path.components().collect());
        }
    }
    paths
}

/// The files that each process image of a recording was started from.
#[derive(Clone, Debug, Default)]
pub struct ImageFiles {
    /// Their saved copies.
    pub saved: SavedFiles,
    files: BTreeMap<u32, Vec<OpenedFile>>,
    /// The canonical paths of the files whose present builds run.
    rebuilt: BTreeSet<PathBuf>,
}

/// A problem with a file that a process image needs.
#[derive(Debug, PartialEq, Eq)]
pub enum FileProblem {
    /// It no longer exists.
    Missing(PathBuf),
    /// It differs from the recorded one.
    Changed(PathBuf),
}

impl ImageFiles {
    /// Reads the list of opened files of the trace in `folder`.
    pub fn of(folder: &Path, manifest: &Manifest) -> Self {
        Self { saved: SavedFiles::of(folder, manifest), files: opened_files(folder), rebuilt: BTreeSet::new() }
    }

    /// Makes images start from this machine's file at `path` even if the trace has a saved copy.
    pub fn prefer_host_file(&mut self, path: &Path) {
        self.rebuilt.extend(fs::canonicalize(path));
    }

    fn is_rebuilt(&self, path: &Path) -> bool {
        !self.rebuilt.is_empty() && fs::canonicalize(path).is_ok_and(|real| self.rebuilt.contains(&real))
    }

    /// The copy that a replay must use in place of `file`.
    pub fn replacement(&self, file: &OpenedFile) -> Option<PathBuf> {
        if self.is_rebuilt(&file.path) { None } else { self.saved.replacement(&file.path, version_of(file)) }
    }

    /// The copy that the first image uses for a binary of the manifest, which may name it by another path.
    pub fn copy_of(&self, binary: &Binary) -> Option<PathBuf> {
        let candidates = self.opened_by(|image| image == 0).filter(|file| file.identity[0] == binary.bytes);
        candidates.filter_map(|file| self.replacement(file)).find(|copy| binary_id::is_same(binary, copy))
    }

    /// The files that the images opened which `runs` selects, each once, in the order of opening.
    pub fn opened_by(&self, runs: impl Fn(u32) -> bool) -> impl Iterator<Item = &OpenedFile> {
        let mut seen = BTreeSet::new();
        let all = self.files.iter().filter(move |&(&image, _)| runs(image)).flat_map(|(_, files)| files);
        all.filter(move |file| file.identity != FOUND_ONLY && seen.insert((file.path.as_os_str(), file.identity)))
    }

    /// The files that were replaced or removed since the recording, and whose saved copies a replay uses.
    pub fn outdated(&self) -> Vec<PathBuf> {
        let outdated = self.opened_by(|_| true).filter(|file| self.saved.is_outdated(&file.path, version_of(file)));
        outdated.filter(|file| !self.is_rebuilt(&file.path)).map(|file| file.path.components().collect()).collect()
    }

    /// Whether the loader's cache has changed since the recording, and the trace has no copy of it.
    pub fn lacks_loader_cache(&self) -> bool {
        let present = fs::metadata(LOADER_CACHE).ok().map(|found| present_version(&found));
        let mut caches = self.opened_by(|_| true).filter(|file| file.path == Path::new(LOADER_CACHE));
        !self.saved.is_packed
            && caches.any(|file| Some(version_of(file)) != present && self.replacement(file).is_none())
    }

    fn source_of(&self, file: &OpenedFile) -> u64 {
        if file.identity == FOUND_ONLY {
            return source::FOLDER;
        }
        match self.replacement(file) {
            None => source::ORIGINAL,
            Some(copy) if copy == self.saved.labelled(&file.path, version_of(file)) => source::LABELLED_COPY,
            Some(_) => source::COPY,
        }
    }

    /// Returns each image's level, what it found during the recording, and where that is now. A rebuilt program may
    /// need other libraries too. The launcher starts the image `started`.
    pub fn entries(&self, recording: &Recording, is_rebuilt: bool, started: u32) -> Vec<Entry> {
        let has_all = !recording.manifest.quirks().saves_only_changed_files;
        let mut sources = BTreeMap::new();
        let mut entries = Vec::new();
        for process in recording.processes() {
            let image = process.index;
            let Some(first) = recording.thread(process.main_thread) else { continue };
            let link = match first.parent {
                _ if image == started => link(NONE, 0),
                Some(parent) => link(parent, first.child_number),
                None => continue,
            };
            let without_file = |source| [link, 0, 0, 0, 0, 0, 0, source];
            if recording.is_at_syscall_level(image) {
                entries.push(without_file(source::SYSCALL_LEVEL));
            } else if recording.is_preloaded(image) {
                entries.push(without_file(source::PRELOADED));
            }
            let Some(files) = self.files.get(&image) else { continue };
            for (index, file) in files.iter().enumerate() {
                let hash = hash_of(&file.path);
                let source = match index {
                    0 if has_all => source::WORKING_FOLDER,
                    _ => *sources.entry((hash, file.identity)).or_insert_with(|| self.source_of(file)),
                };
                let [size, seconds, nanoseconds, device, inode] = file.identity;
                entries.push([link, hash, size, seconds, nanoseconds, device, inode, source]);
            }
            if has_all && !is_rebuilt && !self.saved.is_packed {
                entries.push(without_file(source::NO_OTHERS));
            }
        }
        entries.sort_by_key(|entry| entry[0]);
        entries
    }

    /// Returns the first file that is neither saved in the trace nor unchanged on this machine, among the images that
    /// `runs` selects. The caller has already compared the files in `known` more thoroughly, so those, under any name,
    /// need only exist.
    pub fn first_problem(&self, runs: impl Fn(u32) -> bool, known: &BTreeSet<&Path>) -> Option<FileProblem> {
        let known: BTreeSet<PathBuf> = known.iter().filter_map(|path| fs::canonicalize(path).ok()).collect();
        let is_known = |path: &Path| fs::canonicalize(path).is_ok_and(|real| known.contains(&real));
        self.opened_by(runs).filter(|file| !is_loader_file(&file.path)).find_map(|file| {
            let problem = match fs::metadata(&file.path) {
                Err(_) => FileProblem::Missing(file.path.clone()),
                Ok(found) if present_version(&found) == version_of(file) || is_known(&file.path) => return None,
                Ok(_) => FileProblem::Changed(file.path.clone()),
            };
            self.replacement(file).is_none().then_some(problem)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{FileProblem, ImageFiles, SavedFiles, present_version};
    use relive_trace::opened::OpenedFile;
    use std::collections::BTreeSet;
    use std::fs;

    #[test]
    fn a_file_must_be_unchanged_or_saved() {
        let folder = tempfile::tempdir().unwrap();
        let program = folder.path().join("program");
        fs::write(&program, "old").unwrap();
        let version = present_version(&fs::metadata(&program).unwrap());
        let file = OpenedFile { path: program.clone(), identity: [version[0], version[1], version[2], 1, 2] };
        let saved = SavedFiles { folder: folder.path().to_owned(), ..SavedFiles::default() };
        let images = ImageFiles { saved, files: [(3, vec![file])].into(), ..ImageFiles::default() };
        let wrong = || images.first_problem(|image| image == 3, &BTreeSet::new());
        assert_eq!(wrong(), None);
        fs::write(&program, "changed").unwrap();
        assert_eq!(wrong(), Some(FileProblem::Changed(program.clone())));
        let other_name = folder.path().join(".").join("program");
        let looked_at = BTreeSet::from([other_name.as_path()]);
        assert_eq!(images.first_problem(|_| true, &looked_at), None, "the caller has compared it");
        fs::remove_file(&program).unwrap();
        assert_eq!(images.first_problem(|_| false, &BTreeSet::new()), None, "that image does not run");
        fs::write(images.saved.labelled(&program, version), "ol").unwrap();
        assert_eq!(wrong(), Some(FileProblem::Missing(program.clone())), "the copy is truncated");
        fs::write(images.saved.labelled(&program, version), "old").unwrap();
        assert_eq!(wrong(), None);
    }
}
