//! `relive record --keep-failed`: stands in for a test, and keeps its trace only if it fails.
//!
//! The test must have its native verdict, so it runs unrecorded if a recording might change that. The trace has its
//! final name from the start, because a runner may end a test with `SIGKILL`.

use crate::exit::{ExitWith, NOT_EXECUTABLE, with_exit_code};
use crate::recorder::args::{Level, RecordArgs};
use crate::recorder::{create_named, job, record_into};
use crate::{embedded, message, mpi, output};
use anyhow::{Error, Result, bail};
use relive_mpi::{Launcher, Member};
use relive_processes::launch::supervise::Outcome;
use relive_processes::program::{Program, ProgramError, checks_leaks};
use relive_processes::wrapper::{become_unrecorded, end_as, test_name};
use relive_session::record::{RecordError, has_passed};
use relive_store::Store;
use relive_store::data_file::check_room;
use relive_store::removal::TraceFolder;
use relive_sys::image::sanitizer::LEAK_CHECK_OBSTACLE;
use relive_sys::linux::tight_limit::TightLimit;
use relive_trace::control::disk::RESERVE_BYTES_MIN;
use relive_trace::interference::{Interference, Kind};
use relive_trace::layout::WINDOW_BYTES;
use rustix::fs::{Access, access};
use std::ffi::OsString;
use std::fs::File;
use std::io::Read;
use std::path::Path;

pub(super) fn run(options: &RecordArgs) -> Result<u8> {
    if options.level == Level::Library {
        bail!("record: --keep-failed does not work at the library level; leave out --level");
    }
    if embedded::is_recorded() {
        return Err(run_unrecorded(options));
    }
    let program = match find(&options.program) {
        Err(error) if can_start(&error) => return Err(fall_back(error.into(), options)),
        found => found.map_err(with_exit_code)?,
    };
    let created = check_fit(&program, options).and_then(|()| create(options)).and_then(with_room);
    let folder = created.map_err(|error| fall_back(error, options))?;
    let (outcome, interference) = record(options, &program, folder.clone()).map_err(|error| {
        let has_started = folder.path.join(relive_trace::job::JOB).exists();
        // A test must not run twice.
        if matches!(error.downcast_ref(), Some(RecordError::Wait(_))) || has_started {
            return error;
        }
        folder.remove_if_unused();
        fall_back(error, options)
    })?;
    if has_passed(outcome) {
        folder.discard();
    } else {
        report_failure(&folder, &interference, options);
    }
    embedded::remove_links();
    Ok(end_as(outcome))
}

/// Like a shell and `execvp`, this takes a text file without `#!` for a shell script.
fn find(command: &[OsString]) -> Result<Program, ProgramError> {
    match Program::find_any(command) {
        Err(ProgramError::NoInterpreter { path }) if is_text(&path) => {
            Program::find_any(&[&["/bin/sh".into(), path.into()], &command[1..]].concat())
        }
        found => found,
    }
}

fn is_text(path: &Path) -> bool {
    let mut head = Vec::new();
    File::open(path).and_then(|file| file.take(128).read_to_end(&mut head)).is_ok() && !head.contains(&0)
}

/// Whether the test may start although relive cannot record it: the kernel needs no permission to read a program, and may
/// have an interpreter for its format.
fn can_start(error: &ProgramError) -> bool {
    match error {
        ProgramError::NotRecordable { .. } | ProgramError::NoInterpreter { .. } => true,
        ProgramError::NotExecutable { path, .. } => File::open(path).is_err() && access(path, Access::EXEC_OK).is_ok(),
        ProgramError::NotFound { .. } => false,
    }
}

/// Checks that a recording would leave the test's verdict as it is.
fn check_fit(program: &Program, options: &RecordArgs) -> Result<()> {
    let mut tested = program.executable.clone();
    let mut records_inputs = !options.order_only;
    let mut is_preloaded =
        !matches!(options.level, Level::Serial | Level::Syscall) || mpi::singleton(program).is_some();
    if let Some(launcher) = Launcher::of(program)? {
        (records_inputs, is_preloaded) = (job::asks_for_inputs(options), true);
        match Program::find_any(&[launcher.program().to_owned()]) {
            Ok(of_ranks) => tested = of_ranks.executable,
            Err(error @ ProgramError::NotRecordable { .. }) => return Err(error.into()),
            // The ranks may have another folder or search path.
            Err(_) => {}
        }
    }
    if records_inputs && is_preloaded && checks_leaks(&tested) {
        bail!(LEAK_CHECK_OBSTACLE);
    }
    match TightLimit::current() {
        Some(limit) if records_inputs => bail!(limit),
        _ => Ok(()),
    }
}

fn create(options: &RecordArgs) -> Result<TraceFolder> {
    if Member::from_environment().is_some() {
        bail!("it is one rank of an MPI job; put relive before the MPI launcher");
    }
    let Some(folder) = &options.output else {
        let reserved = Store::from_environment()?.reserve(test_name(&options.program).as_ref())?;
        return Ok(TraceFolder::created(std::path::absolute(reserved)?));
    };
    create_named(folder)
}

/// Gives the folder up if even the smallest trace would take space that the test may need.
fn with_room(folder: TraceFolder) -> Result<TraceFolder> {
    if check_room(&folder.path, WINDOW_BYTES, RESERVE_BYTES_MIN).is_err() {
        folder.remove_if_unused();
        bail!("the disk of {} is nearly full; free some space or set RELIVE_TRACE_DIR", folder.path.display());
    }
    Ok(folder)
}

fn record(options: &RecordArgs, program: &Program, folder: TraceFolder) -> Result<(Outcome, Vec<Interference>)> {
    let options = &RecordArgs { quiet: true, ..options.clone() };
    if let Some(launcher) = Launcher::of(program)? {
        let status = job::record_with_launcher(launcher, options, |_| Ok(folder))?;
        return Ok((Outcome::Exited(status.into()), Vec::new()));
    }
    let member = if options.level == Level::Syscall { None } else { mpi::singleton(program) };
    let (_, recorded) = record_into(options, program, member.as_ref(), None, || Ok(folder))?;
    recorded.hidden_warnings.iter().for_each(message::say);
    recorded.incomplete.iter().for_each(message::say);
    Ok((recorded.outcome, recorded.interference))
}

/// Says where the trace is, and last of all whether relive may be to blame.
fn report_failure(folder: &TraceFolder, interference: &[Interference], options: &RecordArgs) {
    // The recorder of an MPI job removes a trace that has no rank.
    if folder.path.read_dir().is_ok_and(|mut entries| entries.next().is_some()) {
        if let (None, Ok(store)) = (&options.output, Store::from_environment()) {
            store.make_latest(&folder.path);
        }
        let trace = output::word(folder.path.as_os_str());
        message::say(format_args!("kept the trace of this run: relive replay {trace}"));
    }
    let is_suspect = |it: &&Interference| matches!(it.kind, Kind::OwnFailure | Kind::RefusedCall);
    if let Some(Interference { text, .. }) = interference.iter().find(is_suspect) {
        message::say(format_args!("relive may have caused this failure: {text}; run the test without relive"));
    }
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
