//! Replays one rank of a job from its recorded inputs, beside the other ranks.

use super::args::ReplayArgs;
use super::program;
use crate::embedded;
use crate::exit::OWN_FAILURE;
use anyhow::{Context, Result};
use relive_mpi::{Board, JobTrace, Spool};
use relive_session::replay::{Ending, Replayer};
use relive_store::event_log::EventLogs;
use std::sync::Arc;

/// Replays `rank`, and returns 0 if that has matched the recording. Only the first rank that fails reports why.
pub(super) fn from_inputs(trace: &JobTrace, rank: u32, board: &Board, options: &ReplayArgs) -> Result<u8> {
    let mut spool = None;
    let status = match replay(trace, rank, board, options, &mut spool) {
        Err(_) if !board.fail(rank) => Ok(OWN_FAILURE),
        status => status,
    };
    // The ranks that wait for this one fail now, and must not come first.
    drop(spool);
    board.leave(rank);
    status
}

fn replay(
    trace: &JobTrace,
    rank: u32,
    board: &Board,
    options: &ReplayArgs,
    spool: &mut Option<Arc<Spool>>,
) -> Result<u8> {
    let folder = trace.rank_folder(rank)?;
    let failed = || format!("keep the messages of {}", folder.display());
    *spool = Spool::open(trace, board, rank, options.rank.contains(&rank)).with_context(failed)?.map(Arc::new);
    let replayer = Replayer::open(&folder, &embedded::runtime()?, options.allow())?;
    let mut replayer = replayer.as_last_matched().with_spool(spool.clone());
    if let Some(logs) = &options.event_logs {
        replayer.log_events(&EventLogs::at(logs.clone()));
    }
    let (replayer, ending) = program::replay_rank(replayer, options)?;
    if let Some(spool) = spool
        && !matches!(ending, Ending::Interrupted(_))
    {
        spool.keep().with_context(failed)?;
    }
    Ok(match &ending {
        // The other ranks go on to their ends, and a report covers what was recorded.
        Ending::AsRecorded(_) | Ending::RecordingEnds(_) if replayer.recording().is_broken_off() => {
            program::report_recording_end(&replayer, None);
            if options.event_logs.is_some() { 0 } else { OWN_FAILURE }
        }
        // The job's conclusion says how it has ended.
        Ending::AsRecorded(_) | Ending::RecordingEnds(_) if !replayer.recording().ends_early() => 0,
        Ending::RecordingEnds(_) | Ending::AsRecorded(_) => {
            let status = program::report_ending(&replayer, &ending, options);
            if status == OWN_FAILURE && board.fail(rank) { status } else { 0 }
        }
        Ending::Diverged(_) if !board.fail(rank) => OWN_FAILURE,
        _ => program::report_ending(&replayer, &ending, options),
    })
}
