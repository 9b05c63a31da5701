//! Replays a whole MPI job: for `relive replay`, for event logs, or to make a rank self-contained. Here that is done on
//! the real library, through the job's launcher; [`FromInputs`] needs neither.

use super::from_inputs::FromInputs;
use super::{fresh_name, own_command};
use crate::exit::{self, ExitWith, OWN_FAILURE};
use crate::{embedded, message, output};
use anyhow::{Result, bail};
use relive_mpi::files::{Change, UsedFiles};
use relive_mpi::kind::{self, Facts, Kind, Refusal};
use relive_mpi::{Board, JobTrace, Launcher, Output, Ran, derived_folder, keep_unfinished};
use relive_session::replay::{Allow, ReplayError, Replayer};
use relive_store::event_log::EventLogs;
use relive_timeline::printable;
use std::cell::Cell;
use std::ffi::OsString;
use std::io::Write;
use std::path::{Path, PathBuf};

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
            (self.allow.run_again, "--run-again"),
            (self.allow.unconfined, "--allow-unconfined"),
            (output == Output::Hidden, "--quiet"),
        ];
        flags.into_iter().filter(|(is_given, _)| *is_given).map(|(_, flag)| flag.into())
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

/// The trace of a job, and how all its replays in this command go.
#[derive(Debug)]
pub(crate) struct JobReplay {
    pub(crate) trace: JobTrace,
    pub(crate) how: JobReplayOptions,
    pub(crate) kind: Kind,
    is_announced: Cell<bool>,
}

impl JobReplay {
    pub(crate) fn open(folder: &Path, how: JobReplayOptions) -> Result<Self> {
        let trace = JobTrace::open(folder)?;
        let folder = folder.display();
        match kind::decide(Facts::of(&trace, how.allow.rebuilt), how.allow.run_again) {
            Ok(kind) => Ok(Self { trace, how, kind, is_announced: Cell::new(false) }),
            Err(Refusal::Rebuilt) => bail!(
                "replay {folder}: a rebuilt job runs only on the real MPI library, and so writes its files again; add \
                 --run-again to allow that, or leave out --allow-rebuilt"
            ),
            Err(Refusal::CannotRunAgain(obstacle)) => {
                bail!("run the job of {folder} again: {obstacle}; leave out --run-again, or run the job without relive")
            }
        }
    }

    /// Fails unless the job may be replayed as a whole.
    pub(crate) fn check_consent(&self) -> Result<()> {
        if self.kind == Kind::NotAllowed {
            bail!(ReplayError::WouldRunAgain(self.trace.folder().to_owned()));
        }
        Ok(())
    }

    /// The folder of a self-contained trace of `rank`. If there is none, replays the job once to make it.
    pub(crate) fn self_contained(&self, rank: u32) -> Result<PathBuf> {
        let recorded = self.trace.rank_folder(rank)?;
        let derived = derived_folder(&recorded);
        if self.kind != Kind::FromInputs && !self.how.allow.other_data && derived.join(relive_mpi::UNCHECKED).exists() {
            message::say(format_args!(
                "rank {rank} was made self-contained with --allow-other-data, so its data may differ from the \
                 recording; remove {} to check it",
                derived.display()
            ));
        }
        self.derive(&[rank])?;
        Ok(if self.kind == Kind::FromInputs { recorded } else { derived })
    }

    /// Whether `rank` can replay alone.
    pub(crate) fn is_derived(&self, rank: u32) -> bool {
        if self.kind == Kind::FromInputs {
            return self.trace.replays_alone(rank);
        }
        self.trace.rank_folder(rank).is_ok_and(|folder| derived_folder(&folder).is_dir())
    }

