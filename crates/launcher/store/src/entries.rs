//! Lists and removes the traces of the store, for `relive ls` and `relive rm`.

use crate::{FIRST_FILE, LATEST, Store, StoreError, check, removal};
use relive_trace::{job, library};
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

/// One trace of the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The trace's name, `PROGRAM-N`.
    pub name: String,
    /// The trace's folder.
    pub path: PathBuf,
    /// The total size of its files in bytes.
    pub bytes: u64,
    /// The latest modification time of its files.
    pub changed: SystemTime,
    /// Whether the `latest` link points at this trace.
    pub is_latest: bool,
}

impl Store {
    /// Returns every trace of the store, oldest first. Other files and folders are skipped.
    ///
    /// # Errors
    /// [`StoreError::List`] if the folder can't be read. A folder that does not exist yet has no traces.
    pub fn list(&self) -> Result<Vec<Entry>, StoreError> {
        let fail = |cause| StoreError::List { root: self.root.clone(), cause };
        let folders = match fs::read_dir(&self.root) {
            Ok(folders) => folders,
            Err(cause) if cause.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            Err(cause) => return Err(fail(cause)),
        };
        let latest = fs::canonicalize(self.root.join(LATEST)).ok();
        let mut entries = Vec::new();
        for folder in folders {
            let folder = folder.map_err(fail)?;
            // A trace that is removed during the scan is left out.
            if folder.file_type().is_ok_and(|kind| kind.is_dir()) {
                entries.extend(describe(&folder.path(), latest.as_deref()));
            }
        }
        entries.sort_by(|a, b| (a.changed, &a.name).cmp(&(b.changed, &b.name)));
        Ok(entries)
    }

    /// Like [`Self::list`], without the folders that only have a file with a name that a trace has too.
    ///
    /// # Errors
    /// As [`Self::list`].
    pub fn removable(&self) -> Result<Vec<PathBuf>, StoreError> {
        Ok(self.list()?.into_iter().map(|entry| entry.path).filter(|path| removal::is_trace(path)).collect())
    }

    /// Removes the trace at `path`, as returned by [`Store::resolve`]. If `latest` pointed at it, the link moves to the
    /// newest remaining trace. The folder stays if it also has files that relive has not made.
    ///
    /// # Errors
    /// [`StoreError::NotATrace`] if `path` is not a trace; [`StoreError::Remove`] if removing it fails.
    pub fn remove(&self, path: &Path) -> Result<(), StoreError> {
        let path = check(path.to_owned())?;
        if !removal::is_trace(&path) {
            return Err(StoreError::NotATrace { path, why: "none of its files is from a recording" });
        }
        let was_latest = fs::canonicalize(self.root.join(LATEST)).is_ok_and(|latest| latest == path);
        removal::remove_trace(&path).map_err(|cause| StoreError::Remove { path: path.clone(), cause })?;
        if was_latest {
            match self.list()?.last() {
                Some(newest) => self.point_latest(&newest.name),
                None => drop(fs::remove_file(self.root.join(LATEST))),
            }
        }
        Ok(())
    }
}

fn describe(path: &Path, latest: Option<&Path>) -> Option<Entry> {
    let ranks: Vec<_> = job::ranks_in(path).into_iter().map(|rank| job::rank_folder(path, rank)).collect();
    let folders = if ranks.is_empty() { vec![path.to_owned()] } else { ranks };
    let first = library::manifests_in(path).pop().unwrap_or_else(|| folders[0].join(FIRST_FILE));
    let mut changed =
        fs::metadata(first).or_else(|_| fs::metadata(crate::ring::Ring::of(path).folder())).ok()?.modified().ok()?;
    let mut bytes = 0;
    for file in folders.iter().flat_map(fs::read_dir).flatten().flatten() {
        let Ok(metadata) = file.metadata() else { continue };
        bytes += metadata.len();
        changed = metadata.modified().map_or(changed, |modified| changed.max(modified));
    }
    let name = path.file_name()?.to_string_lossy().into_owned();
    let is_latest = latest.is_some_and(|latest| fs::canonicalize(path).is_ok_and(|path| path == latest));
    Some(Entry { name, path: path.to_owned(), bytes, changed, is_latest })
}

