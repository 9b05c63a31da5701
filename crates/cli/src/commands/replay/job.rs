//! `relive replay` of an MPI job: from the recorded inputs, around the MPI launcher, or under it as one rank.

use super::args::ReplayArgs;
use super::{changed_files, job_debugging, program, rank};
use crate::exit::{self, OWN_FAILURE};
use crate::mpi::from_inputs::FromInputs;
use crate::mpi::replay::{JobReplay, Product};
use crate::mpi::{job_may_have_hung, reported_once};
use crate::timeline::blocked;
use crate::{embedded, message, output};
use anyhow::{Context, Result, bail};
use relive_dump::describe::first_failure;
use relive_mpi::files::UsedFiles;
use relive_mpi::kind::Kind;
use relive_mpi::{Board, JobTrace, Member, Output, Spool, derived_folder};
use relive_processes::launch::supervise::Outcome;
use relive_session::replay::{Allow, Ending, RankOptions, Replayer};
use relive_store::event_log::EventLogs;
use relive_trace::layout::fatal::is_crash_signal;
use rustix::process::{Signal, set_parent_process_death_signal};
use rustix::stdio::dup2_stdin;
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, IsTerminal};
use std::os::fd::AsFd;
use std::path::Path;

/// Replays the job in `folder`, or one rank of it if an MPI launcher started this process.
pub(super) fn run(folder: &Path, options: &ReplayArgs) -> Result<u8> {
    if let (Some(rank), Some(board)) = (options.as_rank, &options.board) {
        let _ = set_parent_process_death_signal(Some(Signal::TERM));
        let trace = JobTrace::open(folder)?;
        return rank::from_inputs(&trace, rank, &Board::at(board.clone(), trace.size()), options);
    }
    if let Some(member) = Member::from_environment().or_else(|| options.board.is_some().then(Member::singleton)) {
        let opened = check(options, true).and_then(|()| {
            let job = JobReplay::open(folder, options.for_job())?;
            job.trace.check_size(&member)?;
            options.rank.iter().try_for_each(|&rank| job.trace.rank_folder(rank).map(drop))?;
            job.check_consent()?;
            // With `--board`, the outer relive has checked them. The other ranks wait for rank 0 in `MPI_Init`.
            if job.kind == Kind::OnLibrary && options.board.is_none() && member.rank == 0 {
                job.check_inputs()?;
            }
            Ok(job)
        });
        return under_launcher(&reported_once(&member, opened, || false)?, &member, options);
    }
    let job = JobReplay::open(folder, options.for_job())?;
    if let [rank] = options.rank[..] {
        return program::of_folder(&sparing_commands(options, || job.self_contained(rank))?, options);
    }
    check(options, false)?;
    if options.gdb {
        return job_debugging::run(job, options);
    }
    if options.rank.is_empty() {
        return whole(&job, options);
    }
    let (mut wanted, mut seen) = (options.rank.clone(), BTreeSet::new());
    wanted.iter().try_for_each(|&rank| job.trace.rank_folder(rank).map(drop))?;
    wanted.retain(|&rank| seen.insert(rank));
    if job.kind == Kind::FromInputs {
        return from_inputs(&job, &wanted, options);
    }
    job.derive(&wanted)?;
    replay_ranks_separately(&job, wanted.into_iter(), options)
}

/// Replays all ranks, and says where they wait if the job has hung.
fn whole(job: &JobReplay, options: &ReplayArgs) -> Result<u8> {
    let JobReplay { trace, how, .. } = job;
    let reports_deadlock = job_may_have_hung(trace) && !how.quiet && options.repeat.is_none();
    if !trace.has_inputs() {
        let logs = reports_deadlock.then(|| EventLogs::create(trace.folder()).ok()).flatten();
        let status = around_launcher(job, logs.as_ref(), options)?;
        logs.inspect(|logs| blocked::report_job(trace.folder(), how.allow, logs));
        return Ok(status);
    }
    let status = if job.kind == Kind::FromInputs {
        from_inputs(job, &(0..trace.size()).collect::<Vec<_>>(), options)?
    } else {
        around_launcher(job, None, options)?
    };
    if reports_deadlock && status == trace.exit_status() && !how.allow.rebuilt {
        blocked::replay_and_report(trace.folder(), Allow { run_again: false, ..how.allow });
    }
    Ok(status)
}

