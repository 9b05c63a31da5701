//! Starts the command of a part with the runtime preloaded.

use crate::LibraryError;
use crate::control::Control;
use relive_processes::launch::signals::BlockedSignals;
use relive_processes::launch::supervise::SupervisedChild;
use relive_processes::launch::{ENV_PRELOAD, preload_value};
use relive_tape::control::VARIABLE;
use relive_trace::library::Part;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::process::Command;

/// The complete environment of a part's command.
pub(crate) fn environment(
    part: &Part,
    runtime: &Path,
    control: &Control<'_>,
) -> Result<Vec<(OsString, OsString)>, LibraryError> {
    if runtime.as_os_str().as_bytes().iter().any(|byte| b" :".contains(byte)) {
        return Err(LibraryError::RuntimePath(runtime.to_owned()));
    }
    let recorded = part.environment.iter().map(|(name, value)| (name.0.clone(), value.0.clone()));
    let redacted = part.redacted.iter().filter_map(|name| Some((name.0.clone(), std::env::var_os(&name.0)?)));
    let (preloaded, mut variables): (Vec<_>, Vec<_>) =
        recorded.chain(redacted).partition(|(name, _)| name == ENV_PRELOAD);
    variables.push((ENV_PRELOAD.into(), preload_value(runtime, preloaded.first().map(|(_, value)| &**value))));
    variables.push((OsStr::from_bytes(VARIABLE.to_bytes()).into(), control.variable(&part.name).into()));
    Ok(variables)
}

/// The folder in which a part runs: the recorded one, or the current one on a host that lacks it.
pub(crate) fn folder(part: &Part) -> &Path {
    Some(part.folder.as_path()).filter(|folder| folder.is_dir()).unwrap_or(Path::new("."))
}

/// The command of a part, ready to start.
pub(crate) fn prepare(part: &Part, runtime: &Path, control: &Control<'_>) -> Result<Command, LibraryError> {
    let mut command = Command::new(&part.command[0].0);
    command.args(part.command[1..].iter().map(|word| &word.0)).current_dir(folder(part));
    command.env_clear().envs(environment(part, runtime, control)?);
    Ok(command)
}

pub(crate) fn start(command: &mut Command, held: &BlockedSignals) -> Result<SupervisedChild, LibraryError> {
    log::debug!("starting {} at the library level", command.get_program().display());
    held.with_original_state(|| command.spawn())
        .and_then(SupervisedChild::new)
        .map_err(LibraryError::of("start", command.get_program()))
}
