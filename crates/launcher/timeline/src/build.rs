//! Builds the history graph from event logs.
//!
//! The records of one replay are read in the order of their time stamps, in which the operations on each object took
//! effect. The modules `locks` and `waits` link an event to an earlier one at once. Messages, pipes and threads are
//! linked at the end, because a replay may show a receive before its send.

mod files;
mod graph;
mod locks;
pub(crate) mod merge;
mod mpi;
mod rpc;
mod signals;
mod threads;
mod waits;

use crate::messages::Messages;
use crate::model::Timeline;
use crate::source::{Replay, Run};
use graph::Graph;
use merge::Merge;
use relive_eventlog::Op;
use relive_eventlog::file::{self, word};
use std::collections::BTreeMap;

/// The most events that a timeline may have. They take about 100 bytes each in a temporary file.
pub const EVENTS_MAX: usize = 100_000_000;

/// Why a timeline cannot be built.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum BuildError {
    /// A log is damaged, or another version of relive wrote it.
    #[error("the event log is damaged")]
    Damaged,
    /// The run has more than [`EVENTS_MAX`] events.
    #[error("the run has more than {EVENTS_MAX} events; record a shorter one, for example with --duration")]
    TooLarge,
}

impl Replay {
    /// Whether the log lacks records, because there was no room for them.
    #[must_use]
    pub fn is_truncated(&self) -> bool {
        file::read_word(&self.log, word::IS_TRUNCATED) != 0
    }

    /// Takes the threads from a log of the library level, whose trace lacks those without events. `process_of` gives the
    /// index of a process by the id of its tape. Threads that only run RPC tasks are left out.
    pub fn add_logged_threads(&mut self, process_of: impl Fn(u64) -> Option<u32>) {
        let (mut has_tasks, mut has_objects) = (false, false);
        let mut records = Merge::new(&self.log);
        while let Ok(Some((writer, record))) = records.next() {
            has_tasks |= record.op == Op::Rpc;
            has_objects |= matches!(record.op, Op::ReadLock | Op::WriteLock);
            if record.op == Op::Start
                && let Some(process) = process_of(record.object)
            {
                let name = String::from_utf8_lossy(record.payload).into_owned();
                self.threads.insert(writer, crate::source::Thread { name, process, mpi: Vec::new() });
            }
        }
        if has_tasks && !has_objects {
            self.threads.clear();
            self.processes.clear();
        }
    }

    /// The arguments of each process image that has started a program. A damaged log gives those before the damage.
    pub fn arguments(&self) -> BTreeMap<u32, Vec<Vec<u8>>> {
        let mut all: BTreeMap<u32, Vec<Vec<u8>>> = BTreeMap::new();
        let mut records = Merge::new(&self.log);
        while let Ok(Some((writer, record))) = records.next() {
            if record.op == Op::Argument
                && let Some(thread) = self.threads.get(&writer)
            {
                all.entry(thread.process).or_default().push(record.payload.to_vec());
            }
        }
        all
    }
}

impl Timeline {
    /// Builds the timeline of `run`.
    ///
    /// # Errors
    /// [`BuildError`] if a log is damaged or too large.
    pub fn build(run: Run) -> Result<Self, BuildError> {
        let mut job = mpi::Job::new(run.ranks);
        let mut graph = read(run, &mut job)?;
        job.finish(&mut graph);
        Ok(graph.finish())
    }
}

impl Messages {
    /// Matches the MPI calls in the logs of `run`, which may lack some ranks.
    ///
    /// # Errors
    /// [`BuildError`] if a log is damaged, incomplete or too large.
    pub fn build(run: Run) -> Result<Self, BuildError> {
        let ranks = run.ranks;
        let mut job = mpi::Job::new(ranks);
        job.matches = Some(mpi::Matches::default());
        let timeline = read(run, &mut job)?.finish();
        let found = job.matches.unwrap_or_default().messages;
        let members = found.collectives.iter().flat_map(|it| &it.members).map(|&(rank, _)| rank);
        let peers = found.all.iter().flat_map(|it| [it.from, it.to]);
        if timeline.is_cut_short
            || members.chain(peers).chain(found.calls.iter().map(|it| it.rank)).any(|rank| rank >= ranks)
        {
            return Err(BuildError::Damaged);
        }
        Ok(Self { ranks, unknown: job.unknown, names: timeline.names, ..found })
    }
}

fn read(run: Run, job: &mut mpi::Job) -> Result<Graph, BuildError> {
    let mut graph = Graph::new(run.title, run.partial, run.is_cut_short);
    graph.timeline.notes = run.notes;

    for replay in run.replays {
        let ticks_per_ms = file::read_word(&replay.log, word::TICKS_PER_MS);
        if file::read_word(&replay.log, word::VERSION) != file::VERSION || ticks_per_ms == 0 {
            return Err(BuildError::Damaged);
        }
        if replay.is_truncated() {
            graph.timeline.partial.push("the event log is incomplete: there was no room for it".to_owned());
            graph.timeline.is_cut_short = true;
        }
        graph.timeline.has_deadlocked |= replay.has_deadlocked;
        graph.timeline.has_succeeded |= replay.has_succeeded && replay.rank.is_none();
        graph.timeline.gaps.lacks_syscalls |= replay.gaps.lacks_syscalls;
        graph.timeline.gaps.lacks_processes |= replay.gaps.lacks_processes;
        graph.ticks_per_ms = ticks_per_ms;
        let mut threads = threads::Threads::new(&replay, &mut graph, job);
        let mut processors = rpc::Processors::default();
        let mut records = Merge::new(&replay.log);
        while let Some((writer, record)) = records.next()? {
            match record.op {
                Op::Rpc => processors.add(threads.graph, writer, &record),
                _ => threads.add(writer, &record),
            }
            if threads.graph.timeline.events.len() > EVENTS_MAX {
                return Err(BuildError::TooLarge);
            }
        }
        processors.finish(threads.graph);
        threads.finish();
    }
    Ok(graph)
}
