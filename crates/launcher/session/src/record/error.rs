//! Why a recording fails, and what the user can do about it.

use relive_processes::cpu_features::BelowLevel;
use relive_processes::{file_limit, launch};
use rustix::io::Errno;
use std::io;
use std::path::PathBuf;

/// Why a recording failed or is incomplete.
#[derive(Debug, thiserror::Error)]
pub enum RecordError {
    /// The trace can't be prepared or closed.
    #[error("write trace {}: {cause}; {}", path.display(), remedy(cause))]
    Trace {
        /// The file or folder.
        path: PathBuf,
        /// The I/O error.
        cause: io::Error,
    },
    /// Another recorder has begun a trace in the same folder.
    #[error("write trace {}: another recording is using this folder; name another one with -o", .0.display())]
    FolderInUse(PathBuf),
    /// The current directory cannot be determined.
    #[error("record in the current folder: {0}; change to a folder that exists")]
    Folder(io::Error),
    /// The launcher cannot set up its own resources, such as the control block or its threads.
    #[error("prepare the recording{}: {}", file_limit::remedy(.0), .0)]
    Session(io::Error),
    /// The program has started, but the launcher cannot wait for it.
    #[error("wait for the program: {0}")]
    Wait(io::Error),
    /// The processor lacks features of [`super::RecordOptions::cpu`].
    #[error(transparent)]
    BelowLevel(#[from] BelowLevel),
    /// A restriction of this machine keeps the runtime from working.
    #[error(transparent)]
    Restricted(#[from] relive_processes::restrictions::Restricted),
    /// The program ran without the runtime.
    #[error(transparent)]
    NotLoaded(#[from] launch::loading::NotLoaded),
    /// The program could not be started.
    #[error("start {}: {cause}", path.display())]
    Start {
        /// The program.
        path: PathBuf,
        /// The error from `fork` or `execve`.
        cause: io::Error,
    },
}

fn remedy(cause: &io::Error) -> &'static str {
    match cause.kind() {
        io::ErrorKind::NotFound => "the folder was removed or moved; record again",
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => "free some space or name another folder with -o",
        io::ErrorKind::FileTooLarge => "raise the limit on file size (ulimit -f)",
        _ if Errno::from_io_error(cause) == Some(Errno::MFILE) => "raise the limit on open files (ulimit -n)",
        _ => "name another folder with -o",
    }
}
