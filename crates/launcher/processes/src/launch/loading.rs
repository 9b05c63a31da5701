//! Checks whether the dynamic loader can preload the runtime, and diagnoses why it did not.
//!
//! If the loader cannot preload a library, it only warns and runs the program without it. So the CLI uses these checks
//! before it chooses a folder for the runtime, and a recording checks afterwards that the runtime started.

use super::ENV_PRELOAD;
use crate::program::Program;
use rustix::fs::{MemfdFlags, Mode, SealFlags, StatVfsMountFlags};
use rustix::io::Errno;
use rustix::process::{getegid, geteuid, getgid, getuid};
use std::fs::File;
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// The longest allowed path of the runtime's folder. The library's path is padded to 255 bytes so that it shifts no
/// address, and this leaves room for the file name.
const FOLDER_BYTES_MAX: usize = 175;

/// Why `LD_PRELOAD` cannot name a file in `folder`, if so.
pub fn obstacle_in_path(folder: &Path) -> Option<&'static str> {
    let path = folder.as_os_str().as_bytes();
    // The loader splits at spaces and colons, and expands `$LIB`. `/proc/PID/maps` escapes newlines.
    if path.iter().any(|byte| b" :$".contains(byte) || byte.is_ascii_control()) {
        return Some("LD_PRELOAD cannot hold a path with a space, colon, dollar sign or control character");
    }
    (path.len() > FOLDER_BYTES_MAX).then_some("its path is too long")
}

/// Whether `folder`, which need not exist yet, is on a file system that is mounted `noexec`.
pub fn is_noexec(folder: &Path) -> bool {
    let mount = folder.ancestors().find_map(|folder| rustix::fs::statvfs(folder).ok());
    mount.is_some_and(|mount| mount.f_flag.contains(StatVfsMountFlags::NOEXEC))
}

/// Whether programs started from here run in the loader's secure-execution mode, which ignores `LD_PRELOAD`.
pub fn is_secure_execution() -> bool {
    getuid() != geteuid() || getgid() != getegid()
}

/// Creates an executable, sealed memfd with this content. `/proc/PID/maps` shows `name` as its file name.
///
/// # Errors
/// Any I/O error; `EACCES` if the sysctl `vm.memfd_noexec` forbids executable memfds.
pub fn executable_in_memory(name: &str, content: &[u8]) -> io::Result<File> {
    let create = |flags| {
        rustix::fs::memfd_create(format!("relive/{name}"), MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING | flags)
    };
    let mut file = File::from(match create(MemfdFlags::EXEC) {
        // Before Linux 6.3 there is no such flag, and every memfd is executable.
        Err(Errno::INVAL) => create(MemfdFlags::empty()),
        created => created,
    }?);
    file.write_all(content)?;
    rustix::fs::fchmod(&file, Mode::from_raw_mode(0o555))?;
    rustix::fs::fcntl_add_seals(&file, SealFlags::SHRINK | SealFlags::GROW | SealFlags::WRITE)?;
    Ok(file)
}

/// Returns the first error that the dynamic loader prints when it maps `program` with `library` preloaded. No code of
/// the program runs.
pub fn loader_error(program: &Program, library: &Path) -> Option<String> {
    let mut loader = Command::new(&program.loader);
    loader.arg("--list").arg(super::absolute(&program.executable)).env(ENV_PRELOAD, library).env_remove("LD_DEBUG");
    match loader.stdin(Stdio::null()).output() {
        Ok(output) => {
            let text = String::from_utf8_lossy(&output.stderr);
            let failure = (!output.status.success()).then(|| format!("the loader failed with {}", output.status));
            text.lines().next().map(|line| line.trim_end_matches(": ignored.").to_owned()).or(failure)
        }
        Err(cause) => Some(format!("start {}: {cause}", program.loader.display())),
    }
}

/// The runtime did not start in the program, so its trace is empty.
#[derive(Debug, thiserror::Error)]
#[error("record {}: nothing was recorded, because relive's runtime did not start: {why}", path.display())]
pub struct NotLoaded {
    /// The program.
    pub path: PathBuf,
    /// The cause.
    pub why: String,
}
