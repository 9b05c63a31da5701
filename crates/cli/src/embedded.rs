//! The runtime libraries and the ELF loader (`relive-start`) that are embedded in this binary, and their copies in the
//! user's cache.
//!
//! `ld.so` and the kernel can only load files, so each one is unpacked once, under a name with its content hash.
//! Several versions of relive can therefore share a cache. If `ld.so` cannot preload from the cache, the files go to a
//! temporary folder, or failing that to memfds.

mod in_memory;

pub(crate) use in_memory::{is_in_memory, remove_links};

use anyhow::{Context, Result, anyhow, bail};
use relive_processes::file_limit;
use relive_processes::launch::{Runtime, loading, prelink};
use relive_processes::private_folder;
use std::env;
use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The mode of unpacked files. A recorded process that has switched to another user receives them as descriptors and
/// needs permission to execute them.
const UNPACKED_MODE: u32 = 0o755;
const WRITABLE_BY_OTHERS: u32 = 0o022;

/// A file embedded in this binary.
struct Embedded {
    content: &'static [u8],
    /// The file's name in the cache, which includes its content hash.
    name: &'static str,
    /// The starter maps it at a fixed address, for which its copy in the cache is prelinked.
    is_prelinked: bool,
}

static LIBRARY: Embedded = Embedded {
    content: include_bytes!(env!("RELIVE_PRELOAD_FILE")),
    name: concat!("preload-", env!("RELIVE_PRELOAD_HASH"), ".so"),
    is_prelinked: true,
};
static STARTER: Embedded = Embedded {
    content: include_bytes!(env!("RELIVE_START_FILE")),
    name: concat!("start-", env!("RELIVE_START_HASH")),
    is_prelinked: false,
};

static LIBRARY_LEVEL: Embedded = Embedded {
    content: include_bytes!(env!("RELIVE_LIBRARY_FILE")),
    name: concat!("library-", env!("RELIVE_LIBRARY_HASH"), ".so"),
    is_prelinked: false,
};

/// Returns the path of the runtime for `--level library`, unpacking it if necessary.
pub(crate) fn library_level_runtime() -> Result<PathBuf> {
    Location::choose()?.library(&LIBRARY_LEVEL)
}

/// Returns the paths of the preloaded library and the ELF loader, unpacking them if necessary.
pub(crate) fn runtime() -> Result<Runtime> {
    let location = Location::choose()?;
    Ok(Runtime { library: location.library(&LIBRARY)?, starter: location.file(&STARTER)? })
}

/// Where the unpacked files are stored.
enum Location {
    /// As regular files in this folder.
    Disk(PathBuf),
    /// As memfds, with symbolic links to them in this folder.
    Memory(PathBuf),
}

impl Location {
    /// Chooses the cache if `ld.so` can preload from it, else the first temporary folder that works, else memory.
    fn choose() -> Result<Self> {
        if loading::is_secure_execution() {
            bail!(
                "load the runtime: the real and effective user or group differ, so the loader ignores LD_PRELOAD; start \
                 relive with equal ids"
            );
        }
        let cache = user_cache()?;
        let obstacle = loading::obstacle_in_path(&cache);
        if obstacle.is_none() && !loading::is_noexec(&cache) {
            return Ok(Self::Disk(cache));
        }
        let parents = || {
            let all = absolute("TMPDIR").into_iter().chain(["/tmp", "/var/tmp", "/dev/shm"].map(PathBuf::from));
            all.filter(|parent| parent.is_dir() && loading::obstacle_in_path(&temporary_cache(parent)).is_none())
        };
        let private = |parent: PathBuf| private_folder(temporary_cache(&parent)).ok();
        if let Some(folder) = parents().filter(|parent| !loading::is_noexec(parent)).find_map(private) {
            return Ok(Self::Disk(folder));
        }
        let Some(why) = obstacle else { return Ok(Self::Memory(cache)) };
        parents().find_map(private).map(Self::Memory).ok_or_else(|| {
            anyhow!(
                "load the runtime from {}: {why}, and no temporary folder can be used; set XDG_CACHE_HOME to another folder",
                cache.display()
            )
        })
    }

    fn library(&self, library: &Embedded) -> Result<PathBuf> {
        let file = self.file(library)?;
        let is_on_disk = matches!(self, Self::Disk(_));
        log::debug!("runtime {}, {}", file.display(), if is_on_disk { "on disk" } else { "in memory" });
        Ok(if is_on_disk { asan_compatible_link(file) } else { file })
    }

    fn file(&self, file: &Embedded) -> Result<PathBuf> {
        match self {
            Self::Disk(folder) => file.file(folder),
            Self::Memory(folder) => {
                file.check_size_limit()?;
                in_memory::link(file, folder).map_err(|cause| {
                    anyhow!(
                        "load the runtime: {} is mounted noexec, and it can't be run from memory either: {cause}; set \
                         XDG_CACHE_HOME to a folder that allows execution",
                        folder.display()
                    )
                })
            }
        }
    }
}

/// Returns a symbolic link to `library` with `libasan.so` in its name, or `library` itself if the link cannot be
/// created.
///
/// With gcc, `AddressSanitizer` aborts unless the first library's name contains `libasan.so`. relive's library comes
/// first, which does no harm, because it precedes libc. With clang, `AddressSanitizer` aborts if a file of that name is
/// mapped. The gcc check uses the name under which the library was requested and the clang check uses the mapped file,
/// so a link satisfies both.
fn asan_compatible_link(library: PathBuf) -> PathBuf {
    let link = library.with_extension("before-libasan.so");
    let Some(name) = library.file_name() else { return library };
    let link_is_valid = || fs::read_link(&link).is_ok_and(|target| target == name);
    if link_is_valid() || symlink(name, &link).is_ok() || link_is_valid() { link } else { library }
}

