//! `relive replay` of an MPI job: around the MPI launcher, or under it as one rank.

use super::args::ReplayArgs;
use super::program;
use super::{changed_files, job_debugging};
use crate::describe::first_failure;
use crate::exit::{self, OWN_FAILURE};
use crate::mpi::replay::derive;
use crate::mpi::replay::{JobReplayOptions, Product, launcher, replay_job, self_contained};
use crate::mpi::{job_may_have_hung, reported_once};
use crate::timeline::blocked;
use crate::{embedded, message, output};
use anyhow::{Result, bail};
use relive_session::mpi::files::UsedFiles;
use relive_session::mpi::{Board, JobTrace, Member, Output, derived_folder};
use relive_session::replay::{Ending, RankOptions, Replayer};
use relive_store::event_log::EventLogs;
use rustix::stdio::dup2_stdin;
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, IsTerminal};
use std::os::fd::AsFd;
use std::path::Path;

/// Replays the job in `folder`, or one rank of it if an MPI launcher started this process.
pub(super) fn run(folder: &Path, options: &ReplayArgs) -> Result<u8> {
    if let Some(member) = Member::from_environment().or_else(|| options.board.is_some().then(Member::singleton)) {
        let opened = check(options, true).and_then(|()| {
            let trace = JobTrace::open(folder)?;
            trace.check_size(&member)?;
            options.rank.iter().try_for_each(|&rank| trace.rank_folder(rank).map(drop))?;
            Ok(trace)
        });
        return under_launcher(&reported_once(&member, opened, || false)?, &member, options);
    }
    let trace = JobTrace::open(folder)?;
    let how = options.for_job();
    if let [rank] = options.rank[..] {
        return program::of_folder(&sparing_commands(options, || self_contained(&trace, rank, how))?, options);
    }
    check(options, false)?;
    if options.gdb {
        return job_debugging::run(trace, options);
    }
    if !options.rank.is_empty() {
        derive(&trace, &options.rank, how)?;
        return replay_ranks_separately(&trace, options.rank.iter().copied(), options);
    }
    let reports_deadlock = job_may_have_hung(&trace) && !how.quiet && options.repeat.is_none();
    if trace.is_self_contained() {
        let status = replay_ranks_separately(&trace, 0..trace.size(), options)?;
        if reports_deadlock && status == trace.exit_status() && !how.allow.rebuilt {
            blocked::replay_and_report(folder, how.allow);
        }
        return Ok(status);
    }
    launcher(&trace)?;
    announce(&trace, how);
    let logs = reports_deadlock.then(|| EventLogs::create(folder).ok()).flatten();
    for number in 0..options.repeat.unwrap_or(1) {
        let output = if how.quiet || number > 0 { Output::Hidden } else { Output::Shown };
        let replay = || replay_job(&trace, logs.as_ref().map_or(Product::Nothing, Product::EventLogs), how, output);
        let is_last = options.repeat.is_none_or(|count| number + 1 == count);
        if is_last { replay()? } else { UsedFiles::of(&trace, None).without_new_outputs(replay)? }
    }
    if let Some(logs) = logs {
        blocked::report_job(folder, how.allow, &logs);
    }
    if let Some(count) = options.repeat
        && !how.quiet
    {
        message::say(format_args!("{count} replays, same MPI calls, data and exit status"));
    }
    Ok(trace.exit_status())
}

/// Runs `replay` without standard input if a debugger is to read its commands from there. An MPI launcher would take them
/// all for rank 0.
fn sparing_commands<T>(options: &ReplayArgs, replay: impl FnOnce() -> Result<T>) -> Result<T> {
    let is_batch = |word: &OsString| word == "-batch" || word == "--batch";
    if !options.gdb || options.gdb_batch || options.gdb_options.iter().any(is_batch) || io::stdin().is_terminal() {
        return replay();
    }
    let commands = io::stdin().as_fd().try_clone_to_owned()?;
    dup2_stdin(File::open("/dev/null")?)?;
    let result = replay();
    dup2_stdin(commands)?;
    result
}

