//! The index of a packed trace: the original paths of the packed programs, libraries and other files.
//!
//! The index is untrusted input. Parsing checks that every path stays inside the target folder, even through symbolic
//! links.

use crate::manifest::{Text, create_private};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use twox_hash::XxHash3_64;

/// File name of the index in the trace folder.
pub const INDEX: &str = "files.json";
/// Size limit for reading an index.
const BYTES_MAX: u64 = 64 << 20;
/// The longest path that the kernel accepts.
const PATH_MAX: usize = 4095;

/// The files of the recording machine that a packed trace holds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Index {
    /// The files, in the order of their numbers in the archive.
    pub files: Vec<PackedFile>,
    /// Symbolic links that lead to the files.
    pub links: Vec<PackedLink>,
    /// Folders that contain none of the files, but that paths lead through.
    pub folders: Vec<Text>,
    /// Checksum of everything above.
    checksum: String,
}

/// A regular file in a packed trace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PackedFile {
    /// The file's absolute paths, with symbolic links resolved. A file may have several.
    pub paths: Vec<Text>,
    /// Size of the file.
    pub bytes: u64,
    /// Modification time in seconds and nanoseconds. A recording identifies libraries by it.
    pub changed: (u64, u32),
    /// The original device and inode. The dynamic loader distinguishes libraries by them.
    pub identity: (u64, u64),
    /// XXH3 of the contents, 16 hexadecimal digits.
    pub checksum: String,
}

/// A symbolic link in a packed trace.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PackedLink {
    /// The link's absolute path, with other links resolved.
    pub path: Text,
    /// The relative target. Any `..` components come first.
    pub target: Text,
}

/// Why an index is rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IndexError {
    /// The JSON is malformed or truncated.
    #[error("its index can't be read: {0}")]
    Unreadable(String),
    /// The index fails its checksum.
    #[error("its index does not match its checksum")]
    Checksum,
    /// A path is not absolute and normalised.
    #[error("its index has the path {0}, which is not absolute and normalised")]
    Name(Text),
    /// A symbolic link leads out of the target folder.
    #[error("its index has the link {0}, which points outside the trace")]
    Link(Text),
    /// A path occurs twice, or lies below a file or a link.
    #[error("its index has {0} twice, or below a file or link")]
    Twice(Text),
}

impl Index {
    /// Parses and validates an index.
    ///
    /// # Errors
    /// [`IndexError`].
    pub fn parse(bytes: &[u8]) -> Result<Self, IndexError> {
        let index: Self = serde_json::from_slice(bytes).map_err(|error| IndexError::Unreadable(error.to_string()))?;
        if index.checksum != index.compute_checksum() {
            return Err(IndexError::Checksum);
        }
        index.check()?;
        Ok(index)
    }

    /// Reads the index of the trace in `folder`; `None` if the trace was not packed.
    ///
    /// # Errors
    /// Any I/O error, or `InvalidData` that wraps an [`IndexError`].
    pub fn read(folder: &Path) -> io::Result<Option<Self>> {
        match File::open(folder.join(INDEX)) {
            Ok(file) => Self::read_from(file).map(Some),
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Like [`Index::read`], but from any reader.
    ///
    /// # Errors
    /// As [`Index::read`].
    pub fn read_from(from: impl Read) -> io::Result<Self> {
        let mut bytes = Vec::new();
        from.take(BYTES_MAX).read_to_end(&mut bytes)?;
        Self::parse(&bytes).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
    }

    /// Updates the checksum and returns the index as JSON.
    pub fn to_json(&mut self) -> String {
        self.checksum = self.compute_checksum();
        serde_json::to_string_pretty(self).unwrap_or_default()
    }

    /// Writes the index into `folder`.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn write(&mut self, folder: &Path) -> io::Result<()> {
        create_private(&folder.join(INDEX))?.write_all(self.to_json().as_bytes())
    }

    fn compute_checksum(&self) -> String {
        let bare = Self { checksum: String::new(), ..self.clone() };
        let json = serde_json::to_vec(&bare).unwrap_or_default();
        format!("{:016x}", XxHash3_64::oneshot(&json))
    }

    /// Checks that no entry leads out of the target folder. All ancestors of an entry must be real folders. So a link
    /// whose target first goes up, no further than the root, and then only down stays inside, as does a link that leads
    /// through it.
    fn check(&self) -> Result<(), IndexError> {
        let plain = |path: &'_ Text| parts(path).ok_or_else(|| IndexError::Name(path.clone())).map(|_| ());
        let files = || self.files.iter().flat_map(|file| &file.paths);
        let links = || self.links.iter().map(|link| &link.path);
        let mut leaves = BTreeSet::new();
        for path in files().chain(links()) {
            plain(path)?;
            if !leaves.insert(parts(path).unwrap_or_default()) {
                return Err(IndexError::Twice(path.clone()));
            }
        }
        for path in &self.folders {
            plain(path)?;
        }
        let above = files().chain(links()).map(|path| (path, 1)).chain(self.folders.iter().map(|path| (path, 0)));
        for (path, own) in above {
            let parts = parts(path).unwrap_or_default();
            if (1..=parts.len() - own).any(|count| leaves.contains(&parts[..count])) {
                return Err(IndexError::Twice(path.clone()));
            }
        }
        let leads_out = |link: &&PackedLink| {
            let depth = parts(&link.path).unwrap_or_default().len() - 1;
            !leads_within(depth, &link.target)
        };
        self.links.iter().find(leads_out).map_or(Ok(()), |link| Err(IndexError::Link(link.path.clone())))
    }
}

/// The components of an absolute, normalised path; `None` for any other path.
fn parts(path: &Text) -> Option<Vec<&[u8]>> {
    let bytes = path.as_os_str().as_bytes();
    let parts: Vec<&[u8]> = bytes.strip_prefix(b"/")?.split(|&byte| byte == b'/').collect();
    let plain = parts.iter().all(|part| is_plain(part));
    (plain && bytes.len() <= PATH_MAX).then_some(parts)
}

fn is_plain(part: &[u8]) -> bool {
    !matches!(part, b"" | b"." | b"..") && !part.contains(&0) && OsStr::from_bytes(part).len() <= 255
}

/// Whether `target` has at most `depth` leading `..` components, and only ordinary names after them.
fn leads_within(depth: usize, target: &Text) -> bool {
    let bytes = target.as_os_str().as_bytes();
    let mut parts = bytes.split(|&byte| byte == b'/').peekable();
    let mut up = 0;
    while parts.next_if(|part| *part == b"..").is_some() {
        up += 1;
    }
    // A target that is the link's own folder or an ancestor has no further components.
    let here = bytes == b"." || (up > 0 && parts.peek().is_none());
    up <= depth && bytes.len() <= PATH_MAX && (here || parts.all(is_plain))
}