/// Whether one of the runtime libraries is loaded into this process, that is, relive itself is being recorded or
/// replayed.
pub(crate) fn is_recorded() -> bool {
    [&LIBRARY, &LIBRARY_LEVEL].iter().any(|runtime| relive_processes::nested::is_recorded(runtime.name))
}

impl Embedded {
    /// Returns the path of this file in `folder`, unpacking it if necessary. An existing copy that was modified or has
    /// another owner is replaced.
    fn file(&self, folder: &Path) -> Result<PathBuf> {
        let path = folder.join(self.name);
        if self.is_unmodified_copy(&path).unwrap_or(false) {
            return Ok(path);
        }
        self.check_size_limit()?;
        self.unpack(folder, &path)
            .with_context(|| format!("unpack the runtime library to {}", path.display()))
            .context("set XDG_CACHE_HOME to a folder that can be written")?;
        Ok(path)
    }

    fn check_size_limit(&self) -> Result<()> {
        let bytes = self.content.len() as u64;
        if !file_limit::allows(bytes) {
            bail!(
                "unpack the runtime: its size is {}; raise the limit on file size (ulimit -f)",
                crate::output::bytes(bytes)
            );
        }
        Ok(())
    }

    /// Whether the file at `path` is an unmodified copy. Checks the owner, mode, size, ELF headers and the artificial
    /// mtime, because comparing all six megabytes takes as long as running a short program.
    fn is_unmodified_copy(&self, path: &Path) -> io::Result<bool> {
        let found = fs::symlink_metadata(path)?;
        let owned = found.is_file() && found.uid() == rustix::process::geteuid().as_raw();
        let ours = owned && found.mode() & UNPACKED_MODE == UNPACKED_MODE;
        if !ours || found.len() != self.content.len() as u64 || found.modified()? != self.artificial_mtime() {
            return Ok(false);
        }
        let mut head = [0; 1024];
        File::open(path)?.read_exact(&mut head)?;
        Ok(self.content.starts_with(&head))
    }

    /// The mtime given to the unpacked file: a time in 1970 derived from the content hash, which a later write will not
    /// reproduce.
    fn artificial_mtime(&self) -> SystemTime {
        /// The range of these times.
        const YEAR_SECONDS: u64 = 365 * 24 * 3600;
        let mixed = self.name.bytes().fold(0u64, |hash, byte| hash.wrapping_mul(31).wrapping_add(u64::from(byte)));
        UNIX_EPOCH + Duration::from_secs(mixed % YEAR_SECONDS)
    }

    fn unpack(&self, folder: &Path, path: &Path) -> Result<()> {
        private_folder::create_all(folder)?;
        let fresh = folder.join(format!(".{}.{}", self.name, std::process::id()));
        let prelinked = if self.is_prelinked { prelink::prelinked(self.content) } else { None };
        let written = OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o700)
            .open(&fresh)
            .and_then(|mut file| {
                file.write_all(prelinked.as_deref().unwrap_or(self.content))?;
                // The umask may have cleared some bits.
                file.set_permissions(Permissions::from_mode(UNPACKED_MODE))?;
                file.set_modified(self.artificial_mtime())?;
                // The content must reach the disk before the rename, because later runs trust the size and the mtime.
                file.sync_all()
            })
            .and_then(|()| fs::rename(&fresh, path));
        if written.is_err() {
            let _ = fs::remove_file(&fresh);
        }
        Ok(written?)
    }
}

/// The folder for relive's other cached files. It is the runtime's folder, because unpacked traces also contain
/// programs and libraries that must be executable.
pub(crate) fn cache_folder() -> Result<PathBuf> {
    match Location::choose() {
        Ok(Location::Disk(folder) | Location::Memory(folder)) => Ok(folder),
        // Reading a trace does not need a runtime that can be loaded.
        Err(_) => user_cache(),
    }
}

/// relive's folder in the user's cache. Services, and containers that run as an arbitrary user, have no writable home
/// and get a temporary folder instead.
fn user_cache() -> Result<PathBuf> {
    if let Some(cache) = absolute("XDG_CACHE_HOME") {
        return Ok(cache.join("relive"));
    }
    if let Some(folder) = absolute("HOME")
        .map(|home| home.join(".cache/relive"))
        .filter(|folder| private_folder::create_all(folder).is_ok())
    {
        return Ok(folder);
    }
    private_folder(temporary_cache(&absolute("TMPDIR").unwrap_or_else(|| "/tmp".into())))
}

/// The value of an environment variable, if it is an absolute path.
fn absolute(name: &str) -> Option<PathBuf> {
    env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute())
}

fn temporary_cache(parent: &Path) -> PathBuf {
    parent.join(format!("relive-cache-{}", rustix::process::geteuid().as_raw()))
}

/// Creates `folder`, and checks that only this user can change it.
fn private_folder(folder: PathBuf) -> Result<PathBuf> {
    let user = rustix::process::geteuid().as_raw();
    // Another user may have created the folder, and relive executes the files in it.
    let cause = match private_folder::create_all(&folder).and_then(|()| fs::symlink_metadata(&folder)) {
        Ok(found) if found.is_dir() && found.uid() == user && found.mode() & WRITABLE_BY_OTHERS == 0 => {
            return Ok(folder);
        }
        Ok(_) => "others can change it".to_owned(),
        Err(cause) => cause.to_string(),
    };
    bail!("use {} as the cache: {cause}; set XDG_CACHE_HOME to a folder of your own", folder.display())
}
