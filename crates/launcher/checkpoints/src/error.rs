//! Why the engine could not move a process to the wanted moment.

use relive_session::replay::ReplayError;
use std::io;

/// Why the checkpoint engine has failed.
#[derive(Debug, thiserror::Error)]
pub enum EngineError {
    /// The replay could not be started.
    #[error(transparent)]
    Replay(#[from] ReplayError),
    /// The replay ended before the debugged process began.
    #[error("debug process {0}: the replay ends before that process starts")]
    NeverStarts(u32),
    /// A pass did not reach a moment that an earlier one had.
    #[error(
        "go back in the replay: it ran differently this time; in a parallel recording a data race can cause that, \
         and otherwise please report it"
    )]
    Unrepeatable,
    /// The pass for a race has ended, or was interrupted, before an access of the race.
    #[error("stop at the race: the replay did not reach both of its accesses")]
    RaceMissed,
    /// The user has interrupted a search.
    #[error("search the replay: interrupted")]
    Interrupted,
    /// The process has died while it made a checkpoint.
    #[error("take a checkpoint: the replayed process has ended; try --checkpoint-memory 0")]
    Checkpoint,
    /// `/proc` refused access.
    #[error("read the memory of the replayed process: {0}")]
    Memory(io::Error),
    /// An invariant of the engine does not hold.
    #[error("internal error in the checkpoint engine: {0}; please report this with the log of RELIVE_LOG=debug")]
    Internal(&'static str),
    /// Any other system call has failed.
    #[error("control the replay: {0}")]
    Io(#[from] io::Error),
}

/// Asserts an invariant, and says what is `broken` if it does not hold. A panic would abort the launcher, and leave the
/// frozen forks behind.
pub(crate) fn ensure(holds: bool, broken: &'static str) -> Result<(), EngineError> {
    if holds { Ok(()) } else { Err(EngineError::Internal(broken)) }
}
