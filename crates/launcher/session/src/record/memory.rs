//! What a launcher remembers from one recording to the next, so that each run of a hunt does not read the same
//! binaries again.
//!
//! A description is used only while its file has the same identity, size, mtime and ctime.

use relive_processes::binary_id;
use relive_processes::launch;
use relive_processes::program::Program;
use relive_store::file_store::FileStore;
use relive_trace::manifest::{Binary, Host};
use std::cell::{Cell, OnceCell, RefCell};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, Instant};
use std::{fs, io};

/// How often a launcher that records many runs files their copies. Each run may leave new programs in the store.
const FILING_INTERVAL: Duration = Duration::from_secs(1);

/// A launcher's memory of its earlier recordings. A single recording takes an empty one.
#[derive(Debug, Default)]
pub struct Memory {
    host: OnceCell<Host>,
    program: RefCell<Option<Described>>,
    /// The libraries of `program`.
    libraries: RefCell<Option<Libraries>>,
    filed: Cell<Option<Instant>>,
}

#[derive(Debug, PartialEq, Eq)]
struct Version {
    identity: [u64; 2],
    bytes: u64,
    modified: [i64; 2],
    changed: [i64; 2],
}

impl Version {
    fn of(path: &Path) -> io::Result<Self> {
        let found = fs::metadata(path)?;
        Ok(Self {
            identity: [found.dev(), found.ino()],
            bytes: found.len(),
            modified: [found.mtime(), found.mtime_nsec()],
            changed: [found.ctime(), found.ctime_nsec()],
        })
    }
}

#[derive(Debug)]
struct Described {
    binary: Binary,
    version: Version,
}

impl Described {
    fn of(path: &Path, store: &FileStore) -> io::Result<Self> {
        // The version comes first, so that a change while the file is read outdates the description.
        let version = Version::of(path)?;
        Ok(Self { binary: binary_id::describe_with(path, |file| store.checksum_of(file))?, version })
    }

    fn is_current(&self) -> bool {
        Version::of(self.binary.path.as_path()).is_ok_and(|version| version == self.version)
    }
}

/// The dynamic loader of a program, and the libraries that it loads at the start.
#[derive(Debug)]
pub(super) struct Libraries(Vec<Described>);

impl Libraries {
    /// Runs the loader, and reads each library.
    pub(super) fn of(program: &Program, store: &FileStore) -> Self {
        let paths = binary_id::library_paths(&program.loader, &program.executable);
        Self(paths.iter().filter_map(|path| Described::of(path, store).ok()).collect())
    }
}

impl Memory {
    pub(super) fn host(&self) -> Host {
        self.host.get_or_init(binary_id::host).clone()
    }

    /// Describes the executable of `program`. The libraries of another one are forgotten.
    pub(super) fn executable(&self, program: &Program, store: &FileStore) -> io::Result<Binary> {
        let path = launch::absolute(&program.executable);
        if let Some(known) = &*self.program.borrow()
            && known.binary.path.as_path() == path
            && known.is_current()
        {
            return Ok(known.binary.clone());
        }
        self.libraries.take();
        let described = Described::of(&path, store)?;
        Ok(self.program.borrow_mut().insert(described).binary.clone())
    }

    /// Whether the libraries of the last [`Memory::executable`] are known and unchanged.
    pub(super) fn knows_libraries(&self) -> bool {
        self.libraries.borrow().as_ref().is_some_and(|known| known.0.iter().all(Described::is_current))
    }

    pub(super) fn set_libraries(&self, libraries: Option<Libraries>) {
        self.libraries.replace(libraries);
    }

    pub(super) fn libraries(&self) -> Vec<Binary> {
        self.libraries.borrow().iter().flat_map(|known| &known.0).map(|library| library.binary.clone()).collect()
    }

    /// Whether the recording that has just ended is to file its copies. The first one always is.
    pub(super) fn takes_turn_to_file(&self) -> bool {
        let is_due = self.filed.get().is_none_or(|last| last.elapsed() >= FILING_INTERVAL);
        if is_due {
            self.filed.set(Some(Instant::now()));
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::{Described, FileStore, Libraries, Memory};
    use relive_processes::program::Program;
    use std::fs;

    #[test]
    fn a_changed_program_or_library_is_described_again() {
        let folder = tempfile::tempdir().unwrap();
        let executable = folder.path().join("program");
        let library = folder.path().join("library");
        fs::write(&executable, "one").unwrap();
        fs::write(&library, "one").unwrap();
        let program = Program { executable: executable.clone(), ..Program::find(&["true".into()]).unwrap() };
        let memory = Memory::default();
        let store = FileStore::of(folder.path(), folder.path());
        let list = || memory.set_libraries(Some(Libraries(vec![Described::of(&library, &store).unwrap()])));
        assert_eq!(memory.executable(&program, &store).unwrap().bytes, 3);
        list();
        assert_eq!(memory.executable(&program, &store).unwrap().bytes, 3);
        assert!(memory.knows_libraries());
        fs::write(&library, "three").unwrap();
        assert!(!memory.knows_libraries());
        list();
        fs::write(&executable, "three").unwrap();
        assert_eq!(memory.executable(&program, &store).unwrap().bytes, 5);
        assert!(!memory.knows_libraries(), "another program may load other libraries");
    }
}
