//! `copies.list`: the checksum of each saved copy in a trace. A replay runs those files, so it verifies them first.
//!
//! Each line has 16 hexadecimal digits, a space and a file name. A trace from before format 18, or one whose recorder
//! was killed, has no list. Its copies are verified if the store has them, which names each by its checksum.

use super::{FileStore, break_seal, saved_in};
use crate::saved_files::{self, ImageFiles};
use relive_processes::private_folder;
use relive_trace::manifest::Manifest;
use relive_trace::reader::checksum;
use relive_trace::recording::Recording;
use relive_trace::saved_files::is_name;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

/// The name of the list in the trace folder.
pub(crate) const FILE: &str = "copies.list";

/// The checksum of each copy, by its path.
pub(super) type Checksums = BTreeMap<PathBuf, u64>;

/// Why the copies in a trace cannot be trusted.
#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    /// A copy differs from the file that was recorded.
    #[error(
        "read {}: the trace's copy of {original} is damaged; replace it with the file that was recorded, or record again",
        copy.display()
    )]
    Damaged {
        /// The copy.
        copy: PathBuf,
        /// What it is a copy of.
        original: String,
    },
    /// The list is malformed.
    #[error("read {}: it is damaged; copy the trace again, or record again", .0.display())]
    List(PathBuf),
}

impl CopyError {
    pub(super) fn damaged(copy: &Path) -> Self {
        let original = original_of(copy).map(|path| path.display().to_string().replace(char::is_control, " "));
        Self::Damaged { copy: copy.to_owned(), original: original.unwrap_or_else(|| "a mapped file".to_owned()) }
    }
}

/// The path of the program, library or script of which `copy` is a copy. This reads the whole trace.
pub(super) fn original_of(copy: &Path) -> Option<PathBuf> {
    let folder = copy.parent()?;
    saved_files::paths(folder, &Recording::open(folder).ok()?).remove(copy.file_name()?.as_bytes())
}

pub(super) fn write(trace: &Path, checksums: &Checksums) -> io::Result<()> {
    let line =
        |(copy, sum): (&PathBuf, &u64)| format!("{sum:016x} {}\n", copy.file_name().unwrap_or_default().display());
    private_folder::replace(&trace.join(FILE), checksums.iter().map(line).collect::<String>())
}

/// Lists the new checksums of those copies in `trace` that are among the `changed` files.
///
/// # Errors
/// Any I/O error.
pub fn update(trace: &Path, changed: &BTreeSet<&str>) -> io::Result<()> {
    if !changed.iter().any(|name| is_name(name)) || !trace.join(FILE).exists() {
        return Ok(());
    }
    let mut checksums = read(trace, trace).map_err(io::Error::other)?;
    for copy in changed.iter().filter(|name| is_name(name)).map(|name| trace.join(name)) {
        checksums.insert(copy.clone(), checksum(File::open(copy)?)?);
    }
    write(trace, &checksums)
}

fn read(trace: &Path, cache: &Path) -> Result<Checksums, CopyError> {
    let path = trace.join(FILE);
    let Ok(bytes) = fs::read(&path) else { return Ok(known_to_store(trace, cache)) };
    let parse = |line: &str| {
        let (sum, name) = line.split_once(' ').filter(|(_, name)| is_name(name))?;
        Some((trace.join(name), u64::from_str_radix(sum, 16).ok()?))
    };
    String::from_utf8_lossy(&bytes).lines().map(parse).collect::<Option<_>>().ok_or(CopyError::List(path))
}

fn known_to_store(trace: &Path, cache: &Path) -> Checksums {
    let saved = saved_in(trace);
    let mut checksums = Checksums::new();
    for (inode, sum) in FileStore::of(trace, cache).contents() {
        let links = saved.get(&inode).map_or(&[][..], |(_, links)| links);
        checksums.extend(links.iter().map(|link| (link.clone(), sum)));
    }
    checksums
}

/// Verifies the copies that a replay of `trace` may use. With `allows_rebuilt` it prefers this machine's programs.
///
/// # Errors
/// [`CopyError`] if one is damaged.
pub fn verify(trace: &Path, manifest: &Manifest, cache: &Path, allows_rebuilt: bool) -> Result<(), CopyError> {
    let mut checksums = read(trace, cache)?;
    let images = ImageFiles::of(trace, manifest);
    for file in images.opened_by(|_| true) {
        if allows_rebuilt && file.path.exists() || images.replacement(file).is_none() {
            checksums.remove(&images.saved.labelled(&file.path, saved_files::version_of(file)));
        }
    }
    for (copy, sum) in checksums {
        // A missing copy is reported where it is needed.
        if copy.is_file() && File::open(&copy).and_then(checksum).ok() != Some(sum) {
            break_seal(&copy);
            return Err(CopyError::damaged(&copy));
        }
    }
    Ok(())
}
