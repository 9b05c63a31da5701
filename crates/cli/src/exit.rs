//! relive's own exit statuses, and the error that carries one to `main`.

use anyhow::Error;
use relive_processes::program::ProgramError;

/// The exit status for a divergence or a failure of relive itself.
pub(crate) const OWN_FAILURE: u8 = 125;
/// The exit status, as in a shell, for a program that can't be executed.
pub(crate) const NOT_EXECUTABLE: u8 = 126;
const NOT_FOUND: u8 = 127;

/// An error with a specific exit status instead of the default 125.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub(crate) struct ExitWith {
    /// The exit status.
    pub(crate) code: u8,
    /// The message. It is empty if the failure has already been reported.
    pub(crate) message: String,
}

/// The exit status for `error`.
pub(crate) fn of_error(error: &Error) -> u8 {
    error.downcast_ref::<ExitWith>().map_or(OWN_FAILURE, |exit| exit.code)
}

/// As in a shell, the exit status for signal S is 128+S.
pub(crate) fn of_signal(signal: i32) -> u8 {
    (128 + signal) as u8
}

/// Gives an interrupted `pack` or `scrub` the exit status of its signal.
pub(crate) fn of_scrubbing(error: relive_scrub::Error) -> Error {
    match error {
        relive_scrub::Error::Interrupted(signal) => ExitWith { code: of_signal(signal), message: String::new() }.into(),
        error => error.into(),
    }
}

/// Gives `error` the exit status that a shell would use.
pub(crate) fn with_exit_code(error: ProgramError) -> Error {
    let code = match &error {
        ProgramError::NotFound { .. } => NOT_FOUND,
        ProgramError::NotExecutable { .. } | ProgramError::NoInterpreter { .. } => NOT_EXECUTABLE,
        ProgramError::NotRecordable { .. } => return error.into(),
    };
    ExitWith { code, message: error.to_string() }.into()
}
