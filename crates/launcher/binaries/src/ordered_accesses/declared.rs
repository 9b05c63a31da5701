//! Finds the atomic loads and stores of executables and libraries, so that they are ordered without `--learn`.
//!
//! On x86-64 they are plain instructions. `file` decides what is known about a file, `marks` reads its debug information
//! and its source, and `search` chooses the instructions. `docs/internals/atomics.md` has the rules.
//!
//! Reading a large program's debug information takes seconds, so results are cached next to the runtime under the
//! file's key. The cache may be deleted at any time.

mod binary;
mod c_lines;
mod file;
mod first_attempt;
mod function;
mod gap;
mod headers;
mod marks;
mod search;
mod statements;

pub use gap::Gap;

use super::{OrderedAccesses, cache};
use file::{Fetch, File};
use relive_processes::binary_id;
use relive_processes::launch::Runtime;
use relive_processes::program::Program;
use relive_trace::control::ACCESSES_MAX;
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

/// The version of the search rules. It is part of the cache file names, so results of other versions are ignored.
const RULES_VERSION: u32 = 8;

/// The atomic loads and stores of one file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileAtomics {
    /// The file's [`key`](relive_trace::accesses::key).
    pub key: u64,
    /// The file offsets of the instructions that may be such accesses, in ascending order.
    pub offsets: Vec<u64>,
    /// How many of them the debug information shows to be atomic or volatile.
    pub certain: usize,
    /// Why there may be others.
    pub gap: Option<Gap>,
}

/// A file whose atomic accesses are not all known.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct Incomplete {
    /// The file.
    pub path: PathBuf,
    /// What it lacks.
    #[serde(flatten)]
    pub gap: Gap,
}

impl std::fmt::Display for Incomplete {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {}", self.path.file_name().unwrap_or_default().display(), self.gap)
    }
}

impl FileAtomics {
    /// Searches the file at `path`, without the cache. Returns `None` if that is no readable ELF file.
    pub fn of(path: &Path) -> Option<Self> {
        let key = cache::key_of(path)?;
        if file::is_glibc(path) {
            return Some(Self { key, ..Self::default() });
        }
        let bytes = fs::read(path).ok()?;
        let file = File::open(path, &bytes, Fetch::IfSetUp)?;
        let found = file.accesses();
        Some(Self { key, offsets: found.offsets.into_iter().collect(), certain: found.certain, gap: file.gap() })
    }
}

/// The files whose atomic accesses are not all known, among `files` that one recording is to order.
pub fn incomplete<'a>(files: impl IntoIterator<Item = (&'a Path, &'a FileAtomics)>) -> Vec<Incomplete> {
    let mut accesses = 0;
    let mut found = Vec::new();
    for (path, atomics) in files {
        accesses += atomics.offsets.len();
        let is_cut = accesses > ACCESSES_MAX && !atomics.offsets.is_empty();
        let gap = atomics.gap.clone().or(is_cut.then_some(Gap::Room));
        found.extend(gap.map(|gap| Incomplete { path: path.to_owned(), gap }));
    }
    found
}

/// Looks up atomic loads and stores, through a cache on disk.
#[derive(Clone, Debug)]
pub struct Declared {
    folder: PathBuf,
    /// relive's own files, whose accesses are never events.
    own: Vec<PathBuf>,
    /// The files that a recording has asked about.
    loaded: Arc<Mutex<Vec<(PathBuf, FileAtomics)>>>,
}

impl Declared {
    /// Uses the runtime's folder for the cache.
    pub fn of(runtime: &Runtime) -> Self {
        let folder = runtime.library.parent().map_or_default(Path::to_owned);
        Self { folder, own: vec![runtime.library.clone(), runtime.starter.clone()], loaded: Arc::default() }
    }

    /// Returns the accesses of `program` and of each library that it loads at startup. The program comes first.
    pub fn in_program(&self, program: &Program) -> Vec<FileAtomics> {
        let libraries = binary_id::library_paths(&program.loader, &program.executable);
        let files = [program.executable.clone()].into_iter().chain(libraries);
        files.filter_map(|path| self.in_loaded_file(path)).collect()
    }

    /// Returns the declared accesses of the files that `learnt` has accesses in.
    pub fn in_files_of(&self, learnt: &OrderedAccesses) -> OrderedAccesses {
        let files = learnt.paths().filter_map(|path| self.in_file(path));
        files.flat_map(|file| file.offsets.into_iter().map(move |at| [file.key, at])).collect()
    }

    /// Returns the accesses of a file that a process has open. `open` is its path under `/proc`. The file's
    /// real path is preferred, because separate debug information may lie next to it.
    pub fn in_open_file(&self, open: &Path) -> Option<FileAtomics> {
        let named = fs::read_link(open).ok().filter(|named| cache::key_of(named) == cache::key_of(open));
        self.in_loaded_file(named.unwrap_or_else(|| open.to_owned()))
    }

