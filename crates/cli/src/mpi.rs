//! MPI jobs on the command line. relive runs either around the MPI launcher, or under it as one rank.
//!
//! The outer relive only starts the MPI launcher, with `relive record` or `relive replay` inserted before each program,
//! and summarises the result.

pub(crate) mod record;
pub(crate) mod replay;
pub(crate) mod stats;

use crate::message::{self, ExitWith};
use crate::{OWN_FAILURE, pack};
use anyhow::{Context, Result, bail};
use clap::Args;
use relive_session::mpi::{JobTrace, Member};
use relive_trace::job;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

/// The option of every command that replays an MPI job or a rank.
#[derive(Clone, Copy, Debug, Default, Args)]
pub(crate) struct OtherData {
    /// Replay even if MPI or RPC messages, or the output of an MPI job, differ from the recording, as happens if they
    /// contain addresses or uninitialised bytes
    #[arg(id = "allow_other_data", long = "allow-other-data")]
    pub(crate) is_allowed: bool,
}

/// The start of the command that the launcher runs for each rank.
fn own_command(command: &str) -> Result<Vec<OsString>> {
    Ok(vec![std::env::current_exe().context("find relive's own executable")?.into(), command.into()])
}

/// A unique name for one run of a job.
fn fresh_name() -> String {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    format!("{:x}-{:x}", now.as_nanos(), std::process::id())
}

/// Reports an error once per host, because the ranks usually all have the same one.
///
/// The first rank on the host prints it. Any other rank sleeps first, so that the MPI launcher does not kill the first
/// rank before it has printed. It then prints only if `has_started` shows that the first rank did not fail.
fn reported_once<T>(member: &Member, result: Result<T>, has_started: impl FnOnce() -> bool) -> Result<T> {
    const GRACE: Duration = Duration::from_secs(1);
    result.map_err(|error| {
        let code = message::exit_code(&error).unwrap_or(OWN_FAILURE);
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

/// Which trace of a rank a command needs.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Needs {
    /// The trace as it was recorded.
    Recorded,
    /// A self-contained trace, which is derived if there is none.
    SelfContained(replay::JobReplayOptions),
}

/// Resolves the TRACE argument and `--rank` to the folder of a trace.
pub(crate) fn find(named: Option<&Path>, rank: Option<u32>, needs: Needs) -> Result<PathBuf> {
    let folder = match named {
        Some(folder) if folder.is_dir() && matches!(needs, Needs::SelfContained(_)) => std::fs::canonicalize(folder)?,
        named => pack::find(named)?,
    };
    select(folder, rank, needs)
}

/// Like [`find`], when the folder of the whole trace is already known.
pub(crate) fn select(folder: PathBuf, rank: Option<u32>, needs: Needs) -> Result<PathBuf> {
    if relive_trace::library::is_library(&folder) {
        let folder = folder.display();
        bail!(
            "open trace {folder}: it was recorded with --level library, so it has no inputs and no ranks; record without that"
        );
    }
    match (job::is_job(&folder), rank) {
        (false, None) => Ok(folder),
        (false, Some(_)) => {
            bail!("open trace {}: it is not the trace of an MPI job; leave out --rank", folder.display())
        }
        (true, None) => {
            bail!("open trace {}: it is the trace of an MPI job; name a rank with --rank N", folder.display())
        }
        (true, Some(rank)) => {
            let trace = JobTrace::open(&folder)?;
            match needs {
                Needs::Recorded => Ok(trace.rank_folder(rank)?),
                Needs::SelfContained(deriving) => replay::self_contained(&trace, rank, deriving),
            }
        }
    }
}
