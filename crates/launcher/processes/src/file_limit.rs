//! Applies the file size limit (`ulimit -f`) to the recorded program but not to the launcher.
//!
//! The control block, the plan and the trace are the launcher's files, although they grow on the program's behalf. So
//! the launcher raises its own `RLIMIT_FSIZE` as far as it may, and restores the original value while it starts a
//! program.
//!
//! The limit applies to the whole process. While one thread starts a program, no other thread may grow a file, even
//! though the program may already be running and asking for space. A lock enforces this.

use relive_sys::linux::spawn_signals::SpawnSignalGuard;
use rustix::io::Errno;
use rustix::process::{Resource, Rlimit, Signal, getrlimit, setrlimit};
use std::io;
use std::sync::{OnceLock, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

/// The limit that the launcher was started with, if there was one. Programs start with it.
static ORIGINAL_LIMIT: OnceLock<Rlimit> = OnceLock::new();
/// Held for writing while the programs' limit is in force, and for reading while the launcher grows one of its files.
static LIMIT: RwLock<()> = RwLock::new(());

/// Raises the launcher's file size limit as far as allowed. From then on a write beyond the limit fails with `EFBIG`
/// instead of killing the launcher.
pub fn raise() {
    let given = getrlimit(Resource::Fsize);
    if given.current.is_none() {
        return;
    }
    let none = Rlimit { current: None, maximum: None };
    let highest = Rlimit { current: given.maximum, ..given };
    let _ = setrlimit(Resource::Fsize, none).or_else(|_| setrlimit(Resource::Fsize, highest));
    let _ = ORIGINAL_LIMIT.set(given);
    // Catch the signal, because programs would inherit it if it were ignored or blocked. The handler stays for the life
    // of the process.
    std::mem::forget(SpawnSignalGuard::begin(&[Signal::XFSZ.as_raw()]));
}

/// Whether the current limit lets this process write a file of `bytes` bytes.
pub fn allows(bytes: u64) -> bool {
    getrlimit(Resource::Fsize).current.is_none_or(|limit| bytes <= limit)
}

/// Returns advice to append to an error message if `cause` comes from the limit on file size or on open files.
/// Otherwise returns "".
pub fn remedy(cause: &io::Error) -> &'static str {
    match cause.kind() {
        io::ErrorKind::FileTooLarge => ", for which the limit on file size (ulimit -f) must be raised",
        _ if Errno::from_io_error(cause) == Some(Errno::MFILE) => {
            ", for which the limit on open files (ulimit -n) must be raised"
        }
        _ => "",
    }
}

/// Keeps the launcher's raised limit in force while the guard lives. The holder must not start a program.
pub fn ours() -> RwLockReadGuard<'static, ()> {
    LIMIT.read().unwrap_or_else(PoisonError::into_inner)
}

/// A guard that restores the original limit while it lives, so that a program started meanwhile inherits that limit.
#[derive(Debug)]
pub struct ProgramLimit {
    ours: Option<Rlimit>,
    _guard: RwLockWriteGuard<'static, ()>,
}

impl ProgramLimit {
    /// Lowers the limit, once no other thread needs the raised one.
    pub fn enter() -> Self {
        let alone = LIMIT.write().unwrap_or_else(PoisonError::into_inner);
        let highest = getrlimit(Resource::Fsize);
        // Remember the raised limit only if it was really lowered, so that `drop` raises it again.
        let ours = ORIGINAL_LIMIT.get().filter(|&&given| setrlimit(Resource::Fsize, given).is_ok()).map(|_| highest);
        Self { ours, _guard: alone }
    }
}

impl Drop for ProgramLimit {
    fn drop(&mut self) {
        if let Some(ours) = self.ours {
            let _ = setrlimit(Resource::Fsize, ours);
        }
    }
}
