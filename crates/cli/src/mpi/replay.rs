//! Replays a whole MPI job: for `relive replay`, for event logs, or to make a rank self-contained. Here that is done on
//! the real library, through the job's launcher; [`FromInputs`] needs neither.

use super::from_inputs::FromInputs;
use super::{fresh_name, own_command};
use crate::exit::{self, ExitWith, OWN_FAILURE};
use crate::{embedded, message, output};
use anyhow::{Result, bail};
use relive_mpi::files::UsedFiles;
use relive_mpi::{Board, JobTrace, Launcher, Output, Ran, derived_folder, keep_unfinished};
use relive_session::replay::{Allow, Replayer};
use relive_store::event_log::EventLogs;
use std::ffi::OsString;
use std::io::Write;
use std::path::PathBuf;

/// Options for replaying a job, whether the user asked for the replay or it derives the trace of a rank.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct JobReplayOptions {
    pub(crate) allow: Allow,
    pub(crate) quiet: bool,
    pub(crate) verbose: bool,
}

impl JobReplayOptions {
    /// The flags that pass these options on to the replay of a rank.
    pub(super) fn flags(self, output: Output) -> impl Iterator<Item = OsString> {
        let flags = [
            (self.allow.rebuilt, "--allow-rebuilt"),
            (self.allow.processor, "--allow-processor"),
            (self.verbose, "--verbose"),
            (self.allow.other_data, "--allow-other-data"),
            (output == Output::Hidden, "--quiet"),
        ];
        flags.into_iter().filter(|(is_given, _)| *is_given).map(|(_, flag)| flag.into())
    }
}

/// Whether the ranks' traces come from a replay on the real library. Another build is not bound to the recorded inputs.
pub(crate) fn needs_library(trace: &JobTrace, allow: Allow) -> bool {
    !trace.has_inputs()
        || allow.rebuilt && trace.can_run_again() && launcher(trace).is_ok()
        || trace.are_inputs_refuted() && can_run_as_recorded(trace)
}

/// Whether a job whose trace has the inputs can run again here, on the recorded programs and input files.
pub(crate) fn can_run_as_recorded(trace: &JobTrace) -> bool {
    trace.can_run_again()
        && launcher(trace).is_ok()
        && UsedFiles::of(trace, None).has_same_inputs()
        && trace.has_same_programs()
}

/// Finds out once whether a job whose recording has warned of its threads replays from its inputs. If only a replay on
/// the real library matches the recording, [`needs_library`] is true from then on.
pub(crate) fn try_inputs(trace: &JobTrace, how: JobReplayOptions) -> Result<()> {
    if !trace.are_inputs_in_doubt() || needs_library(trace, how.allow) || !can_run_as_recorded(trace) {
        return Ok(());
    }
    let (product, output) = (Product::Nothing, Output::Hidden);
    let say = |line| {
        if !how.quiet {
            message::say(line);
        }
    };
    let needs_order = trace.has_unordered_teams() || {
        say("replaying the job once, to see whether its threads replay from the inputs");
        let wanted: Vec<u32> = (0..trace.size()).collect();
        has_diverged(FromInputs { trace, wanted: &wanted, product, how, output, has_fallback: true }.run())?
    };
    if needs_order {
        say("the job's threads need a replay on the real MPI library: it reads and writes its files again");
        if !has_diverged(replay_for(trace, product, how))? {
            trace.refute_inputs();
        }
    }
    trace.note_inputs_tried();
    Ok(())
}

/// Passes on any other end of a replay, such as an interruption.
fn has_diverged(replayed: Result<()>) -> Result<bool> {
    match replayed {
        Err(error) if exit::of_error(&error) == OWN_FAILURE => Ok(true),
        replayed => replayed.map(|()| false),
    }
}

/// The folder of a self-contained trace of `rank`. If there is none, replays the job once to derive it.
pub(crate) fn self_contained(trace: &JobTrace, rank: u32, how: JobReplayOptions) -> Result<PathBuf> {
    let recorded = trace.rank_folder(rank)?;
    try_inputs(trace, how)?;
    if !needs_library(trace, how.allow) {
        derive(trace, &[rank], how)?;
        return Ok(recorded);
    }
    let derived = derived_folder(&recorded);
    if derived.is_dir() {
        if !how.allow.other_data && derived.join(relive_mpi::UNCHECKED).exists() {
            message::say(format_args!(
                "rank {rank} was made self-contained with --allow-other-data, so its data may differ from the \
                 recording; remove {} to check it",
                derived.display()
            ));
        }
        return Ok(derived);
    }
    derive(trace, &[rank], how)?;
    Ok(derived)
}

/// Whether `rank` can replay alone.
pub(crate) fn is_derived(trace: &JobTrace, rank: u32, allow: Allow) -> bool {
    if !needs_library(trace, allow) {
        return trace.replays_alone(rank);
    }
    trace.rank_folder(rank).is_ok_and(|folder| derived_folder(&folder).is_dir())
}

