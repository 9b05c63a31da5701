//! Stores the accesses that `--learn` found: in the cache next to the runtime, with one list for each executable or
//! library, or in a single file that the user names.
//!
//! Which files a program will load is unknown before it runs, especially for a script. So a recording gets the accesses
//! of all files, even files that do not exist, because the program may create them. For a file that has been rebuilt,
//! it also gets the matches in the new build. The cache may be deleted; `--learn` then finds the accesses again.
//!
//! Frozen: kept for stored `--learnt` files. It gets fixes only.

mod builds;

use super::OrderedAccesses;
use super::cache::{self, key_of, newest};
use builds::AccessSignature;
use relive_processes::binary_id;
use relive_processes::launch::Runtime;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fs;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

/// Where the access lists are stored.
#[derive(Clone, Debug)]
pub enum AccessLists {
    /// In the runtime's folder.
    Cache(PathBuf),
    /// Only in this file (`--learnt`).
    File(PathBuf),
}

/// Why an access list cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ListError {
    /// The file cannot be read or written.
    #[error("{}: {cause}; name another file with --learnt", path.display())]
    System {
        /// The path of the list.
        path: PathBuf,
        /// The I/O error.
        cause: io::Error,
    },
    /// The file is not an access list.
    #[error("{} is not a list of accesses written by --learn ({cause}); name another file with --learnt", path.display())]
    Content {
        /// The path of the file.
        path: PathBuf,
        /// The parse error.
        cause: serde_json::Error,
    },
}

/// The accesses loaded from the lists before a recording.
#[derive(Debug, Default)]
pub struct LoadedAccesses {
    /// All accesses that the recording should order.
    pub accesses: OrderedAccesses,
    /// How many accesses come from earlier builds of files that have been rebuilt.
    pub from_other_builds: usize,
    /// How many of those have a match in the current builds.
    pub matched: usize,
}

/// The stored list of one executable or library.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Module {
    /// The file's key, in hexadecimal.
    file: String,
    /// The path at which the file was last seen.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    path: Option<PathBuf>,
    accesses: Vec<StoredAccess>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct StoredAccess {
    /// The instruction's offset in the file.
    at: u64,
    #[serde(flatten)]
    named: Option<AccessSignature>,
}

impl Module {
    fn key(&self) -> Option<u64> {
        u64::from_str_radix(&self.file, 16).ok()
    }

    /// Whether the file at `path` is still this build.
    fn is_current_build(&self) -> bool {
        self.path.as_ref().is_some_and(|path| key_of(path) == self.key())
    }

    /// Whether `other` is a different build of the same file.
    fn replaces(&self, other: &Self) -> bool {
        let (Some(own), Some(path)) = (&self.path, &other.path) else { return false };
        self.file != other.file && (own == path || own.file_name() == path.file_name() && !path.exists())
    }

    fn words(&self) -> impl Iterator<Item = [u64; 2]> {
        let key = self.key();
        self.accesses.iter().filter_map(move |place| Some([key?, place.at]))
    }
}

impl AccessLists {
    /// Uses the user's `file` if given, otherwise the cache next to the runtime.
    pub fn of(runtime: &Runtime, file: Option<&Path>) -> Self {
        match file {
            Some(file) => Self::File(file.to_owned()),
            None => Self::Cache(runtime.library.parent().map_or_default(Path::to_owned)),
        }
    }

    /// Loads the accesses that a recording of `executable` should order. `loader` is its dynamic loader.
    ///
    /// # Errors
    /// [`ListError`] if the user's file exists but cannot be used.
    pub fn load(&self, executable: &Path, loader: &Path) -> Result<LoadedAccesses, ListError> {
        let modules = self.modules()?;
        let mut known = LoadedAccesses::default();
        // The kernel reports mapped files by their canonical paths.
        let executable = &fs::canonicalize(executable).unwrap_or_else(|_| executable.to_owned());
        let mut there = Candidates { executable, loader, is_user_list: matches!(self, Self::File(_)), libraries: None };
        let mut others: BTreeMap<PathBuf, (u64, Vec<&Module>)> = BTreeMap::new();
        for module in &modules {
            let Some(key) = module.key() else { continue };
            known.accesses.add(module.words());
            for path in there.of(module) {
                match key_of(&path) {
                    Some(now) if now == key => known.accesses.set_path(key, &path),
                    Some(now) => others.entry(path).or_insert((now, Vec::new())).1.push(module),
                    None => {}
                }
            }
        }
        // If the current build has its own list, that list was made with the accesses of older builds already applied.
        others.retain(|_, (now, _)| modules.iter().all(|module| module.key() != Some(*now)));
        for (path, (key, modules)) in &others {
            known.find(path, *key, modules);
        }
        Ok(known)
    }