fn check(options: &ReplayArgs, is_rank: bool) -> Result<()> {
    let of_one_rank = [
        (options.lldb, "--lldb"),
        (options.gdb && is_rank, "--gdb"),
        (options.ptrace, "--gdb --ptrace"),
        (options.at_race.is_some(), "--gdb --at-race"),
        (options.serve.is_some(), "--serve"),
        (options.dbi, "--dbi"),
        (options.serial, "--serial"),
        (options.process.is_some(), "--process"),
    ];
    if let Some((_, flag)) = of_one_rank.into_iter().find(|(is_given, _)| *is_given) {
        bail!("replay the job: {flag} works on one rank; run `relive replay --rank N {flag}` without a launcher");
    }
    if is_rank && options.repeat.is_some() {
        bail!("replay the job: --repeat does not work under a launcher; start the launcher several times");
    }
    Ok(())
}

fn announce(trace: &JobTrace, how: JobReplayOptions) {
    if !how.quiet {
        let ranks = output::counted(trace.size().into(), "rank");
        message::say(format_args!(
            "replaying {ranks} on the real MPI library: the job reads and writes its files again"
        ));
    }
}

/// Reports how a failed job ended. Only the rank that failed first prints, because only it knows whether the failure
/// happened again.
fn conclude(trace: &JobTrace, member: &Member, ending: &Ending) {
    if !trace.has_failed() || trace.failed_first().map_or(0, |(rank, _)| rank) != member.rank {
        return;
    }
    message::say(match (first_failure(trace), ending) {
        (Some(failure), Ending::AsRecorded(_)) => format!("{failure}, as recorded"),
        (Some(failure), _) => format!("the recording ends here, and relive ends the job; in the recording {failure}"),
        (None, _) => "the recording ends here: the job was ended from outside".to_owned(),
    });
}

/// Replays self-contained ranks one after the other.
fn replay_ranks_separately(trace: &JobTrace, ranks: impl Iterator<Item = u32>, options: &ReplayArgs) -> Result<u8> {
    for rank in ranks {
        let (status, is_faithful) =
            program::replay_and_check(&self_contained(trace, rank, options.for_job())?, options)?;
        if !is_faithful {
            return Ok(status);
        }
    }
    Ok(trace.exit_status())
}

/// Replays one rank under an MPI launcher. With `--board`, the outer relive has already announced the job.
fn under_launcher(trace: &JobTrace, member: &Member, options: &ReplayArgs) -> Result<u8> {
    if trace.is_self_contained() {
        return replay_ranks_separately(trace, member.rank..member.rank.saturating_add(1), options);
    }
    let how =
        JobReplayOptions { quiet: options.quiet || options.board.is_some() || member.rank != 0, ..options.for_job() };
    let board = match &options.board {
        Some(folder) => Board::at(folder.clone(), trace.size()),
        None => Board::named(trace, &member.board_name(), &embedded::cache_folder()?),
    };
    announce(trace, how);
    let folder = trace.rank_folder(member.rank)?;
    let rank = RankOptions {
        trace,
        member,
        board: &board,
        derives: options.rank.contains(&member.rank) && !derived_folder(&folder).is_dir(),
        version: env!("CARGO_PKG_VERSION"),
    };
    let changed = UsedFiles::of(trace, Some(member.rank)).changed();
    let replayed = embedded::runtime().and_then(|runtime| {
        let mut replayer = Replayer::open(&folder, &runtime, how.allow)?;
        if let Some(folder) = &options.event_logs {
            replayer.log_events(&EventLogs::at(folder.clone()));
        }
        Ok(replayer.run_rank(&rank, |ending| match ending {
            Ending::Diverged(report) if board.fail() => changed_files::report(&replayer, report, &changed, options),
            Ending::AsRecorded(_) | Ending::RecordingEnds(_) if !options.quiet => conclude(trace, member, ending),
            _ => {}
        })?)
    });
    match replayed {
        Err(error) if board.fail() => Err(error),
        Ok(Ending::AsRecorded(_) | Ending::RecordingEnds(_)) => {
            if options.board.is_none() {
                board.remove_if_done();
            }
            Ok(trace.exit_status())
        }
        Ok(Ending::Interrupted(signal @ 1..)) if !board.has_failed() => Ok(exit::of_signal(signal)),
        _ => {
            // The MPI launcher kills all ranks when one exits, and the rank that failed may still be writing its
            // report.
            let is_reporter = matches!(replayed, Ok(Ending::Diverged(_)));
            std::thread::sleep(std::time::Duration::from_millis(if is_reporter { 100 } else { 500 }));
            Ok(OWN_FAILURE)
        }
    }
}