/// Replays the job on the real library.
fn around_launcher(job: &JobReplay, logs: Option<&EventLogs>, options: &ReplayArgs) -> Result<u8> {
    for number in 0..options.repeat.unwrap_or(1) {
        let output = if options.quiet || number > 0 { Output::Hidden } else { Output::Shown };
        let replay = || job.on_library(logs.map_or(Product::Nothing, Product::EventLogs), output);
        let is_last = options.repeat.is_none_or(|count| number + 1 == count);
        if is_last { replay()? } else { UsedFiles::of(&job.trace, None).without_new_outputs(replay)? }
    }
    report_repetitions(options);
    Ok(job.trace.exit_status())
}

fn report_repetitions(options: &ReplayArgs) {
    if let Some(count) = options.repeat
        && !options.quiet
    {
        message::say(format_args!("{count} replays, same MPI calls, data and exit status"));
    }
}

/// Replays the `wanted` ranks from their recorded inputs.
fn from_inputs(job: &JobReplay, wanted: &[u32], options: &ReplayArgs) -> Result<u8> {
    let trace = &job.trace;
    if !trace.holds_order() && trace.is_self_contained() {
        return replay_ranks_separately(job, wanted.iter().copied(), options);
    }
    for number in 0..options.repeat.unwrap_or(1) {
        let output = if options.quiet || number > 0 { Output::Hidden } else { Output::Shown };
        FromInputs { trace, wanted, product: Product::Nothing, how: job.how, output }.run()?;
    }
    if !options.quiet && options.rank.is_empty() {
        conclude_from_inputs(trace);
    }
    report_repetitions(options);
    Ok(trace.exit_status())
}

