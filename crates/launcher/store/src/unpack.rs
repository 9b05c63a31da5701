//! Unpacks a packed trace into a new folder.
//!
//! The file is untrusted. It is first checked against the length and checksum in its header. Only member names that
//! `relive pack` produces are accepted, and no more bytes than the header declares. Symbolic links are created last, so
//! that no file is written through one. The folder gets its final name only when it is complete, and a failure
//! or a termination signal leaves nothing.

pub(crate) mod archive;

use relive_processes::draft::{DeferredSignals, folder_of};
use relive_processes::private_folder;
use relive_processes::procfs;
use relive_trace::derived::DERIVED;
use relive_trace::manifest::MANIFEST;
use relive_trace::opened::OPENED;
use relive_trace::packed::{EXTENSION, HEAD_BYTES, Head, HeadError};
use relive_trace::reader::checksum;
use relive_trace::saved_files;
use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use tempfile::TempDir;

/// The name of the list of files that images were started from. A replay needs it to find the trace's saved copies.
const LIST: &str = OPENED.split_at(1).1;
/// The name prefix of a folder that is still being unpacked. The ID of the unpacking process follows.
const UNFINISHED: &str = ".unpack.";

/// The subfolder of the cache for unpacked traces.
pub const UNPACKED: &str = "unpacked";

/// A packed trace whose length and checksum have been verified.
#[derive(Debug)]
pub struct PackedTrace {
    path: PathBuf,
    file: File,
    head: Head,
}

/// Why a packed trace can't be used.
#[derive(Debug, thiserror::Error)]
pub enum UnpackError {
    /// The file cannot be read.
    #[error("read {}: {cause}; check the file", path.display())]
    Read {
        /// The packed trace.
        path: PathBuf,
        /// The I/O error.
        cause: io::Error,
    },
    /// The file is not a packed trace, or has another format version.
    #[error("read {}: {cause}; name a file that `relive pack` made", path.display())]
    Head {
        /// The file.
        path: PathBuf,
        /// What is wrong with the header.
        cause: HeadError,
    },
    /// The file is truncated or has trailing data.
    #[error("read {}: it has {found} bytes instead of {expected}; copy it again", path.display())]
    Length {
        /// The packed trace.
        path: PathBuf,
        /// The length that the header declares.
        expected: u64,
        /// The actual length.
        found: u64,
    },
    /// The checksum does not match.
    #[error("read {}: its checksum differs from the one it was packed with; copy it again", path.display())]
    Damaged {
        /// The packed trace.
        path: PathBuf,
    },
    /// The checksum matches, but the contents are not what `relive pack` writes.
    #[error("unpack {}: {why}; pack the trace again", path.display())]
    Malformed {
        /// The packed trace.
        path: PathBuf,
        /// What is wrong with the contents.
        why: String,
    },
    /// There is not enough free space.
    #[error("unpack {}: it needs {needed} bytes in {}, but only {free} are free; free some space or set XDG_CACHE_HOME", path.display(), folder.display())]
    NoSpace {
        /// The packed trace.
        path: PathBuf,
        /// The destination folder.
        folder: PathBuf,
        /// Bytes needed.
        needed: u64,
        /// Bytes free.
        free: u64,
    },
    /// The folder can't be written.
    #[error("unpack to {}: {cause}; name another folder", folder.display())]
    Write {
        /// The folder.
        folder: PathBuf,
        /// The I/O error.
        cause: io::Error,
    },
}

/// Whether a file's extension or magic number marks it as a packed trace. The file may still be damaged.
pub fn is_packed(path: &Path) -> bool {
    let mut start = [0; HEAD_BYTES];
    let named = path.extension().is_some_and(|extension| extension == EXTENSION);
    let Ok(mut file) = File::open(path) else { return false };
    path.is_file() && (named || (file.read_exact(&mut start).is_ok() && Head::has_magic(&start)))
}

impl PackedTrace {
    /// Opens a packed trace and verifies its length and checksum.
    ///
    /// # Errors
    /// [`UnpackError`] if the file is unreadable, not a packed trace, or damaged.
    pub fn open(path: &Path) -> Result<Self, UnpackError> {
        let read = |cause| UnpackError::Read { path: path.to_owned(), cause };
        let mut file = File::open(path).map_err(read)?;
        let found = file.metadata().map_err(read)?.len();
        let (mut start, mut bytes) = (Vec::new(), [0; HEAD_BYTES]);
        file.by_ref().take(HEAD_BYTES as u64).read_to_end(&mut start).map_err(read)?;
        bytes[..start.len()].copy_from_slice(&start);
        let head = Head::parse(&bytes).map_err(|cause| UnpackError::Head { path: path.to_owned(), cause })?;
        let expected = head.packed.saturating_add(HEAD_BYTES as u64);
        if found != expected {
            return Err(UnpackError::Length { path: path.to_owned(), expected, found });
        }
        if checksum(&file).map_err(read)? != head.checksum {
            return Err(UnpackError::Damaged { path: path.to_owned() });
        }
        Ok(Self { path: path.to_owned(), file, head })
    }

