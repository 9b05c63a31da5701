//! `relive replay`: finds the trace, and passes it to the module for its kind.

pub(super) mod args;
mod changed_files;
mod debugging;
mod divergence;
mod job;
mod job_debugging;
mod library;
mod program;
mod rank;
mod search;

use crate::open::{self, Needs};
use anyhow::{Result, bail};
use args::ReplayArgs;
use relive_trace::job::is_job;
use relive_trace::library::is_library;

/// Replays the trace and returns the recorded exit status.
pub(super) fn run(options: &ReplayArgs) -> Result<u8> {
    let folder = open::find_to_replay(options.trace.as_deref())?;
    if options.search && !search::solves(&folder, options)? {
        return Ok(crate::exit::OWN_FAILURE);
    }
    if is_library(&folder) {
        return library::run(&folder, options);
    }
    if options.part.is_some() || options.stall_timeout.is_some() {
        bail!("replay {}: --part and --idle-timeout work only for a trace of --level library", folder.display());
    }
    if is_job(&folder) {
        return job::run(&folder, options);
    }
    program::of_folder(&open::select(folder, options.rank.first().copied(), Needs::Recorded)?, options)
}