    /// Saves the accesses that are not stored yet, and returns their number.
    ///
    /// # Errors
    /// [`ListError`] if a list cannot be written, or the user's file is not an access list.
    pub fn save(&self, learnt: &OrderedAccesses) -> Result<usize, ListError> {
        let mut modules = self.modules()?;
        let mut new = 0;
        for (key, (path, offsets)) in learnt.by_file() {
            let file = format!("{key:016x}");
            let at = modules.iter().position(|module| module.file == file);
            let mut module =
                at.map_or_else(|| Module { file, path: None, accesses: Vec::new() }, |at| modules.swap_remove(at));
            let more = add(&mut module, key, path, &offsets);
            new += more;
            if let Self::Cache(folder) = self
                && more > 0
            {
                write(&folder.join(format!("learnt-{key:016x}.json")), &module)?;
            }
            modules.push(module);
        }
        if let Self::File(path) = self
            && new > 0
        {
            // Drop older builds, because the list of the current build includes their accesses.
            let there: Vec<Module> = modules.iter().filter(|module| module.is_current_build()).cloned().collect();
            modules.retain(|module| !there.iter().any(|now| now.replaces(module)));
            modules.sort_by(|one, other| (&one.path, &one.file).cmp(&(&other.path, &other.file)));
            write(path, &modules)?;
        }
        Ok(new)
    }

    fn modules(&self) -> Result<Vec<Module>, ListError> {
        match self {
            Self::Cache(folder) => Ok(cached(folder)),
            Self::File(path) => {
                let fail = |cause| ListError::System { path: path.clone(), cause };
                let bytes = match fs::read(path) {
                    Err(cause) if cause.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
                    read => read.map_err(fail)?,
                };
                serde_json::from_slice(&bytes).map_err(|cause| ListError::Content { path: path.clone(), cause })
            }
        }
    }
}

impl LoadedAccesses {
    /// Adds the matches, in the file at `path`, of the accesses that `modules` list for other builds of it.
    fn find(&mut self, path: &Path, key: u64, modules: &[&Module]) {
        let offsets = modules.iter().flat_map(|module| &module.accesses);
        // Several builds may list the same access.
        let named: BTreeSet<&AccessSignature> = offsets.clone().filter_map(|place| place.named.as_ref()).collect();
        let nameless: BTreeSet<u64> = offsets.filter(|place| place.named.is_none()).map(|place| place.at).collect();
        let found = builds::with_code(path, |code| code.find(named.iter().copied())).unwrap_or_default();
        self.from_other_builds += named.len() + nameless.len();
        self.matched += found.iter().filter(|offsets| !offsets.is_empty()).count();
        self.accesses.set_path(key, path);
        self.accesses.add(found.into_iter().flatten().map(|at| [key, at]));
    }
}

/// Finds the files on this machine that a stored list may apply to.
struct Candidates<'a> {
    executable: &'a Path,
    loader: &'a Path,
    /// The list is the user's file, not the cache.
    is_user_list: bool,
    /// The program's libraries, listed on first use.
    libraries: Option<BTreeSet<PathBuf>>,
}

impl Candidates<'_> {
    /// Returns the files that may be `module` or another build of it: the file at its stored path, or files with the
    /// same name.
    fn of(&mut self, module: &Module) -> Vec<PathBuf> {
        let Some(path) = &module.path else { return Vec::new() };
        let (loader, executable) = (self.loader, self.executable);
        let mut found: Vec<PathBuf> = path.exists().then(|| path.clone()).into_iter().collect();
        // A machine may have many programs with one name, but in the user's list the name means this program.
        let may_be_it = self.is_user_list || found.is_empty();
        if may_be_it && executable != path && executable.file_name() == path.file_name() {
            found.push(executable.to_owned());
        }
        if !found.is_empty() {
            return found;
        }
        let libraries = self.libraries.get_or_insert_with(|| binary_id::library_paths(loader, executable));
        let of_name = libraries.iter().filter(|library| stem(library) == stem(path));
        of_name.filter_map(|library| fs::canonicalize(library).ok()).collect()
    }
}

