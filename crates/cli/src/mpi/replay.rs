//! `relive replay` of an MPI job.

use super::stats::first_failure;
use super::{fresh_name, own_command, reported_once};
use crate::args::ReplayArgs;
use crate::divergence;
use crate::message::{self, ExitWith};
use crate::timeline::blocked;
use crate::{OWN_FAILURE, embedded, replay};
use anyhow::{Result, bail};
use relive_session::mpi::{Board, JobTrace, Launcher, Member, Output, Ran, derived_folder, keep_unfinished};
use relive_session::replay::{Allow, Ending, RankOptions, Replayer};
use relive_session::store::event_log::EventLogs;
use std::ffi::OsString;
use std::io::Write;
use std::path::{Path, PathBuf};

const SIGNAL_BASE: u8 = 128;

/// Options for replaying a job, whether the user asked for the replay or it derives the trace of a rank.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct JobReplayOptions {
    pub(crate) allow: Allow,
    pub(crate) quiet: bool,
    pub(crate) verbose: bool,
}

impl JobReplayOptions {
    pub(crate) fn of(options: &ReplayArgs) -> Self {
        Self { allow: options.allow(), quiet: options.quiet, verbose: options.verbose }
    }
}

/// Replays the job in `folder`, or one rank of it if an MPI launcher started this process.
pub(crate) fn run(folder: &Path, options: &ReplayArgs) -> Result<u8> {
    if let Some(member) = Member::from_environment().or_else(|| options.board.is_some().then(Member::singleton)) {
        let opened = check(options, true).and_then(|()| {
            let trace = JobTrace::open(folder)?;
            trace.check_size(&member)?;
            options.rank.map(|rank| trace.rank_folder(rank)).transpose()?;
            Ok(trace)
        });
        return under_launcher(&reported_once(&member, opened, || false)?, &member, options);
    }
    let (trace, how) = (JobTrace::open(folder)?, JobReplayOptions::of(options));
    if let Some(rank) = options.rank {
        return replay::of_folder(&self_contained(&trace, rank, how)?, options);
    }
    check(options, false)?;
    let reports_deadlock = blocked::job_may_have_hung(&trace) && !how.quiet && options.repeat.is_none();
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
        replay_job(&trace, logs.as_ref().map_or(Product::Nothing, Product::EventLogs), how, output)?;
    }
    if let Some(logs) = logs {
        blocked::report_job(folder, how.allow, &logs);
    }
    if let Some(count) = options.repeat.filter(|_| !how.quiet) {
        message::say(format_args!("{count} replays, same MPI calls, data and exit status"));
    }
    Ok(trace.exit_status())
}

