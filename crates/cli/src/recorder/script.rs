//! Records each MPI job that a recorded script starts, in a trace of its own.

use super::args::RecordArgs;
use super::job::{record_with_launcher, shared_options, summary};
use crate::exit::with_exit_code;
use crate::{message, mpi};
use anyhow::{Context, Result};
use relive_mpi::{JobTrace, Launcher, create_job_folder, jobs_of};
use relive_processes::program::Program;
use relive_store::Store;
use relive_store::removal::TraceFolder;
use std::ffi::{OsStr, OsString};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The command that takes the place of a launcher in the script whose trace is `folder`. The script may read its stderr.
pub(super) fn job_command(options: &RecordArgs, folder: &Path) -> Result<Vec<OsString>> {
    let quiet = RecordArgs { quiet: true, ..options.clone() };
    let own = vec!["--job-of".into(), folder.into()];
    Ok(relive_mpi::job_command([mpi::own_command("record")?, own, shared_options(&quiet)?].concat()))
}

/// Runs that command. A launcher that starts no job, or that starts relive itself, is executed as it is.
pub(crate) fn record_job(options: &RecordArgs, script: &Path) -> Result<u8> {
    let create = |_: &OsStr| {
        let folder =
            create_job_folder(script).with_context(|| format!("create a trace beside {}", script.display()))?;
        let store =
            Store::from_environment().ok().filter(|it| it.root().canonicalize().ok().as_deref() == script.parent());
        store.inspect(|store| store.make_latest(&folder));
        Ok(TraceFolder::created(folder))
    };
    match Launcher::of(&Program::find_any(&options.program).map_err(with_exit_code)?) {
        Ok(Some(launcher)) if !Path::new(launcher.program()).ends_with("relive") => {
            return record_with_launcher(launcher, options, create);
        }
        Ok(_) => {}
        Err(error) => message::say(format_args!("this MPI job runs unrecorded: {error}")),
    }
    Err(Command::new(&options.program[0]).args(&options.program[1..]).exec()).context("start the MPI launcher")
}

/// The jobs that an earlier trace with the name `output` has left.
pub(super) fn earlier_jobs(output: &Path) -> Vec<u32> {
    let folder: PathBuf = std::path::absolute(output).unwrap_or_default().components().collect();
    jobs_of(&folder).into_iter().map(|job| job.0).collect()
}

pub(super) fn report_jobs(script: &Path, earlier: &[u32]) {
    for (_, folder) in jobs_of(script).into_iter().filter(|job| !earlier.contains(&job.0)) {
        let what = JobTrace::open(&folder).map_or_else(|error| error.to_string(), |trace| summary(&trace, None));
        message::say(format_args!("recorded an MPI job of it to {} ({what})", folder.display()));
    }
}
