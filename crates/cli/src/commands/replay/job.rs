//! `relive replay` of an MPI job: from the recorded inputs, around the MPI launcher, or under it as one rank.

use super::args::ReplayArgs;
use super::{changed_files, job_debugging, program, rank};
use crate::exit::{self, OWN_FAILURE};
use crate::mpi::from_inputs::FromInputs;
use crate::mpi::replay::{
    JobReplayOptions, Product, can_run_as_recorded, derive, launcher, needs_library, replay_job, self_contained,
    try_inputs,
};
use crate::mpi::{job_may_have_hung, reported_once};
use crate::timeline::blocked;
use crate::{embedded, message, output};
use anyhow::{Context, Result, bail};
use relive_dump::describe::first_failure;
use relive_mpi::files::UsedFiles;
use relive_mpi::{Board, JobTrace, Member, Output, Spool, derived_folder};
use relive_processes::launch::supervise::Outcome;
use relive_session::replay::{Ending, RankOptions, Replayer};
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

/// Why a job runs again although its trace has the inputs.
const FOR_OUTPUTS: &str = ", because files that it wrote are missing or changed";
const AFTER_DIVERGENCE: &str = ", because its threads do not replay from the inputs";
const WITHOUT_SPOOL: &str = ", because their hosts share no folder";

/// Replays the job in `folder`, or one rank of it if an MPI launcher started this process.
pub(super) fn run(folder: &Path, options: &ReplayArgs) -> Result<u8> {
    if let (Some(rank), Some(board)) = (options.as_rank, &options.board) {
        let _ = set_parent_process_death_signal(Some(Signal::TERM));
        let trace = JobTrace::open(folder)?;
        return rank::from_inputs(&trace, rank, &Board::at(board.clone(), trace.size()), options);
    }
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
    if options.rank.is_empty() {
        return whole(&trace, options);
    }
    let (mut wanted, mut seen) = (options.rank.clone(), BTreeSet::new());
    wanted.iter().try_for_each(|&rank| trace.rank_folder(rank).map(drop))?;
    wanted.retain(|&rank| seen.insert(rank));
    try_inputs(&trace, how)?;
    if !needs_library(&trace, how.allow) {
        return from_inputs(&trace, &wanted, false, options);
    }
    derive(&trace, &wanted, how)?;
    replay_ranks_separately(&trace, wanted.into_iter(), options)
}

/// Replays all ranks: from their inputs, unless something speaks for the real library.
fn whole(trace: &JobTrace, options: &ReplayArgs) -> Result<u8> {
    let how = options.for_job();
    let reports_deadlock = job_may_have_hung(trace) && !how.quiet && options.repeat.is_none();
    if !trace.has_inputs() {
        let logs = reports_deadlock.then(|| EventLogs::create(trace.folder()).ok()).flatten();
        let status = around_launcher(trace, "", logs.as_ref(), options)?;
        logs.inspect(|logs| blocked::report_job(trace.folder(), how.allow, logs));
        return Ok(status);
    }
    let status = if needs_library(trace, how.allow) {
        around_launcher(trace, if how.allow.rebuilt { "" } else { AFTER_DIVERGENCE }, None, options)?
    } else if launcher(trace).is_ok() && lacks_only_outputs(trace, None) {
        around_launcher(trace, FOR_OUTPUTS, None, options)?
    } else {
        let has_fallback = trace.has_thread_pools() && can_run_as_recorded(trace);
        match from_inputs(trace, &(0..trace.size()).collect::<Vec<_>>(), has_fallback, options) {
            Err(error) if has_fallback && exit::of_error(&error) == OWN_FAILURE => {
                around_launcher(trace, AFTER_DIVERGENCE, None, options).inspect(|_| trace.refute_inputs())?
            }
            Ok(status) if !trace.has_unordered_teams() => {
                trace.note_inputs_tried();
                status
            }
            replayed => replayed?,
        }
    };
    if reports_deadlock && status == trace.exit_status() && !how.allow.rebuilt {
        blocked::replay_and_report(trace.folder(), how.allow);
    }
    Ok(status)
}

/// Replays the job on the real library. `why` is as for [`announce`].
fn around_launcher(trace: &JobTrace, why: &str, logs: Option<&EventLogs>, options: &ReplayArgs) -> Result<u8> {
    let how = options.for_job();
    launcher(trace)?;
    announce(trace, why, how);
    for number in 0..options.repeat.unwrap_or(1) {
        let output = if how.quiet || number > 0 { Output::Hidden } else { Output::Shown };
        let replay = || replay_job(trace, logs.map_or(Product::Nothing, Product::EventLogs), how, output);
        let is_last = options.repeat.is_none_or(|count| number + 1 == count);
        if is_last { replay()? } else { UsedFiles::of(trace, None).without_new_outputs(replay)? }
    }
    report_repetitions(options);
    Ok(trace.exit_status())
}

