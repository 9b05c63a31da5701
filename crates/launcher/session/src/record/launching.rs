//! Starts the program of a recording.

use super::{RecordError, RecordOptions};
use relive_processes::launch::signals::BlockedSignals;
use relive_processes::launch::starter::Start;
use relive_processes::launch::{self, Launch};
use relive_trace::manifest::Manifest;
use std::ffi::OsString;
use std::io;
use std::path::Path;

/// Starts the program with the layout that `manifest` has, or else takes that out.
pub(super) fn start(
    options: &RecordOptions<'_>,
    variables: Option<&[(OsString, OsString)]>,
    control: &Path,
    blocked: &BlockedSignals,
    manifest: &mut Manifest,
) -> Result<launch::Started, RecordError> {
    let RecordOptions { program, runtime, .. } = *options;
    let chosen = manifest.start.as_ref().map(|chosen| Start::recorded(&runtime.starter, chosen));
    let started = match launch(options, variables, control, blocked, chosen) {
        // If the stage-0 loader cannot be executed, fall back to the kernel's address layout.
        Err(_) if manifest.start.take().is_some() => launch(options, variables, control, blocked, None),
        started => started,
    };
    started.map_err(|cause| RecordError::Start { path: program.path.clone(), cause })
}

fn launch(
    options: &RecordOptions<'_>,
    environment: Option<&[(OsString, OsString)]>,
    control: &Path,
    blocked: &BlockedSignals,
    start: Option<Start<'_>>,
) -> io::Result<launch::Started> {
    let RecordOptions { program, runtime, .. } = *options;
    let (path, command, library) = (&program.path, &program.command, &runtime.library);
    let launch = Launch {
        confinement: None,
        path,
        command,
        environment,
        folder: None,
        library,
        control,
        capture: false,
        silent: false,
        output: None,
        start,
    };
    let started =
        blocked.with_original_state(|| if options.keeps_only_failure { launch.start_tied() } else { launch.start() });
    let loader = if launch.start.is_some() { "starter" } else { "kernel" };
    match &started {
        Ok(started) => {
            log::debug!("the {loader} loads pid {}; fixed layout: {}", started.child.id(), started.fixed_layout);
        }
        Err(cause) => log::debug!("the {loader} cannot load the program: {cause}"),
    }
    started
}
