//! The trace store: the user's trace folder, its `PROGRAM-N` entries and the `latest` link.
//!
//! Every command resolves trace names through this module. It does not read the contents of traces. `entries` lists and
//! removes them.
#![forbid(unsafe_code)]

pub mod checksums;
pub mod chosen_process;
pub mod compression;
pub mod cutting;
pub mod data_file;
mod entries;
pub mod event_log;
pub mod failure;
pub mod file_store;
pub mod pack;
pub mod packed;
pub mod printed;
pub mod process_tree;
pub mod recorded_paths;
pub mod removal;
pub mod ring;
pub mod saved_files;
pub mod solution;
pub mod source_facts;
pub mod trouble;
pub mod unpack;

pub use entries::Entry;

use relive_debuginfo::printable::is_unprintable;
use relive_processes::private_folder;
use relive_trace::{job, library};
use std::env;
use std::ffi::OsStr;
use std::fs::{self};
use std::io::{self, ErrorKind};
use std::os::unix::fs::symlink;
use std::path::{Component, Path, PathBuf};

/// The file in which `relive hunt --why` leaves the recipe for `--again`.
pub const RECIPE: &str = "recipe.json";
/// The prefix of the folder that holds the runs of a hunt. The process id follows.
pub const HUNT_PREFIX: &str = ".hunt.";
/// The name of the link to the most recent trace.
const LATEST: &str = "latest";

/// The folder that holds the traces of a user.
#[derive(Clone, Debug)]
pub struct Store {
    root: PathBuf,
}

/// Why a trace folder can't be made or found.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// No environment variable says where traces are stored.
    #[error("find the trace folder: none of RELIVE_TRACE_DIR, XDG_DATA_HOME and HOME is set; set RELIVE_TRACE_DIR")]
    NoRoot,
    /// A folder can't be made.
    #[error("create trace folder {}: {cause}; name another one with -o", path.display())]
    Create {
        /// The folder.
        path: PathBuf,
        /// The I/O error.
        cause: io::Error,
    },
    /// There is no trace of this name.
    #[error("open trace {}: no such trace; `relive ls` lists them", path.display())]
    Missing {
        /// The requested name or path.
        path: PathBuf,
    },
    /// There is no trace at all.
    #[error("open the latest trace: there is none in {}; make one with `relive record`", root.display())]
    Empty {
        /// The trace folder.
        root: PathBuf,
    },
    /// The path exists but is not a trace.
    #[error("open trace {}: {why}; name the folder that `relive record` made", path.display())]
    NotATrace {
        /// The requested path.
        path: PathBuf,
        /// What the path is instead.
        why: &'static str,
    },
    /// The trace folder can't be read.
    #[error("list {}: {cause}; check RELIVE_TRACE_DIR", root.display())]
    List {
        /// The trace folder.
        root: PathBuf,
        /// The I/O error.
        cause: io::Error,
    },
    /// A trace can't be removed.
    #[error("remove trace {}: {cause}; remove the folder by hand", path.display())]
    Remove {
        /// The trace.
        path: PathBuf,
        /// The I/O error.
        cause: io::Error,
    },
}

/// The start of the names of a program's traces. Users have to read and type it.
fn folder_name(program: &OsStr) -> String {
    Path::new(program).file_name().unwrap_or(program).to_string_lossy().replace(is_unprintable, "_")
}

impl Store {
    /// Opens the store at `$RELIVE_TRACE_DIR`, or else in the user's data folder.
    ///
    /// # Errors
    /// [`StoreError::NoRoot`] if the environment names neither.
    pub fn from_environment() -> Result<Self, StoreError> {
        let set = |name| env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
        let absolute = |name| set(name).filter(|path| path.is_absolute());
        set("RELIVE_TRACE_DIR")
            .or_else(|| absolute("XDG_DATA_HOME").map(|data| data.join("relive")))
            .or_else(|| absolute("HOME").map(|home| home.join(".local/share/relive")))
            .map(|root| Self { root })
            .ok_or(StoreError::NoRoot)
    }

    /// A store at `root`.
    pub fn at(root: PathBuf) -> Self {
        Self { root }
    }

    /// Makes the next `PROGRAM-N` and points `latest` at it.
    ///
    /// # Errors
    /// [`StoreError::Create`] if the file system refuses.
    pub fn create(&self, program: &OsStr) -> Result<PathBuf, StoreError> {
        self.reserve(program).inspect(|folder| self.make_latest(folder))
    }