/// Says how a failed job has ended. A replay from the inputs repeats a failure, unless the library or a signal from outside
/// caused it.
fn conclude_from_inputs(trace: &JobTrace) {
    let outcome = trace.failed_first().and_then(|(rank, _)| trace.outcome(rank));
    let is_killed = matches!(outcome, Some(Outcome::Killed(signal)) if !is_crash_signal(signal.cast_unsigned()));
    let has_aborted = trace.failed_first().is_some_and(|(_, calls)| calls.abort.is_some());
    conclude(trace, has_aborted || trace.failed_in_call().is_none() && !is_killed);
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
        (options.one_at_a_time, "--one-at-a-time"),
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

/// Reports how a failed job ended, and whether the replay has repeated that.
fn conclude(trace: &JobTrace, is_repeated: bool) {
    if !trace.has_failed() {
        return;
    }
    message::say(match first_failure(trace) {
        Some(failure) if is_repeated => format!("{failure}, as recorded"),
        Some(failure) => format!("the recording ends here, and relive ends the job; in the recording {failure}"),
        None => "the recording ends here: the job was ended from outside".to_owned(),
    });
}

/// Only the rank that failed first knows whether the failure has happened again.
fn concludes(trace: &JobTrace, member: &Member, options: &ReplayArgs) -> bool {
    !options.quiet && trace.failed_first().map_or(0, |(rank, _)| rank) == member.rank
}

/// Replays self-contained ranks one after the other.
fn replay_ranks_separately(job: &JobReplay, ranks: impl Iterator<Item = u32>, options: &ReplayArgs) -> Result<u8> {
    for rank in ranks {
        let (status, is_faithful) = program::replay_and_check(&job.self_contained(rank)?, options)?;
        if !is_faithful {
            return Ok(status);
        }
    }
    Ok(job.trace.exit_status())
}

/// Replays one rank under an MPI launcher.
fn under_launcher(job: &JobReplay, member: &Member, options: &ReplayArgs) -> Result<u8> {
    let trace = &job.trace;
    if !trace.holds_order() && trace.is_self_contained() {
        return replay_ranks_separately(job, member.rank..member.rank.saturating_add(1), options);
    }
    let board = match &options.board {
        Some(folder) => Board::at(folder.clone(), trace.size()),
        None => Board::named(trace, &member.board_name(), &embedded::cache_folder()?),
    };
    if job.kind == Kind::OnLibrary {
        return on_library(job, member, &board, options);
    }
    let has_gaps = (0..trace.size()).any(|rank| trace.has_gaps(rank));
    // A rank of a job that failed must not exit before the others have ended.
    let needs_others = has_gaps || trace.has_failed();
    let sees_others = needs_others && board.is_shared_by_all(member.rank);
    if has_gaps && !sees_others {
        board.remove();
        let can_run_again = trace.obstacle_to_running_again().is_none();
        let other_way = if can_run_again { ", or add --run-again, which writes the job's files again" } else { "" };
        bail!(
            "replay {}: its ranks get their large messages from each other, but their hosts share no folder; run \
             `relive replay` on one host, without a launcher{other_way}",
            trace.folder().display()
        );
    }
    if has_gaps {
        Spool::create(trace, &board).with_context(|| format!("create {}", board.folder().display()))?;
    }
    let status = rank::from_inputs(trace, member.rank, &board, options)?;
    if status != 0 && board.failed_rank().is_none_or(|rank| rank == member.rank) {
        return Ok(status);
    }
    if status == 0 && concludes(trace, member, options) {
        conclude_from_inputs(trace);
    }
    if sees_others {
        board.wait_for_others();
    }
    board.remove_if_done();
    Ok(if status == 0 { trace.exit_status() } else { status })
}

/// Replays one rank on the real library.
fn on_library(job: &JobReplay, member: &Member, board: &Board, options: &ReplayArgs) -> Result<u8> {
    let JobReplay { trace, how, .. } = job;
    // With `--board`, the outer relive has already announced the job.
    if member.rank == 0 && options.board.is_none() {
        job.announce();
    }
    let folder = trace.rank_folder(member.rank)?;
    let rank = RankOptions {
        trace,
        member,
        board,
        derives: options.rank.contains(&member.rank) && !derived_folder(&folder).is_dir(),
        version: env!("CARGO_PKG_VERSION"),
    };
    let changed = UsedFiles::of(trace, Some(member.rank)).changed();
    let replayed = embedded::runtime().and_then(|runtime| {
        let mut replayer = Replayer::open_order(&folder, &runtime, how.allow)?;
        if let Some(folder) = &options.event_logs {
            replayer.log_events(&EventLogs::at(folder.clone()));
        }
        let is_broken_off = replayer.recording().is_broken_off() && options.event_logs.is_none() && !rank.derives;
        Ok(replayer.run_rank(&rank, |ending| match ending {
            Ending::AsRecorded(_) | Ending::RecordingEnds(_) if is_broken_off && board.fail(member.rank) => {
                program::report_recording_end(&replayer, None);
            }
            Ending::Diverged(report) if board.fail(member.rank) => {
                changed_files::report(&replayer, report, &changed, options);
                advise_inputs(trace);
            }
            Ending::AsRecorded(_) | Ending::RecordingEnds(_) if concludes(trace, member, options) => {
                conclude(trace, matches!(ending, Ending::AsRecorded(_)));
            }
            _ => {}
        })?)
    });
    match replayed {
        Err(error) if board.fail(member.rank) => Err(error),
        Ok(Ending::AsRecorded(_) | Ending::RecordingEnds(_)) if board.failed_rank() != Some(member.rank) => {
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

/// Names the command that replays the job whatever its files are, if the trace has the inputs.
fn advise_inputs(trace: &JobTrace) {
    if trace.has_inputs() {
        let folder = output::word(trace.folder().as_os_str());
        message::say(
            "--run-again does not use the recorded inputs: the job's files and standard input must be as they were",
        );
        message::say(format_args!("to replay the recorded program and inputs, without files: relive replay {folder}"));
    }
}