/// Returns the file name without `.so` and the version that follows it.
fn stem(path: &Path) -> &[u8] {
    const LIBRARY: &[u8] = b".so";
    let name = path.file_name().unwrap_or(OsStr::new("")).as_bytes();
    let end = name.windows(LIBRARY.len()).position(|part| part == LIBRARY);
    &name[..end.unwrap_or(name.len())]
}

/// Adds the new `offsets` to `module` and returns their number. If the file at `path` still has this `key`, their
/// build-independent descriptions are stored too.
fn add(module: &mut Module, key: u64, path: Option<&Path>, offsets: &[u64]) -> usize {
    let new: Vec<u64> =
        offsets.iter().copied().filter(|at| module.accesses.iter().all(|place| place.at != *at)).collect();
    if new.is_empty() {
        return 0;
    }
    let path = path.or(module.path.as_deref()).map(Path::to_owned);
    let names = path
        .as_ref()
        .filter(|path| key_of(path) == Some(key))
        .and_then(|path| builds::with_code(path, |code| new.iter().map(|&at| code.name(at)).collect::<Vec<_>>()));
    let names = names.unwrap_or_else(|| vec![None; new.len()]);
    let count = new.len();
    module.accesses.extend(new.into_iter().zip(names).map(|(at, named)| StoredAccess { at, named }));
    module.accesses.sort_by_key(|place| place.at);
    module.path = path;
    count
}

/// Reads the lists in the cache, most recently modified first.
fn cached(folder: &Path) -> Vec<Module> {
    // Lists that another version of relive wrote do not parse, and are skipped.
    newest(folder, "learnt-").iter().filter_map(|path| serde_json::from_slice(&fs::read(path).ok()?).ok()).collect()
}

fn write(path: &Path, content: &impl Serialize) -> Result<(), ListError> {
    cache::write(path, content).map_err(|cause| ListError::System { path: path.to_owned(), cause })
}

#[cfg(test)]
mod tests {
    use super::cache::{CACHED_LISTS_MAX, key_of};
    use super::{AccessLists, ListError, OrderedAccesses, stem};
    use std::fs;
    use std::path::{Path, PathBuf};

    /// Writes a file with this content and returns a set of accesses at `offsets` in it.
    fn accesses_in(path: &Path, content: &[u8], offsets: &[u64]) -> OrderedAccesses {
        fs::write(path, content).unwrap();
        let key = key_of(path).unwrap();
        let mut learnt: OrderedAccesses = offsets.iter().map(|&at| [key, at]).collect();
        learnt.set_path(key, &fs::canonicalize(path).unwrap());
        learnt
    }

    /// Returns both kinds of list storage in `folder`.
    fn both(folder: &Path) -> [AccessLists; 2] {
        [AccessLists::Cache(folder.to_owned()), AccessLists::File(folder.join("list"))]
    }

    /// Asserts how many accesses a recording of `program` orders, and how many come from other builds.
    fn check(lists: &AccessLists, program: &Path, ordered: usize, of_others: usize) {
        let known = lists.load(program, Path::new("/no/loader")).unwrap();
        assert_eq!(
            (known.accesses.count(), known.from_other_builds, known.matched),
            (ordered, of_others, 0),
            "{lists:?}"
        );
    }

    #[test]
    fn saved_accesses_apply_to_the_same_build_and_are_matched_in_another() {
        let folder = tempfile::tempdir().unwrap();
        let (program, other) = (folder.path().join("program"), folder.path().join("other"));
        for lists in both(folder.path()) {
            let learnt = accesses_in(&program, b"one", &[10, 20]);
            check(&lists, &program, 0, 0);
            assert_eq!(lists.save(&learnt).unwrap(), 2);
            assert_eq!(lists.save(&learnt).unwrap(), 0);
            assert_eq!(lists.save(&accesses_in(&program, b"one", &[20, 30])).unwrap(), 1);
            check(&lists, &program, 3, 0);
            check(&lists, &other, 3, 0);
            // The file has no symbols by which the accesses could be matched.
            fs::write(&program, b"two").unwrap();
            check(&lists, &program, 3, 3);
        }
    }