/// Makes `ranks` self-contained, with one replay of the job at most.
pub(crate) fn derive(trace: &JobTrace, ranks: &[u32], how: JobReplayOptions) -> Result<()> {
    try_inputs(trace, how)?;
    let missing: Vec<u32> = ranks.iter().copied().filter(|&rank| !is_derived(trace, rank, how.allow)).collect();
    let folders = missing.iter().map(|&rank| trace.rank_folder(rank)).collect::<Result<Vec<_>, _>>()?;
    let which = match missing[..] {
        [] => return Ok(()),
        [rank] => format!("rank {rank}"),
        _ => format!("{} ranks", missing.len()),
    };
    if !needs_library(trace, how.allow) {
        if !how.quiet {
            message::say(format_args!("replaying the job once to regenerate the large messages of {which}"));
        }
        let product = Product::SelfContained(&missing);
        return FromInputs { trace, wanted: &missing, product, how, output: Output::Hidden, has_fallback: false }.run();
    }
    launcher(trace)?;
    if !how.quiet {
        message::say(format_args!(
            "replaying the job once to make {which} self-contained: it reads and writes its files again"
        ));
    }
    replay_for(trace, Product::SelfContained(&missing), how)?;
    for (rank, recorded) in missing.into_iter().zip(folders) {
        let derived = derived_folder(&recorded);
        if !derived.is_dir() && trace.failed_in_call().is_some() {
            keep_unfinished(&recorded);
        }
        if !derived.is_dir() {
            bail!(
                "replay {}: {} was not written on this host; copy it from the host of rank {rank}",
                trace.folder().display(),
                derived.display()
            );
        }
    }
    Ok(())
}

/// Replays the job only for its `product`. The user sees no output, and gets no new files.
pub(crate) fn replay_for(trace: &JobTrace, product: Product<'_>, how: JobReplayOptions) -> Result<()> {
    if trace.has_inputs() && matches!(product, Product::EventLogs(_)) {
        let wanted: Vec<u32> = (0..trace.size()).collect();
        return FromInputs { trace, wanted: &wanted, product, how, output: Output::Hidden, has_fallback: false }.run();
    }
    UsedFiles::of(trace, None).without_new_outputs(|| replay_job(trace, product, how, Output::Hidden))
}

/// The recorded MPI launcher. A job of one rank can run without it.
pub(crate) fn launcher(trace: &JobTrace) -> Result<Launcher> {
    match trace.launcher() {
        Err(_) if trace.size() == 1 => Ok(Launcher::without(std::env::current_exe()?.as_os_str())),
        launcher => Ok(launcher?),
    }
}

/// What a replay of the whole job leaves.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Product<'a> {
    Nothing,
    /// A self-contained trace of each of these ranks.
    SelfContained(&'a [u32]),
    EventLogs(&'a EventLogs),
}

/// Replays the whole job once, on the real library. Returns an error unless it went as recorded.
pub(crate) fn replay_job(trace: &JobTrace, product: Product<'_>, how: JobReplayOptions, output: Output) -> Result<()> {
    // Check the files of all ranks first, so that a problem is reported once and before anything runs.
    for rank in 0..trace.size() {
        Replayer::open_order(&trace.rank_folder(rank)?, &embedded::runtime()?, how.allow)?;
    }
    let board = Board::named(trace, &fresh_name(), &embedded::cache_folder()?);
    let mut command = own_command("replay")?;
    command.extend([trace.folder().into(), "--board".into(), board.folder().into()]);
    match product {
        Product::Nothing => {}
        Product::SelfContained(ranks) => {
            command.extend(ranks.iter().map(|rank| OsString::from(format!("--rank={rank}"))));
        }
        Product::EventLogs(logs) => command.extend(["--event-logs".into(), logs.folder().into()]),
    }
    command.extend(how.flags(output));
    let ran = launcher(trace)?.with_board(&board).run(|_| command.clone(), output);
    let judged = ran.map_err(Into::into).and_then(|ran| judge(trace, &board, &ran));
    board.remove();
    judged
}

fn judge(trace: &JobTrace, board: &Board, ran: &Ran) -> Result<()> {
    let (status, folder) = (ran.outcome.exit_status(), trace.folder().display());
    log::debug!("the MPI launcher exited with {status}; the recorded status is {}", trace.exit_status());
    let end = |code| Err(ExitWith { code, message: String::new() }.into());
    if let Some(signal) = ran.interrupted {
        return end(exit::of_signal(signal));
    }
    // Open MPI 5 ends its own messages with a NUL byte.
    // A launcher may put a label before each line.
    ran.errors.split(['\n', '\0']).filter_map(|line| Some(line.split_once("relive: ")?.1)).for_each(message::say);
    if ran.was_stuck {
        message::say("the MPI launcher did not exit after its ranks, and was killed");
    }
    if board.has_failed() || status == OWN_FAILURE && trace.exit_status() != OWN_FAILURE {
        return end(OWN_FAILURE);
    }
    // A launcher's exit status for a job that failed depends on which rank it sees end first.
    let is_expected = status == trace.exit_status() || ran.was_stuck || trace.has_failed() && !board.is_unused();
    if is_expected && board.shows_end(trace) {
        return Ok(());
    }
    let _ = std::io::stderr().write_all(ran.errors.as_bytes());
    bail!(
        "replay {folder}: the launcher exited with {status} before the ranks had ended; if it lacks hosts or options here, \
         run your own `mpirun -n {} relive replay {}`",
        trace.size(),
        output::word(trace.folder().as_os_str())
    )
}