    /// Those of the files given to [`Self::in_program`] and [`Self::in_open_file`] whose accesses are not all known.
    pub fn incomplete(&self) -> Vec<Incomplete> {
        let loaded = self.loaded.lock().unwrap_or_else(PoisonError::into_inner);
        incomplete(loaded.iter().map(|(path, atomics)| (path.as_path(), atomics)))
    }

    fn in_loaded_file(&self, path: PathBuf) -> Option<FileAtomics> {
        let found = self.in_file(&path)?;
        let mut loaded = self.loaded.lock().unwrap_or_else(PoisonError::into_inner);
        if loaded.iter().all(|(_, known)| known.key != found.key) {
            loaded.push((path, found.clone()));
        }
        Some(found)
    }

    /// Returns the accesses of the file at `path`.
    pub fn in_file(&self, path: &Path) -> Option<FileAtomics> {
        if self.own.iter().any(|own| own == path) {
            return Some(FileAtomics { key: cache::key_of(path)?, ..FileAtomics::default() });
        }
        let is_valid = |found: &FileAtomics| !may_be_closed(found.gap.as_ref(), path);
        self.cached("", path, is_valid, || FileAtomics::of(path))
    }

    /// What `find` says about the file at `path`, unless the cache has a valid result of this `kind`.
    fn cached<T: Serialize + DeserializeOwned>(
        &self,
        kind: &str,
        path: &Path,
        is_valid: impl FnOnce(&T) -> bool,
        find: impl FnOnce() -> Option<T>,
    ) -> Option<T> {
        // The result depends on the file's name and folder too.
        let real = path.canonicalize().unwrap_or_else(|_| path.to_owned());
        let key = relive_trace::accesses::key(cache::key_of(path)?, real.as_os_str().as_encoded_bytes());
        let cache = self.folder.join(format!("atomics{RULES_VERSION}-{kind}{key:016x}.json"));
        let cached = fs::read(&cache).ok().and_then(|text| serde_json::from_slice(&text).ok());
        cached.filter(is_valid).or_else(|| {
            let found = find()?;
            // If this fails, the file is read again next time.
            let _ = cache::write(&cache, &found);
            cache::newest(&self.folder, "atomics");
            Some(found)
        })
    }
}

/// Whether the user may have supplied what the file at `path` lacked, without changing the file.
fn may_be_closed(gap: Option<&Gap>, path: &Path) -> bool {
    match gap {
        Some(Gap::DebugInformation | Gap::DebugPackage) => file::has_debuginfod() || file::has_debug_information(path),
        Some(Gap::Source(source)) => source.exists(),
        // A new build of the same code has the same key.
        Some(Gap::Rebuild(_)) => true,
        Some(Gap::Lines(_) | Gap::Header(_) | Gap::Types(_) | Gap::Room) | None => false,
    }
}

#[cfg(test)]
mod tests {
    use super::{Declared, FileAtomics, Gap, incomplete};
    use relive_trace::control::ACCESSES_MAX;
    use std::fs;
    use std::os::fd::AsRawFd;
    use std::path::Path;

    #[test]
    fn results_are_cached() {
        let folder = tempfile::tempdir().unwrap();
        let declared =
            Declared { folder: folder.path().to_owned(), own: Vec::new(), loaded: std::sync::Arc::default() };
        let library = fs::read_to_string("/proc/self/maps").unwrap();
        let library = Path::new(library.split_whitespace().find(|word| word.contains("libgcc_s")).unwrap());
        let found = declared.in_file(library).unwrap();
        let names: Vec<_> = fs::read_dir(folder.path()).unwrap().map(|entry| entry.unwrap().path()).collect();
        let [kept] = &names[..] else { panic!("{names:?}") };
        let marked = FileAtomics { offsets: vec![4711], ..found.clone() };
        fs::write(kept, serde_json::to_vec(&marked).unwrap()).unwrap();
        let open = fs::File::open(library).unwrap();
        let open = format!("/proc/self/fd/{}", open.as_raw_fd());
        assert_eq!(declared.in_open_file(open.as_ref()), Some(marked));
        fs::write(kept, "damaged").unwrap();
        assert_eq!(declared.in_file(library), Some(found));
        assert_eq!(declared.in_file(&folder.path().join("none")), None);
    }

    #[test]
    fn accesses_that_find_no_room_are_a_gap() {
        let with = |count: usize| FileAtomics { offsets: vec![0; count], ..FileAtomics::default() };
        let files = [("full", with(ACCESSES_MAX)), ("cut", with(1)), ("empty", with(0))];
        let found = incomplete(files.iter().map(|(name, atomics)| (Path::new(name), atomics)));
        assert_eq!(found.into_iter().map(|it| (it.path, it.gap)).collect::<Vec<_>>(), [("cut".into(), Gap::Room)]);
    }
}
