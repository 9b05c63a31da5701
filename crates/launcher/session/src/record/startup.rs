//! Checks that this machine lets the runtime work, and after a recording that it has started in the program. Also
//! chooses the program's environment.

mod go_test;

use super::RecordOptions;
use relive_control_block::control_block::ControlBlock;
use relive_control_block::limits;
use relive_mpi::without_memory_hooks;
use relive_processes::launch::loading::{NotLoaded, loader_error};
use relive_processes::launch::supervise::Outcome;
use relive_processes::launch::{self, Runtime, signals};
use relive_processes::program::Program;
use relive_processes::restrictions::{self, Restricted};
use relive_store::data_file::{self, Series};
use relive_store::printed::Printed;
use relive_trace::manifest::Level;
use std::ffi::OsString;
use std::io;
use std::path::Path;

/// The program's environment, unless that is the launcher's own.
pub(super) fn variables(options: &RecordOptions<'_>, is_rank: bool) -> Option<Vec<(OsString, OsString)>> {
    if is_rank {
        return options.environment.then(|| without_memory_hooks(launch::own_environment()));
    }
    if options.keeps_only_failure || options.chaos.is_none() && !go_test::may_be_started_by(options.program) {
        return None;
    }
    let mut variables = launch::own_environment();
    for (name, value) in go_test::uncached(options.runtime.cache()).into_iter().chain(poisoning(options)) {
        variables.retain(|(other, _)| other != name);
        variables.push((name.into(), value));
    }
    Some(variables)
}

/// The variable with which glibc overwrites freed memory itself, if the run is to do that. At the syscall level a recording
/// does not see `free`. glibc would skip the blocks of a thread's cache.
fn poisoning(options: &RecordOptions<'_>) -> Option<(&'static str, OsString)> {
    const NAME: &str = "GLIBC_TUNABLES";
    let is_at_syscall_level = options.syscall_level.is_for_all() || options.program.is_static();
    if !is_at_syscall_level || !options.chaos?.poisons() {
        return None;
    }
    // Of two values the last one holds, so the user's own does.
    let mut value = OsString::from("glibc.malloc.perturb=165:glibc.malloc.tcache_count=0");
    value.extend(std::env::var_os(NAME).into_iter().flat_map(|own| [":".into(), own]));
    Some((NAME, value))
}

/// Checks, before the program starts, that no restriction of this machine defeats the recording.
pub(super) fn check_machine(options: &RecordOptions<'_>) -> Result<(), Restricted> {
    let program = options.program;
    if !options.environment {
        return Ok(());
    }
    restrictions::check_patching().map_err(|cause| Restricted { path: program.path.clone(), cause })?;
    if options.level != Level::Serial {
        return Ok(());
    }
    restrictions::check_translator().map_err(|cause| Restricted { path: program.path.clone(), cause })
}

/// Checks, after the program has ended, that the runtime has begun the trace in `folder`.
pub(crate) fn check_started(
    shared: &ControlBlock,
    folder: &Path,
    (program, runtime): (&Program, &Runtime),
    outcome: Outcome,
) -> Result<(), NotLoaded> {
    // SIGHUP, SIGINT, SIGQUIT, SIGKILL and SIGTERM come from outside at any moment, and the exit status shows them.
    let was_ended = matches!(outcome, Outcome::Killed(1 | 2 | 3 | 9 | 15)) || limits::is_reached(shared.control());
    if was_ended || !data_file::is_blank(&Series::Recorded.path(folder, 0)) {
        return Ok(());
    }
    let why = loader_error(program, &runtime.library).unwrap_or_else(|| match outcome {
        Outcome::Killed(signal) => format!("{} killed the program first", signals::name(signal)),
        Outcome::Exited(code) => format!("the program exited with {code} first; check the limit on memory (ulimit -v)"),
    });
    Err(NotLoaded { path: program.path.clone(), why })
}

/// Makes the runtime copy the output of a program whose inputs are not recorded. A rank has a keeper for that.
pub(super) fn copy_output(
    options: &RecordOptions<'_>,
    shared: &ControlBlock,
    is_rank: bool,
) -> io::Result<Option<Printed>> {
    if options.environment || is_rank {
        return Ok(None);
    }
    Ok(Printed::new(options.folder, None)?.inspect(|printed| printed.share(&shared.control().output_copies)))
}