    /// Unpacks the trace into a subfolder of `cache`, unless it is there already, and returns that folder. `progress`
    /// is called with the bytes done and the total.
    ///
    /// # Errors
    /// [`UnpackError`] if the archive is invalid or the folder cannot be written.
    pub fn unpack_once(&self, cache: &Path, progress: &mut dyn FnMut(u64, u64)) -> Result<PathBuf, UnpackError> {
        let name = format!("{:016x}-{:x}", self.head.checksum, self.head.packed);
        let folder = cache.join(name);
        if !folder.is_dir() {
            private_folder::create_all(cache).map_err(|cause| write_error(cache, cause))?;
            procfs::remove_stale_folders(cache, UNFINISHED);
            match self.unpack_to(&folder, progress) {
                // Another process has unpacked the same trace meanwhile.
                Err(UnpackError::Write { .. }) if folder.is_dir() => {}
                done => done?,
            }
        }
        fs::canonicalize(&folder).map_err(|cause| write_error(&folder, cause))
    }

    /// Unpacks the trace into `folder`, which must not exist.
    ///
    /// # Errors
    /// [`UnpackError`] if the archive is invalid or the folder cannot be written.
    pub fn unpack_to(&self, folder: &Path, progress: &mut dyn FnMut(u64, u64)) -> Result<(), UnpackError> {
        let write = |cause| write_error(folder, cause);
        if fs::symlink_metadata(folder).is_ok() {
            return Err(write(io::ErrorKind::AlreadyExists.into()));
        }
        let parent = folder_of(folder);
        self.check_space(parent)?;
        let name = folder.file_name().unwrap_or_default().to_string_lossy();
        let fresh = parent.join(format!("{UNFINISHED}{}.{name}", std::process::id()));
        let signals = DeferredSignals::new().map_err(write)?;
        private_folder::create(&fresh).map_err(write)?;
        let done = self.fill(&fresh, &signals, progress).and_then(|()| fs::rename(&fresh, folder).map_err(write));
        if done.is_err() {
            let _ = fs::remove_dir_all(&fresh);
        }
        done
    }

    fn fill(
        &self,
        folder: &Path,
        signals: &DeferredSignals,
        progress: &mut dyn FnMut(u64, u64),
    ) -> Result<(), UnpackError> {
        let read = |cause| UnpackError::Read { path: self.path.clone(), cause };
        let mut file = self.file.try_clone().map_err(read)?;
        file.seek(SeekFrom::Start(HEAD_BYTES as u64)).map_err(read)?;
        let decoder = signals.interrupting(zstd::Decoder::new(file).map_err(read)?);
        let all = self.head.unpacked;
        archive::unpack(decoder, all, folder, &mut |done| progress(done, all)).map_err(|failed| match failed {
            archive::Failed::Malformed(why) => UnpackError::Malformed { path: self.path.clone(), why },
            archive::Failed::Writing(cause) => write_error(folder, cause),
        })
    }

    fn check_space(&self, folder: &Path) -> Result<(), UnpackError> {
        let Ok(found) = rustix::fs::statvfs(folder) else { return Ok(()) };
        let (free, needed) = (found.f_bavail.saturating_mul(found.f_frsize), self.head.unpacked);
        if free >= needed {
            return Ok(());
        }
        Err(UnpackError::NoSpace { path: self.path.clone(), folder: folder.to_owned(), needed, free })
    }
}

/// Creates a temporary folder in the `cache`, where programs may be executed. If this process is killed, a later one
/// removes it.
///
/// # Errors
/// If it cannot be created.
pub fn scratch_folder(cache: &Path) -> io::Result<TempDir> {
    let parent = cache.join(UNPACKED);
    private_folder::create_all(&parent)?;
    procfs::remove_stale_folders(&parent, UNFINISHED);
    private_folder::temporary_in(&parent, &format!("{UNFINISHED}{}.", std::process::id()))
}

fn write_error(folder: &Path, cause: io::Error) -> UnpackError {
    UnpackError::Write { folder: folder.to_owned(), cause }
}

/// Whether a file in a trace folder is part of the recording or derived from it. No other files are packed or unpacked.
pub(crate) fn is_member(name: &str) -> bool {
    let numbered = |ending| {
        let name = name.strip_suffix(relive_trace::compressed::SUFFIX).unwrap_or(name);
        let digits = name.strip_prefix('p').and_then(|rest| rest.strip_suffix(ending)).unwrap_or("");
        digits.len() >= 5 && digits.len() <= 10 && digits.bytes().all(|byte| byte.is_ascii_digit())
    };
    name == MANIFEST
        || name == DERIVED
        || name == LIST
        || name == relive_trace::mpi::marks::REGENERATED
        || name == crate::RECIPE
        || name == crate::file_store::copies::FILE
        || name == crate::solution::FILE
        || name == crate::source_facts::FILE
        || saved_files::is_name(name)
        || numbered(".trace")
        || numbered(".inputs")
}