    /// Points `latest` at a folder of this store.
    pub fn make_latest(&self, folder: &Path) {
        self.point_latest(&folder_name(folder.as_os_str()));
    }

    /// Like [`Self::create`], for a trace that may not be kept. It leaves `latest` alone.
    ///
    /// # Errors
    /// [`StoreError::Create`] if the file system refuses.
    pub fn reserve(&self, program: &OsStr) -> Result<PathBuf, StoreError> {
        let fail = |path: &Path, cause| StoreError::Create { path: path.to_owned(), cause };
        private_folder::create_all(&self.root).map_err(|cause| fail(&self.root, cause))?;
        let name = folder_name(program);
        let mut number = self.last_number(&name) + 1;
        loop {
            let entry = format!("{name}-{number}");
            let path = self.root.join(&entry);
            match private_folder::create(&path) {
                Ok(()) => return Ok(path),
                Err(cause) if cause.kind() == ErrorKind::AlreadyExists => number += 1,
                Err(cause) => return Err(fail(&path, cause)),
            }
        }
    }

    /// Returns the folder for the MPI job named `job`, and points `latest` at it. All ranks compute the same path
    /// without communicating.
    pub fn for_job(&self, program: &OsStr, job: &str) -> PathBuf {
        let name = folder_name(program);
        let entry = format!("{name}-job-{:08x}", relive_mpi_table::id_of(job.as_bytes()));
        let _ = private_folder::create_all(&self.root);
        self.point_latest(&entry);
        self.root.join(entry)
    }

    /// The folder that holds the traces.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Resolves `named` as a path, or else as an entry of the store. Without a name, returns the latest trace.
    ///
    /// # Errors
    /// [`StoreError::Missing`], [`StoreError::Empty`] or [`StoreError::NotATrace`] if there is no such trace.
    pub fn resolve(&self, named: Option<&Path>) -> Result<PathBuf, StoreError> {
        let Some(named) = named.filter(|named| *named != Path::new(LATEST)) else {
            // A recorder that is killed under `--keep-failed` makes no link.
            let newest = || fs::canonicalize(self.list().ok()?.pop()?.path).ok();
            let latest = fs::canonicalize(self.root.join(LATEST)).ok().filter(|path| path.is_dir()).or_else(newest);
            return check(latest.ok_or_else(|| StoreError::Empty { root: self.root.clone() })?);
        };
        // An entry's name is one plain component: `..` or an empty name must not reach the trace folder itself.
        let is_name = matches!(named.components().collect::<Vec<_>>()[..], [Component::Normal(_)]);
        let entry = is_name.then(|| self.root.join(named));
        let found = [Some(named.to_owned()), entry].into_iter().flatten().find_map(|path| fs::canonicalize(path).ok());
        check(found.ok_or_else(|| StoreError::Missing { path: named.to_owned() })?)
    }

    fn last_number(&self, name: &str) -> u64 {
        let Ok(entries) = fs::read_dir(&self.root) else { return 0 };
        entries
            .flatten()
            .filter_map(|entry| entry.file_name().to_str()?.strip_prefix(name)?.strip_prefix('-')?.parse().ok())
            .max()
            .unwrap_or(0)
    }

    /// The link is a convenience: a file system without links doesn't fail the recording.
    fn point_latest(&self, entry: &str) {
        // The trace folder may be one of the user's, with a file of this name.
        if fs::symlink_metadata(self.root.join(LATEST)).is_ok_and(|found| !found.is_symlink()) {
            return;
        }
        let fresh = self.root.join(format!(".latest.{}", std::process::id()));
        if symlink(entry, &fresh).is_ok() && fs::rename(&fresh, self.root.join(LATEST)).is_err() {
            let _ = fs::remove_file(&fresh);
        }
    }
}

/// The first data file: a recording makes it before the program starts.
const FIRST_FILE: &str = "p00000.trace";

fn check(path: PathBuf) -> Result<PathBuf, StoreError> {
    let why = match fs::metadata(&path) {
        Ok(metadata) if !metadata.is_dir() => "a file, not a folder",
        Ok(_) if ring::Ring::of(&path).exists() => return Ok(path),
        Ok(_) if !path.join(FIRST_FILE).is_file() && !job::is_job(&path) && !library::is_library(&path) => {
            "a folder without p00000.trace"
        }
        Ok(_) => return Ok(path),
        Err(_) => return Err(StoreError::Missing { path }),
    };
    Err(StoreError::NotATrace { path, why })
}
