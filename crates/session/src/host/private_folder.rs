//! Creates folders with mode 0700, whatever the umask is. Traces and caches hold what the program has read.

use std::fs::{self, DirBuilder, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::Path;

const MODE: u32 = 0o700;

/// Creates the folder `path`.
///
/// # Errors
/// As for `mkdir`, so also if the folder exists.
pub fn create(path: &Path) -> io::Result<()> {
    DirBuilder::new().mode(MODE).create(path)?;
    // Some file systems refuse any change of mode, so change it only if the umask has locked the owner out.
    if fs::metadata(path)?.permissions().mode() & MODE != MODE {
        fs::set_permissions(path, Permissions::from_mode(MODE))?;
    }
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
