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
use relive_mpi::JobTrace;
use relive_trace::job::is_job;
use relive_trace::library::is_library;
use relive_trace::manifest::Manifest;
use std::path::Path;

/// Replays the trace and returns the recorded exit status.
pub(super) fn run(options: &ReplayArgs) -> Result<u8> {
    let folder = open::find_to_replay(options.trace.as_deref())?;
    let options = &with_consent(&folder, options)?;
    if options.search && !search::solves(&folder, options)? {
        return Ok(crate::exit::OWN_FAILURE);
    }
    if is_library(&folder) {
        return library::run(&folder, options);
    }
    if options.part.is_some() || options.idle_timeout.is_some() {
        bail!("replay {}: --part and --idle-timeout work only for a trace of --level library", folder.display());
    }
    if is_job(&folder) {
        return job::run(&folder, options);
    }
    program::of_folder(&open::select(folder, options.rank.first().copied(), Needs::Recorded)?, options)
}

/// A user who has recorded without inputs has asked for replays that run the program, as in the papers.
fn with_consent(folder: &Path, options: &ReplayArgs) -> Result<ReplayArgs> {
    // A trace that cannot be read is reported when it is opened for the replay.
    let is_chosen = if is_job(folder) {
        JobTrace::open(folder).is_ok_and(|job| job.is_order_only())
    } else if let Ok(manifest) = Manifest::read(folder) {
        if manifest.environment_recorded && options.permissions.run_again {
            bail!(
                "run the program of {} again: only MPI jobs and traces without inputs can do that; leave out --run-again",
                folder.display()
            );
        }
        // The manifest of a packed trace tells of its author's choice.
        manifest.is_order_only() && !relive_store::packed::is_unpacked(folder)
    } else {
        is_library(folder)
    };
    let mut options = ReplayArgs { is_real_by_choice: is_chosen, ..options.clone() };
    options.permissions.run_again |= is_chosen;
    Ok(options)
}
