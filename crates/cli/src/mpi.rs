//! MPI jobs on the command line. relive runs either around the MPI launcher, or under it as one rank.
//!
//! The outer relive only starts the MPI launcher, with `relive record` or `relive replay` inserted before each program,
//! and summarises the result.

pub(crate) mod from_inputs;
pub(crate) mod replay;

use crate::exit::{self, ExitWith};
use crate::message;
use anyhow::{Context, Result};
use relive_mpi::{JobTrace, Linked, Member, linked};
use relive_processes::program::Program;
use std::ffi::OsString;
use std::time::{Duration, SystemTime};

/// The start of the command that the launcher runs for each rank.
pub(crate) fn own_command(command: &str) -> Result<Vec<OsString>> {
    Ok(vec![std::env::current_exe().context("find relive's own executable")?.into(), command.into()])
}

/// A unique name for one run of a job.
pub(crate) fn fresh_name() -> String {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    format!("{:x}-{:x}", now.as_nanos(), std::process::id())
}

/// Reports an error once per host, because the ranks usually all have the same one.
///
/// The first rank on the host prints it. Any other rank sleeps first, so that the MPI launcher does not kill the first
/// rank before it has printed. It then prints only if `has_started` shows that the first rank did not fail.
pub(crate) fn reported_once<T>(member: &Member, result: Result<T>, has_started: impl FnOnce() -> bool) -> Result<T> {
    /// The time for the host's first rank to print. Then the failing rank exits.
    const GRACE: Duration = Duration::from_secs(1);
    result.map_err(|error| {
        let code = exit::of_error(&error);
        if !member.is_first_on_host() {
            std::thread::sleep(GRACE);
        }
        if member.is_first_on_host() || has_started() {
            message::error(&error);
            Member::abort_job(code);
        }
        ExitWith { code, message: String::new() }.into()
    })
}

/// Returns the only rank of a singleton job if `program` links with MPI. For programs started without an MPI launcher.
pub(crate) fn singleton(program: &Program) -> Option<Member> {
    (linked(&program.executable, false) == Linked::Shared).then(Member::singleton)
}

/// Whether the job was ended from outside, as one that hangs is.
pub(crate) fn job_may_have_hung(job: &JobTrace) -> bool {
    job.has_failed() && job.failed_first().is_none()
}
