//! `relive record --keep-failed`: stands in for a test, and keeps its trace only if it fails.
//!
//! The trace has its final name from the start, because a runner may end a test with `SIGKILL`.

use super::job;
use crate::exit::{ExitWith, NOT_EXECUTABLE, with_exit_code};
use crate::recorder::args::{Level, RecordArgs};
use crate::recorder::{create_named, record_into};
use crate::{embedded, message, mpi, output};
use anyhow::{Error, Result, bail};
use relive_processes::launch::supervise::Outcome;
use relive_processes::program::{Program, ProgramError};
use relive_processes::wrapper::{become_unrecorded, end_as, test_name};
use relive_session::mpi::{Launcher, Member};
use relive_session::record::{RecordError, has_passed};
use relive_store::Store;
use std::path::PathBuf;

pub(super) fn run(options: &RecordArgs) -> Result<u8> {
    if options.level == Level::Library {
        bail!("record: --keep-failed does not work at the library level; leave out --level");
    }
    if embedded::is_recorded() {
        return Err(run_unrecorded(options));
    }
    let program = match Program::find_any(&options.program) {
        Err(error @ ProgramError::NotRecordable { .. }) => return Err(fall_back(error.into(), options)),
        found => found.map_err(with_exit_code)?,
    };
    let folder = create(options).map_err(|error| fall_back(error, options))?;
    let outcome = record(options, &program, folder.clone()).map_err(|error| {
        // A test must not run twice.
        if matches!(error.downcast_ref(), Some(RecordError::Wait(_))) || folder.join(relive_trace::job::JOB).exists() {
            return error;
        }
        let _ = std::fs::remove_dir(&folder);
        fall_back(error, options)
    })?;
    if has_passed(outcome) {
        let _ = std::fs::remove_dir_all(&folder);
    } else if folder.exists() {
        if let (None, Ok(store)) = (&options.output, Store::from_environment()) {
            store.make_latest(&folder);
        }
        message::say(format_args!("kept the trace of this run: relive replay {}", output::word(folder.as_os_str())));
    }
    embedded::remove_links();
    Ok(end_as(outcome))
}

fn create(options: &RecordArgs) -> Result<PathBuf> {
    if Member::from_environment().is_some() {
        bail!("it is one rank of an MPI job; put relive before the MPI launcher");
    }
    let Some(folder) = &options.output else {
        return Ok(std::path::absolute(Store::from_environment()?.reserve(test_name(&options.program).as_ref())?)?);
    };
    create_named(folder)
}

fn record(options: &RecordArgs, program: &Program, folder: PathBuf) -> Result<Outcome> {
    let options = &RecordArgs { quiet: true, ..options.clone() };
    if let Some(launcher) = Launcher::of(program)? {
        return Ok(Outcome::Exited(job::record_with_launcher(launcher, options, |_| Ok(folder))?.into()));
    }
    let member = if options.level == Level::Syscall { None } else { mpi::singleton(program) };
    let (_, recorded) = record_into(options, program, member.as_ref(), None, || Ok(folder))?;
    recorded.incomplete.iter().for_each(message::say);
    Ok(recorded.outcome)
}

/// Returns only if the test cannot be started either.
fn fall_back(why: Error, options: &RecordArgs) -> Error {
    message::error(&why.context("the test runs unrecorded"));
    run_unrecorded(options)
}

fn run_unrecorded(options: &RecordArgs) -> Error {
    embedded::remove_links();
    let cause = become_unrecorded(&options.program);
    ExitWith { code: NOT_EXECUTABLE, message: format!("start {}: {cause}", options.program[0].display()) }.into()
}
