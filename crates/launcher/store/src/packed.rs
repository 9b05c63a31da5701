//! Access to the recording machine's files inside an unpacked trace.
//!
//! A replay of a packed trace opens every path under this root. The files are verified against the index before each
//! replay.

use relive_trace::manifest::Text;
use relive_trace::opened::ROOT;
use relive_trace::packed::{Index, PackedFile};
use relive_trace::reader::checksum;
use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// The verified files of an unpacked trace, which replace those of this machine.
#[derive(Clone, Debug)]
pub struct Packed {
    root: PathBuf,
    /// For each file: its current device and inode, then the recorded device and inode.
    identities: Vec<[u64; 4]>,
}

/// Why a packed trace's files can't be used.
#[derive(Debug, thiserror::Error)]
pub enum PackedError {
    /// The index can't be read or trusted.
    #[error("read the files packed in {}: {cause}; remove the folder and unpack it again", folder.display())]
    Index {
        /// The trace.
        folder: PathBuf,
        /// The underlying error.
        cause: io::Error,
    },
    /// A file no longer matches the index.
    #[error("read {} packed in {}: it was changed or removed; remove the folder and unpack it again", path, folder.display())]
    Changed {
        /// The trace.
        folder: PathBuf,
        /// The file's recorded path.
        path: Text,
    },
}

impl Packed {
    /// Opens and verifies the packed files of the trace in `folder`. Returns `None` if the trace did not come from a
    /// packed file.
    ///
    /// # Errors
    /// [`PackedError`] if the index is unreadable or a file does not match it.
    pub fn open(folder: &Path) -> Result<Option<Self>, PackedError> {
        let found = Index::read(folder).map_err(|cause| PackedError::Index { folder: folder.to_owned(), cause })?;
        let Some(index) = found else {
            // Without its index, a packed trace would pass for one of the user's own.
            let missing = || PackedError::Index { folder: folder.to_owned(), cause: io::ErrorKind::NotFound.into() };
            return if is_unpacked(folder) { Err(missing()) } else { Ok(None) };
        };
        let mut packed = Self { root: root(folder), identities: Vec::new() };
        for file in &index.files {
            for path in &file.paths {
                let found = packed.unchanged(file, path).ok().flatten();
                let changed = || PackedError::Changed { folder: folder.to_owned(), path: path.clone() };
                let (device, inode) = found.ok_or_else(changed)?;
                packed.identities.push([device, inode, file.identity.0, file.identity.1]);
            }
        }
        Ok(Some(packed))
    }

    /// Maps a recorded path to its location in the unpacked trace.
    pub fn find(&self, path: &Path) -> PathBuf {
        below(&self.root, path)
    }

    /// Returns the folder that replaces the root of the recording machine.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Returns each file's current device and inode, followed by the recorded ones. The dynamic loader distinguishes
    /// libraries by these numbers, and the replay later gives it the recorded ones.
    pub fn identities(&self) -> &[[u64; 4]] {
        &self.identities
    }

    /// Returns the device and inode of the file at `path`, or `None` if its size, modification time or checksum differs
    /// from the index.
    fn unchanged(&self, file: &PackedFile, path: &Text) -> io::Result<Option<(u64, u64)>> {
        let found = File::open(self.find(path.as_path()))?;
        let metadata = found.metadata()?;
        let changed = (metadata.mtime() as u64, metadata.mtime_nsec() as u32);
        let same = metadata.len() == file.bytes && changed == file.changed;
        let same = same && format!("{:016x}", checksum(found)?) == file.checksum;
        Ok(same.then(|| (metadata.dev(), metadata.ino())))
    }
}

/// Whether the trace in `folder` has come from a packed file. Unpacking leaves this mark whatever that file says.
pub fn is_unpacked(folder: &Path) -> bool {
    root(folder).is_dir()
}

/// Returns the subfolder of a trace that holds the packed files.
pub fn root(folder: &Path) -> PathBuf {
    below(folder, Path::new(ROOT))
}

/// Re-roots the absolute `path` under `root`.
pub fn below(root: &Path, path: &Path) -> PathBuf {
    root.join(path.strip_prefix("/").unwrap_or(path))
}
