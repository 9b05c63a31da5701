//! `relive replay --gdb` of a whole MPI job, or of several of its ranks.

use super::args::ReplayArgs;
use super::debugging::report_note;
use crate::exit::OWN_FAILURE;
use crate::fidelity::{self, Check};
use crate::mpi::replay::JobReplay;
use crate::timeline::ranks::Ranks;
use crate::{message, output};
use anyhow::{Result, anyhow};
use relive_checkpoints::note::Note;
use relive_gdb::server::job::{JobServer, Traces};
use relive_session::replay::Replayer;
use relive_timeline::messages::{Buffers, Order};
use std::cell::Cell;
use std::fs::File;
use std::os::fd::AsFd;

/// All ranks of a job of this size start at once.
const SMALL_JOB: u32 = 8;

struct Debugged<'a> {
    ranks: Ranks,
    options: &'a ReplayArgs,
    has_diverged: Cell<bool>,
}

impl Traces for Debugged<'_> {
    fn open(&self, rank: u32) -> Result<Replayer, String> {
        let open = || -> Result<Replayer> {
            let replayer = self.ranks.open(rank)?.as_last_matched();
            let process = self.ranks.calling_process(rank, &replayer)?;
            Ok(if process == 0 { replayer } else { replayer.debugging(process)? })
        };
        open().map_err(|error| format!("start rank {rank}: {error:#}"))
    }

    fn buffers(&self, rank: u32) -> Result<Buffers, String> {
        self.ranks.buffers(rank).map_err(|error| format!("find the buffers of rank {rank}: {error:#}"))
    }

    fn notify(&self, replayer: &Replayer, note: Note) {
        self.has_diverged.update(|before| before || matches!(note, Note::Diverged(_)));
        // The launcher has ended most ranks of a job that failed.
        if !matches!(note, Note::RecordingEnds(_)) {
            report_note(replayer, note, self.options);
        }
    }
}

pub(super) fn run(job: JobReplay, options: &ReplayArgs) -> Result<u8> {
    let size = job.trace.size();
    let failed = job.trace.failed_first().map_or(0, |(rank, _)| rank);
    let mut started = match options.rank[..] {
        [] if size <= SMALL_JOB => (0..size).collect(),
        [] => vec![failed],
        _ => options.rank.clone(),
    };
    started.sort_by_key(|&rank| (rank == failed, rank));
    started.dedup();
    // An MPI launcher would take gdb's commands for rank 0.
    let commands = File::from(std::io::stdin().as_fd().try_clone_to_owned()?);
    if !options.gdb_batch {
        rustix::stdio::dup2_stdin(File::open("/dev/null")?)?;
    }
    let debugged = Debugged { ranks: Ranks { job }, options, has_diverged: Cell::new(false) };
    let messages = &debugged.ranks.messages_for_debugging(&started)?;
    for &rank in &started {
        fidelity::warn(&debugged.ranks.open(rank)?, Check::unless(options.no_races), options.quiet)?;
    }
    let order = &Order::of(messages, failed).map_err(|cycle| {
        anyhow!("debug the job: {cycle}; remove the folders rank-*/alone, so that they are derived together")
    })?;
    if messages.unknown > 0 {
        message::say(format_args!(
            "the ranks do not wait for each other in {}, whose communicators are unknown",
            output::counted(messages.unknown, "MPI operation")
        ));
    }
    if !options.quiet {
        message::say(format_args!(
            "debugging {} of {size} ranks; `continue` runs the job, and `rank N` selects or starts a rank",
            started.len()
        ));
    }
    let server = JobServer {
        traces: &debugged,
        messages,
        order,
        started: &started,
        checkpoint_bytes: options.checkpoint_memory,
    };
    let status = server.serve_gdb(&options.debugger(), commands)?.exit_status();
    Ok(if status == 0 && debugged.has_diverged.get() { OWN_FAILURE } else { status })
}