    /// Makes `ranks` self-contained, with one replay of the job at most.
    pub(crate) fn derive(&self, ranks: &[u32]) -> Result<()> {
        let Self { trace, how, .. } = self;
        let missing: Vec<u32> = ranks.iter().copied().filter(|&rank| !self.is_derived(rank)).collect();
        let folders = missing.iter().map(|&rank| trace.rank_folder(rank)).collect::<Result<Vec<_>, _>>()?;
        let which = match missing[..] {
            [] => return Ok(()),
            [rank] => format!("rank {rank}"),
            _ => format!("{} ranks", missing.len()),
        };
        let product = Product::SelfContained(&missing);
        if self.kind == Kind::FromInputs {
            if !how.quiet {
                message::say(format_args!("replaying the job once to regenerate the large messages of {which}"));
            }
            return FromInputs { trace, wanted: &missing, product, how: *how, output: Output::Hidden }.run();
        }
        self.check_consent()?;
        self.launcher()?;
        if !how.quiet {
            message::say(format_args!("replaying the job once to make {which} self-contained"));
        }
        self.replay_for(product)?;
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
    pub(crate) fn replay_for(&self, product: Product<'_>) -> Result<()> {
        let trace = &self.trace;
        if self.kind == Kind::FromInputs {
            let wanted: Vec<u32> = (0..trace.size()).collect();
            return FromInputs { trace, wanted: &wanted, product, how: self.how, output: Output::Hidden }.run();
        }
        UsedFiles::of(trace, None).without_new_outputs(|| self.on_library(product, Output::Hidden))
    }

    /// The recorded MPI launcher. A job of one rank can run without it.
    fn launcher(&self) -> Result<Launcher> {
        match self.trace.launcher() {
            Err(_) if self.trace.size() == 1 => Ok(Launcher::without(std::env::current_exe()?.as_os_str())),
            launcher => Ok(launcher?),
        }
    }

    /// Refuses a real run of a default trace if a file that the job only reads has changed. The job might then write other
    /// results, and other files than those that [`Self::announce`] names.
    pub(crate) fn check_inputs(&self) -> Result<()> {
        if !self.trace.has_inputs() || self.how.allow.other_data || self.how.allow.rebuilt {
            return Ok(());
        }
        let changed = UsedFiles::of(&self.trace, None).changed();
        let Some(input) = changed.iter().find(|file| !file.is_output && file.change != Change::Created) else {
            return Ok(());
        };
        let what = if input.change == Change::Removed { "is missing" } else { "has another size or modification time" };
        bail!(
            "run the job of {} again: its input {} {what}, so it might write other results or files; restore that, or \
             add --allow-other-data",
            self.trace.folder().display(),
            output::word(input.path.as_os_str())
        )
    }

    /// Says once that the job runs for real, and names the files that it may replace. `--quiet` does not hide that.
    pub(crate) fn announce(&self) {
        if self.is_announced.replace(true) {
            return;
        }
        let files = UsedFiles::of(&self.trace, None);
        let names: Vec<String> = files.replaceable().map(|path| printable(output::word(path.as_os_str()))).collect();
        let effects = match (UsedFiles::are_listed(&self.trace), names.is_empty()) {
            (false, _) => "reads and writes its files again, which the trace does not list",
            (true, true) => "reads and writes its files again",
            (true, false) => "reads and writes its files again, and may replace or remove these:",
        };
        let ranks = output::counted(self.trace.size().into(), "rank");
        message::say(format_args!("running {ranks} on the real MPI library: the job {effects}"));
        for name in names {
            message::say(format_args!("  {name}"));
        }
    }

    /// Replays the whole job once, on the real library. Returns an error unless it went as recorded.
    pub(crate) fn on_library(&self, product: Product<'_>, output: Output) -> Result<()> {
        let Self { trace, how, .. } = self;
        self.check_consent()?;
        assert_eq!(self.kind, Kind::OnLibrary, "no other kind of replay runs the job");
        let launcher = self.launcher()?;
        // Check the files of all ranks first, so that a problem is reported once and before anything runs.
        for rank in 0..trace.size() {
            Replayer::open_order(&trace.rank_folder(rank)?, &embedded::runtime()?, how.allow)?;
        }
        self.check_inputs()?;
        self.announce();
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
        let ran = launcher.with_board(&board).run(|_| command.clone(), output);
        let judged = ran.map_err(Into::into).and_then(|ran| judge(trace, &board, &ran));
        board.remove();
        judged
    }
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
         run your own `mpirun -n {} relive replay --run-again {}`",
        trace.size(),
        output::word(trace.folder().as_os_str())
    )
}
