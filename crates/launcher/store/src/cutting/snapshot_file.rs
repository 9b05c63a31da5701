//! Reads the file into which a process has written a snapshot.

use relive_trace::error::{Fault, ReadError};
use relive_trace::saved_process::{Head, Item, Items, Progress, first_fault};
use std::fs::File;
use std::io::{self, ErrorKind, Read, Seek, SeekFrom};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// The path of the snapshot at which the segment with this index begins.
pub fn snapshot_path(folder: &Path, segment: u32) -> PathBuf {
    folder.join(format!("p{segment:05}.snapshot"))
}

/// The head of a file, once its process has written that.
pub(crate) fn read_head(file: &File) -> Option<Head> {
    let mut words = Head::default().to_words();
    file.read_exact_at(words.as_flattened_mut(), 0).ok()?;
    Some(Head::from_words(words))
}

/// The error for a damaged snapshot.
pub(crate) fn corrupt(path: &Path) -> ReadError {
    ReadError { file: path.to_owned(), offset: None, problem: Fault::Checksum.into() }
}

/// Waits for the file's writer, and checks the file unless that has failed.
pub(crate) fn verify(path: &Path) -> Result<(), ReadError> {
    let Ok(file) = File::open(path) else { return Ok(()) };
    let _ = file.lock_shared();
    let Some(head) = read_head(&file).filter(|head| head.description != 0 || head.checksum != 0) else { return Ok(()) };
    let found = head.checksum_with(&mut vec![0; 1 << 16], &|into, offset| file.read_at(into, offset).ok());
    if found == Some(head.checksum) { Ok(()) } else { Err(corrupt(path)) }
}

/// A complete snapshot.
pub(crate) struct SnapshotFile {
    pub(crate) path: PathBuf,
    pub(crate) head: Head,
    description: Vec<u8>,
}

impl SnapshotFile {
    /// Waits for the file's writer. Returns `None` if there is no such file, or the writer has failed.
    pub(crate) fn open(path: &Path) -> io::Result<Option<Self>> {
        let mut file = match File::open(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            opened => opened?,
        };
        // On a file system without locks, a snapshot that is being written counts as failed.
        let _ = file.lock_shared();
        let Some(head) = read_head(&file).filter(|head| head.description >= Head::ROOM) else { return Ok(None) };
        let mut description = Vec::new();
        file.seek(SeekFrom::Start(head.description))?;
        file.read_to_end(&mut description)?;
        Ok(first_fault(&description, head.description).is_none().then(|| Self {
            path: path.to_owned(),
            head,
            description,
        }))
    }

    pub(crate) fn items(&self) -> Items<'_> {
        Items(&self.description)
    }

    pub(crate) fn threads(&self) -> impl Iterator<Item = Progress> {
        self.items().filter_map(|item| if let Item::Thread(progress, ..) = item { Some(progress) } else { None })
    }
}