#[cfg(test)]
mod tests {
    use crate::{FIRST_FILE, Store, StoreError};
    use std::ffi::OsStr;
    use std::fs;
    use std::os::unix::fs::PermissionsExt;
    use std::path::{Path, PathBuf};
    use std::time::{Duration, SystemTime};

    /// Creates a trace whose only file has `bytes` bytes and was modified one day and `age` seconds after the epoch.
    fn trace(store: &Store, program: &str, bytes: usize, age: u64) -> PathBuf {
        let path = store.create(OsStr::new(program)).unwrap();
        let file = path.join(FIRST_FILE);
        fs::write(&file, vec![0; bytes]).unwrap();
        let time = SystemTime::UNIX_EPOCH + Duration::from_secs(86_400 + age);
        fs::File::options().write(true).open(&file).unwrap().set_modified(time).unwrap();
        path
    }

    #[test]
    fn traces_are_numbered_listed_by_age_and_removed() {
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path().join("data/traces");
        let store = Store::at(root.clone());
        assert!(store.list().unwrap().is_empty());
        let first = trace(&store, "/usr/bin/prog", 10, 2);
        let second = trace(&store, "prog", 20, 1);
        fs::create_dir(root.join("not-a-trace")).unwrap();
        let names = || store.list().unwrap().into_iter().map(|e| (e.name, e.bytes, e.is_latest)).collect::<Vec<_>>();
        assert_eq!(names(), [("prog-2".into(), 20, true), ("prog-1".into(), 10, false)]);
        assert_eq!(fs::metadata(&first).unwrap().permissions().mode() & 0o777, 0o700);
        assert_eq!(fs::metadata(&root).unwrap().permissions().mode() & 0o777, 0o700);
        store.remove(&second).unwrap();
        assert_eq!(names(), [("prog-1".into(), 10, true)]);
        assert_eq!(store.resolve(None).unwrap(), fs::canonicalize(&first).unwrap());
        store.remove(&store.resolve(None).unwrap()).unwrap();
        assert!(matches!(store.resolve(None), Err(StoreError::Empty { .. })));
    }

    #[test]
    fn a_number_is_not_given_again_while_a_later_one_lives() {
        let folder = tempfile::tempdir().unwrap();
        let store = Store::at(folder.path().to_owned());
        let first = trace(&store, "prog", 1, 0);
        trace(&store, "prog", 1, 1);
        store.remove(&first).unwrap();
        assert!(trace(&store, "prog", 1, 2).ends_with("prog-3"));
        assert!(trace(&store, "prog-3", 1, 3).ends_with("prog-3-1"));
    }

    #[test]
    fn what_is_not_a_trace_is_neither_opened_nor_removed() {
        let folder = tempfile::tempdir().unwrap();
        let store = Store::at(folder.path().join("traces"));
        trace(&store, "prog", 1, 0);
        let file = folder.path().join("file");
        fs::write(&file, "x").unwrap();
        for other in [file.as_path(), folder.path(), store.root()] {
            assert!(matches!(store.resolve(Some(other)), Err(StoreError::NotATrace { .. })), "{}", other.display());
            assert!(matches!(store.remove(other), Err(StoreError::NotATrace { .. })), "{}", other.display());
        }
        for name in ["", "prog-2", "prog-1/../prog-7"] {
            assert!(matches!(store.resolve(Some(Path::new(name))), Err(StoreError::Missing { .. })), "{name:?}");
        }
        let by_name = store.resolve(Some(Path::new("prog-1"))).unwrap();
        assert_eq!(by_name, store.resolve(Some(&store.root().join("prog-1"))).unwrap());
        assert!(file.exists());
    }
}