fn check(options: &ReplayArgs, is_rank: bool) -> Result<()> {
    let of_one_rank = [
        (options.gdb, "--gdb"),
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
        let ranks = crate::output::counted(trace.size().into(), "rank");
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
fn replay_ranks_separately(trace: &JobTrace, ranks: std::ops::Range<u32>, options: &ReplayArgs) -> Result<u8> {
    for rank in ranks {
        let (status, is_faithful) = replay::replay_and_check(&trace.rank_folder(rank)?, options)?;
        if !is_faithful {
            return Ok(status);
        }
    }
    Ok(trace.exit_status())
}

/// The folder of a self-contained trace of `rank`. If there is none, replays the job once to derive it.
pub(crate) fn self_contained(trace: &JobTrace, rank: u32, how: JobReplayOptions) -> Result<PathBuf> {
    let recorded = trace.rank_folder(rank)?;
    if trace.manifests()[rank as usize].environment_recorded {
        return Ok(recorded);
    }
    let derived = derived_folder(&recorded);
    if derived.is_dir() {
        if !how.allow.other_data && derived.join(relive_session::mpi::UNCHECKED).exists() {
            message::say(format_args!(
                "rank {rank} was made self-contained with --allow-other-data, so its data may differ from the \
                 recording; remove {} to check it",
                derived.display()
            ));
        }
        return Ok(derived);
    }
    launcher(trace)?;
    if !how.quiet {
        message::say(format_args!(
            "replaying the job once to make rank {rank} self-contained: it reads and writes its files again"
        ));
    }
    replay_job(trace, Product::SelfContained(rank), how, Output::Hidden)?;
    if !derived.is_dir() && trace.failed_in_call() == Some(rank) {
        keep_unfinished(&recorded);
    }
    if !derived.is_dir() {
        bail!(
            "replay {}: {} was not written on this host; copy it from the host of rank {rank}",
            trace.folder().display(),
            derived.display()
        );
    }
    Ok(derived)
}

/// The recorded MPI launcher. A job of one rank can run without it.
fn launcher(trace: &JobTrace) -> Result<Launcher> {
    match trace.launcher() {
        Err(_) if trace.size() == 1 => Ok(Launcher::without(std::env::current_exe()?.as_os_str())),
        launcher => Ok(launcher?),
    }
}

/// What a replay of the whole job leaves.
#[derive(Clone, Copy, Debug)]
enum Product<'a> {
    Nothing,
    /// A self-contained trace of this rank.
    SelfContained(u32),
    EventLogs(&'a EventLogs),
}

/// Replays the whole job without output, and lets each rank write its event log. Returns an error unless it went as
/// recorded.
pub(crate) fn collect_events(trace: &JobTrace, how: JobReplayOptions, logs: &EventLogs) -> Result<()> {
    replay_job(trace, Product::EventLogs(logs), how, Output::Hidden)
}

/// Replays the whole job once. Returns an error unless it went as recorded.
fn replay_job(trace: &JobTrace, product: Product<'_>, how: JobReplayOptions, output: Output) -> Result<()> {
    // Check the files of all ranks first, so that a problem is reported once and before anything runs.
    for rank in 0..trace.size() {
        Replayer::open(&trace.rank_folder(rank)?, &embedded::runtime()?, how.allow)?;
    }
    let board = Board::named(trace, &fresh_name(), &embedded::cache_folder()?);
    let mut command = own_command("replay")?;
    command.extend([trace.folder().into(), "--board".into(), board.folder().into()]);
    match product {
        Product::Nothing => {}
        Product::SelfContained(rank) => command.push(OsString::from(format!("--rank={rank}"))),
        Product::EventLogs(logs) => command.extend(["--event-logs".into(), logs.folder().into()]),
    }
    let flags = [
        (how.allow.rebuilt, "--allow-rebuilt"),
        (how.verbose, "--verbose"),
        (how.allow.other_data, "--allow-other-data"),
        (output == Output::Hidden, "--quiet"),
    ];
    command.extend(flags.into_iter().filter(|(is_given, _)| *is_given).map(|(_, flag)| flag.into()));
    let ran = launcher(trace)?.run(|_| command.clone(), output);
    let judged = ran.map_err(Into::into).and_then(|ran| judge(trace, &board, &ran));
    board.remove();
    judged
}

fn judge(trace: &JobTrace, board: &Board, ran: &Ran) -> Result<()> {
    let (status, folder) = (ran.outcome.exit_status(), trace.folder().display());
    let end = |code| Err(ExitWith { code, message: String::new() }.into());
    if let Some(signal) = ran.interrupted {
        return end(SIGNAL_BASE + signal as u8);
    }
    // Open MPI 5 ends its own messages with a NUL byte.
    // A launcher may put a label before each line.
    ran.errors.split(['\n', '\0']).filter_map(|line| Some(line.split_once("relive: ")?.1)).for_each(message::say);
    if board.has_failed() || status == OWN_FAILURE && trace.exit_status() != OWN_FAILURE {
        return end(OWN_FAILURE);
    }
    // A launcher's exit status for a job that failed depends on which rank it sees end first.
    let is_expected = status == trace.exit_status() || trace.has_failed() && !board.is_unused();
    if is_expected && board.shows_end(trace) {
        return Ok(());
    }
    let _ = std::io::stderr().write_all(ran.errors.as_bytes());
    bail!(
        "replay {folder}: the launcher exited with {status} before the ranks had ended; if it lacks hosts or options here, \
         run your own `mpirun -n {} relive replay {folder}`",
        trace.size()
    )
}

/// Replays one rank under an MPI launcher. With `--board`, the outer relive has already announced the job.
fn under_launcher(trace: &JobTrace, member: &Member, options: &ReplayArgs) -> Result<u8> {
    if trace.is_self_contained() {
        return replay_ranks_separately(trace, member.rank..member.rank + 1, options);
    }
    let how = JobReplayOptions {
        quiet: options.quiet || options.board.is_some() || member.rank != 0,
        ..JobReplayOptions::of(options)
    };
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
        derives: options.rank == Some(member.rank) && !derived_folder(&folder).is_dir(),
        version: env!("CARGO_PKG_VERSION"),
    };
    let replayed = embedded::runtime().and_then(|runtime| {
        let mut replayer = Replayer::open(&folder, &runtime, how.allow)?;
        options.event_logs.iter().for_each(|folder| replayer.log_events(&EventLogs::at(folder.clone())));
        Ok(replayer.run_rank(&rank, |ending| match ending {
            Ending::Diverged(report) if board.fail() => divergence::report(&replayer, report, options),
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
        Ok(Ending::Interrupted(signal @ 1..)) if !board.has_failed() => Ok(SIGNAL_BASE + signal as u8),
        _ => {
            // The MPI launcher kills all ranks when one exits, and the rank that failed may still be writing its
            // report.
            let is_reporter = matches!(replayed, Ok(Ending::Diverged(_)));
            std::thread::sleep(std::time::Duration::from_millis(if is_reporter { 100 } else { 500 }));
            Ok(OWN_FAILURE)
        }
    }
}
