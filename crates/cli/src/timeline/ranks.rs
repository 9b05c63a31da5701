//! Gets the MPI calls of a job's ranks and their buffers, for the commands that cross from one rank to another.

use super::trace::{Collected, Trace};
use crate::embedded;
use crate::exit::{self, ExitWith};
use crate::mpi::replay::JobReplay;
use anyhow::{Result, bail};
use relive_session::replay::Replayer;
use relive_store::event_log::EventLogs;
use relive_timeline::messages::{Buffers, Messages};
use relive_timeline::source::{Replay, Run};
use relive_trace::recording::Recording;
use std::path::{Path, PathBuf};

pub(crate) struct Ranks {
    pub(crate) job: JobReplay,
}

impl Ranks {
    /// The folder of the self-contained trace of `rank`, which is derived if there is none.
    pub(crate) fn folder(&self, rank: u32) -> Result<PathBuf> {
        self.job.self_contained(rank)
    }

    pub(crate) fn open(&self, rank: u32) -> Result<Replayer> {
        Ok(Replayer::open(&self.folder(rank)?, &embedded::runtime()?, self.job.how.allow)?)
    }

    fn recorded(&self, rank: u32) -> Result<Recording> {
        Ok(Recording::open(&self.job.trace.rank_folder(rank)?)?)
    }

    /// The threads of `rank` that call MPI. A derived trace has the same indices.
    fn callers(&self, rank: u32) -> Result<Vec<u32>> {
        let recording = self.recorded(rank)?;
        let callers =
            recording.threads().filter(|thread| thread.mpi.as_ref().is_some_and(|log| log.head.started.calls > 0));
        Ok(callers.map(|thread| thread.index).collect())
    }

    /// The process that calls MPI in `replayer`, the self-contained trace of `rank`.
    pub(crate) fn calling_process(&self, rank: u32, replayer: &Replayer) -> Result<u32> {
        let process = self.callers(rank)?.first().and_then(|&thread| replayer.recording().process_of(thread));
        Ok(process.map_or(0, |process| process.index))
    }

    /// The event logs of the trace in `folder`, which is the job or a self-contained rank.
    fn logs(&self, folder: &Path) -> Result<Run> {
        let allow = self.job.how.allow;
        let mut trace = Trace::open(folder, allow)?;
        if let Some(logs) = EventLogs::kept(folder, trace.digest(allow))
            && let Ok(run) = trace.run(&logs, None, None)
        {
            return Ok(run);
        }
        trace.announce(allow)?;
        let mut logs = EventLogs::create(folder)?;
        match trace.collect(&mut logs, allow, true)? {
            Collected::Whole => {}
            Collected::Diverged(why) => bail!("list the MPI calls of {}: the replay diverged: {why}", folder.display()),
            Collected::Interrupted(signal) => bail!(ExitWith { code: exit::of_signal(signal), message: String::new() }),
        }
        let run = trace.run(&logs, None, None)?;
        if run.is_cut_short {
            bail!("list the MPI calls of {}: {}; record with --messages", folder.display(), run.partial.join("; "));
        }
        if !run.replays.iter().any(Replay::is_truncated) {
            logs.keep(folder, trace.digest(allow));
        }
        Ok(run)
    }

    /// The log of `rank` alone.
    fn log(&self, rank: u32) -> Result<Replay> {
        let mut replay = self.logs(&self.folder(rank)?)?.replays.remove(0);
        // Only the order trace says what the wildcards of a derived trace have matched.
        for (index, plan) in relive_trace::mpi::write_plans(self.recorded(rank)?.threads()) {
            if let Some(thread) = replay.threads.get_mut(&index) {
                thread.mpi = plan;
            }
        }
        Ok(replay)
    }

    pub(crate) fn buffers(&self, rank: u32) -> Result<Buffers> {
        Ok(Buffers::read(&self.log(rank)?.log)?)
    }

    /// The calls of some `ranks`, which become self-contained.
    pub(crate) fn messages_of(&self, ranks: &[u32]) -> Result<Messages> {
        self.job.derive(ranks)?;
        let replays = ranks.iter().map(|&rank| self.log(rank)).collect::<Result<_>>()?;
        Ok(Messages::build(Run { replays, ranks: self.job.trace.size(), ..Run::default() })?)
    }

    /// The calls of all ranks. None is derived.
    pub(crate) fn messages(&self) -> Result<Messages> {
        Ok(Messages::build(self.logs(self.job.trace.folder())?)?)
    }

    /// The calls of all ranks, with the steps that their self-contained traces have. The `started` ranks get such traces.
    pub(crate) fn messages_for_debugging(&self, started: &[u32]) -> Result<Messages> {
        let all: Vec<u32> = (0..self.job.trace.size()).collect();
        // An order trace leaves open how the calls of several threads interleave, so one replay settles that for all.
        let mut needed = started.to_vec();
        for &rank in &all {
            if !started.contains(&rank) && self.callers(rank)?.len() > 1 {
                needed.push(rank);
            }
        }
        self.job.derive(&needed)?;
        if all.iter().all(|&rank| self.job.is_derived(rank)) {
            return self.messages_of(&all);
        }
        let mut run = self.logs(self.job.trace.folder())?;
        for rank in needed {
            run.replays[rank as usize] = self.log(rank)?;
        }
        Ok(Messages::build(run)?)
    }
}
