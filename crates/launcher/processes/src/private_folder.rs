//! Creates folders with mode 0700 and files with mode 0600, whatever the umask is. Traces and caches hold what the program
//! has read, and gdb runs the scripts in a temporary folder.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;
use tempfile::{NamedTempFile, TempDir};

const MODE: u32 = 0o700;
/// The mode of a private file.
pub const FILE_MODE: u32 = 0o600;

/// Creates the folder `path`.
///
/// # Errors
/// As for `mkdir`, so also if the folder exists.
pub fn create(path: &Path) -> io::Result<()> {
    DirBuilder::new().mode(MODE).create(path)?;
    admit_owner(path, MODE)
}

/// Whether `path` is a folder into which no other user can put a file.
pub fn is_private(path: &Path) -> bool {
    const WRITABLE_BY_OTHERS: u32 = 0o022;
    fs::symlink_metadata(path).is_ok_and(|found| {
        found.is_dir() && found.uid() == rustix::process::geteuid().as_raw() && found.mode() & WRITABLE_BY_OTHERS == 0
    })
}

/// Some file systems refuse any change of mode, so this changes it only if the umask has locked the owner out.
pub(crate) fn admit_owner(path: &Path, mode: u32) -> io::Result<()> {
    if fs::metadata(path)?.permissions().mode() & mode != mode {
        fs::set_permissions(path, Permissions::from_mode(mode))?;
    }
    Ok(())
}

/// Creates a folder among the temporary files, whose name begins with `prefix`. It is removed on drop.
///
/// # Errors
/// If the folder cannot be created.
pub fn temporary(prefix: &str) -> io::Result<TempDir> {
    temporary_in(&tempfile::env::temp_dir(), prefix)
}

/// Like [`temporary`], in the folder `parent`.
///
/// # Errors
/// If the folder cannot be created.
pub fn temporary_in(parent: &Path, prefix: &str) -> io::Result<TempDir> {
    let folder =
        tempfile::Builder::new().prefix(prefix).permissions(Permissions::from_mode(MODE)).tempdir_in(parent)?;
    admit_owner(folder.path(), MODE)?;
    Ok(folder)
}

/// Creates the file `path` for reading and writing. It never opens a file or follows a link that is already there, which
/// another user may have made.
///
/// # Errors
/// As for `open`, so also if such a file cannot be removed.
pub fn create_file(path: &Path) -> io::Result<File> {
    let _ = fs::remove_file(path);
    let file = File::options().read(true).write(true).create_new(true).mode(FILE_MODE).open(path)?;
    admit_owner(path, FILE_MODE)?;
    Ok(file)
}

/// Like [`fs::write`], for a file from [`create_file`].
///
/// # Errors
/// If the file cannot be written.
pub fn write(path: &Path, contents: impl AsRef<[u8]>) -> io::Result<()> {
    create_file(path)?.write_all(contents.as_ref())
}

/// Replaces the file `path` atomically. A process that has the old one open keeps it.
///
/// # Errors
/// If the new file cannot be written or renamed. It is then removed.
pub fn replace(path: &Path, contents: impl AsRef<[u8]>) -> io::Result<()> {
    let mut fresh = NamedTempFile::new_in(path.parent().ok_or(io::ErrorKind::InvalidInput)?)?;
    admit_owner(fresh.path(), FILE_MODE)?;
    fresh.write_all(contents.as_ref())?;
    fresh.persist(path)?;
    Ok(())
}

/// Creates the folder `path` and its parents, as far as they are missing.
///
/// # Errors
/// As for `mkdir -p`.
pub fn create_all(path: &Path) -> io::Result<()> {
    let mut created = create(path);
    if let (Err(cause), Some(parent)) = (&created, path.parent())
        && cause.kind() == io::ErrorKind::NotFound
    {
        create_all(parent)?;
        created = create(path);
    }
    // Another process may have created it meanwhile.
    if path.is_dir() { Ok(()) } else { created }
}