fn report_repetitions(options: &ReplayArgs) {
    if let Some(count) = options.repeat
        && !options.quiet
    {
        message::say(format_args!("{count} replays, same MPI calls, data and exit status"));
    }
}

/// Whether only a replay on the real library can bring back files that the job wrote. `own` is as for [`UsedFiles::of`].
fn lacks_only_outputs(trace: &JobTrace, own: Option<u32>) -> bool {
    trace.can_run_again() && UsedFiles::of(trace, own).lacks_only_outputs() && trace.has_same_programs()
}

/// Replays the `wanted` ranks from their recorded inputs.
fn from_inputs(trace: &JobTrace, wanted: &[u32], has_fallback: bool, options: &ReplayArgs) -> Result<u8> {
    if !trace.holds_order() && trace.is_self_contained() {
        return replay_ranks_separately(trace, wanted.iter().copied(), options);
    }
    for number in 0..options.repeat.unwrap_or(1) {
        let output = if options.quiet || number > 0 { Output::Hidden } else { Output::Shown };
        FromInputs { trace, wanted, product: Product::Nothing, how: options.for_job(), output, has_fallback }.run()?;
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
        (options.serial, "--one-at-a-time"),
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

/// `why` is empty, or a clause with its comma.
fn announce(trace: &JobTrace, why: &str, how: JobReplayOptions) {
    if !how.quiet {
        let ranks = output::counted(trace.size().into(), "rank");
        message::say(format_args!(
            "replaying {ranks} on the real MPI library{why}: the job reads and writes its files again"
        ));
    }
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
    if !trace.holds_order() && trace.is_self_contained() {
        return replay_ranks_separately(trace, member.rank..member.rank.saturating_add(1), options);
    }
    let board = match &options.board {
        Some(folder) => Board::at(folder.clone(), trace.size()),
        None => Board::named(trace, &member.board_name(), &embedded::cache_folder()?),
    };
    let is_rebuilt = options.allow_rebuilt && trace.can_run_again();
    if !trace.has_inputs() || options.board.is_some() || is_rebuilt {
        return on_library(trace, member, &board, "", options);
    }
    if trace.are_inputs_refuted() && trace.can_run_again() {
        return on_library(trace, member, &board, AFTER_DIVERGENCE, options);
    }
    if options.rank.is_empty() && lacks_only_outputs(trace, Some(member.rank)) {
        return on_library(trace, member, &board, FOR_OUTPUTS, options);
    }
    let has_gaps = (0..trace.size()).any(|rank| trace.has_gaps(rank));
    // A rank of a job that failed must not exit before the others have ended.
    let needs_others = has_gaps || trace.has_failed();
    let sees_others = needs_others && board.is_shared_by_all(member.rank);
    if has_gaps && !sees_others {
        if trace.can_run_again() && options.rank.is_empty() {
            return on_library(trace, member, &board, WITHOUT_SPOOL, options);
        }
        board.remove();
        bail!(
            "replay {}: its ranks get their large messages from each other, but their hosts share no folder; run \
             `relive replay` on one host, without a launcher",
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
fn on_library(trace: &JobTrace, member: &Member, board: &Board, why: &str, options: &ReplayArgs) -> Result<u8> {
    let how =
        JobReplayOptions { quiet: options.quiet || options.board.is_some() || member.rank != 0, ..options.for_job() };
    announce(trace, why, how);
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
        Ok(replayer.run_rank(&rank, |ending| match ending {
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

/// Names the command that replays the job whatever its files are, if the trace has the inputs.
fn advise_inputs(trace: &JobTrace) {
    const LISTED_MAX: u32 = 8;
    if !trace.has_inputs() {
        return;
    }
    let ranks = match trace.size() {
        size @ ..=LISTED_MAX => (0..size).map(|rank| rank.to_string()).collect::<Vec<_>>().join(","),
        size => format!("$(seq -s, 0 {})", size - 1),
    };
    let folder = output::word(trace.folder().as_os_str());
    message::say(format_args!(
        "to replay the recorded program and inputs, without files: relive replay --rank {ranks} {folder}"
    ));
}
