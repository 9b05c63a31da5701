//! Why a trace of the library level cannot be recorded, opened or replayed.

use relive_trace::error::ReadError;
use std::io;
use std::path::PathBuf;

/// An error of the library level. Each message names the cause and what to do.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum LibraryError {
    #[error(transparent)]
    Manifest(#[from] ReadError),
    #[error("{action} {}: {cause}", path.display())]
    System { action: &'static str, path: PathBuf, cause: io::Error },
    #[error("read {}: {why}; copy the trace again, or record a new one", path.display())]
    Damaged { path: PathBuf, why: &'static str },
    #[error("record part `{name}`: {} already has it; name another part or a new folder", folder.display())]
    PartExists { folder: PathBuf, name: String },
    #[error("record into {}: it holds other files than the parts of a trace; name a new folder", .0.display())]
    NotForParts(PathBuf),
    #[error("open trace {}: it has no part `{name}`; its parts are {known}", folder.display())]
    NoSuchPart { folder: PathBuf, name: String, known: String },
    #[error("open trace {}: two processors are named `{name}`, in the parts `{}` and `{}`; give each its own name", folder.display(), parts[0], parts[1])]
    SameName { folder: PathBuf, name: String, parts: [String; 2] },
    #[error("replay {}: processor `{name}` is missing, which `{peer}` talked to; copy the files of its part into this folder", folder.display())]
    MissingProcessor { folder: PathBuf, name: String, peer: String },
    #[error("record {}: no process used relive-sync, relive.h or relive-rpc, so nothing was recorded; leave out --level library", .0.display())]
    NothingRecorded(PathBuf),
    #[error("preload {}: LD_PRELOAD cannot hold a path with a blank or colon; set XDG_CACHE_HOME to another folder", .0.display())]
    RuntimePath(PathBuf),
    #[error(transparent)]
    NotLoaded(relive_processes::launch::loading::NotLoaded),
    #[error("{action} {}: {why}", path.display())]
    Refused { action: &'static str, path: PathBuf, why: String },
}

impl LibraryError {
    /// For `map_err`: wraps the I/O error of `action` on `path`.
    pub(crate) fn of(action: &'static str, path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Self {
        move |cause| Self::System { action, path: path.into(), cause }
    }
}