    #[test]
    fn a_program_that_was_moved_is_known_by_its_name() {
        let folder = tempfile::tempdir().unwrap();
        let (program, elsewhere) = (folder.path().join("program"), folder.path().join("elsewhere"));
        fs::create_dir(&elsewhere).unwrap();
        for lists in both(folder.path()) {
            lists.save(&accesses_in(&program, b"one", &[10])).unwrap();
            fs::rename(&program, elsewhere.join("program")).unwrap();
            check(&lists, &elsewhere.join("program"), 1, 0);
            check(&lists, &elsewhere.join("another"), 1, 0);
            fs::write(elsewhere.join("program"), b"two").unwrap();
            check(&lists, &elsewhere.join("program"), 1, 1);
            check(&lists, &elsewhere.join("another"), 1, 0);
        }
    }

    #[test]
    fn a_users_list_applies_to_any_program_of_the_same_name() {
        let folder = tempfile::tempdir().unwrap();
        let (program, elsewhere) = (folder.path().join("program"), folder.path().join("elsewhere"));
        fs::create_dir(&elsewhere).unwrap();
        fs::write(elsewhere.join("program"), "another").unwrap();
        for (lists, of_others) in both(folder.path()).into_iter().zip([0, 2]) {
            lists.save(&accesses_in(&program, b"one", &[10, 20])).unwrap();
            check(&lists, &elsewhere.join("program"), 2, of_others);
        }
    }

    #[test]
    fn a_list_of_the_users_has_one_build_of_each_file() {
        let folder = tempfile::tempdir().unwrap();
        let program = folder.path().join("program");
        let [cache, list] = both(folder.path());
        for lists in [&cache, &list] {
            for (build, offsets) in [(b"one", &[10][..]), (b"two", &[11, 12])] {
                lists.save(&accesses_in(&program, build, offsets)).unwrap();
            }
        }
        check(&cache, &program, 3, 0);
        check(&list, &program, 2, 0);
        fs::write(&program, b"one").unwrap();
        check(&cache, &program, 3, 0);
        check(&list, &program, 2, 2);
    }

    /// File keys are hashes, so their order does not show which build is newer.
    #[test]
    fn what_an_older_build_knew_does_not_come_back_to_a_users_list() {
        let folder = tempfile::tempdir().unwrap();
        let [_, list] = both(folder.path());
        let program = folder.path().join("program");
        for build in 0..16u8 {
            let mut learnt = list.load(&program, Path::new("/no/loader")).unwrap().accesses;
            learnt.merge(&accesses_in(&program, &[build], &[u64::from(build)]));
            assert_eq!(list.save(&learnt).unwrap(), 1);
            check(&list, &program, 1, 0);
        }
    }

    #[test]
    fn the_cache_keeps_a_bounded_number_of_lists() {
        let folder = tempfile::tempdir().unwrap();
        let [cache, _] = both(folder.path());
        let lists = || fs::read_dir(folder.path()).unwrap().count();
        for name in 0..CACHED_LISTS_MAX + 8 {
            fs::write(folder.path().join(format!("learnt-{name}.json")), "of another version").unwrap();
        }
        fs::write(folder.path().join("preload.so"), "no list").unwrap();
        check(&cache, Path::new("/program"), 0, 0);
        assert_eq!(lists(), CACHED_LISTS_MAX + 1);
    }

    #[test]
    fn a_users_file_that_is_not_a_list_is_not_overwritten() {
        let folder = tempfile::tempdir().unwrap();
        let [_, list] = both(folder.path());
        fs::write(folder.path().join("list"), "{}").unwrap();
        let learnt = accesses_in(&folder.path().join("program"), b"one", &[1]);
        assert!(matches!(list.save(&learnt), Err(ListError::Content { .. })));
        let folder = PathBuf::from("/proc/no/such");
        assert!(matches!(AccessLists::File(folder).save(&learnt), Err(ListError::System { .. })));
    }

    #[test]
    fn versions_of_a_library_have_one_name() {
        for (path, name) in [("/lib/libx.so.1.2", "libx"), ("libx-2.so", "libx-2"), ("/bin/tool", "tool"), ("/", "")] {
            assert_eq!(stem(Path::new(path)), name.as_bytes());
        }
    }
}
