//! `relive replay --search`: tries orders of racing accesses until a parallel recording replays.
//!
//! Each process is searched on its own. `docs/internals/search.md` describes the design.
#![forbid(unsafe_code)]

mod explore;
mod failure;
mod frontier;
mod process;
mod proposals;
mod rounds;
mod sites;

use relive_checkpoints::EngineError;
use relive_processes::launch::signals::BlockedSignals;
use relive_session::replay::{Ending, Policy, ReplayError, Replayer};
use relive_store::solution::Solution;
use relive_trace::recording::{Process, Recording};
use std::collections::BTreeMap;
use std::io;
use std::time::Instant;

/// Why a search could not run.
#[derive(Debug, thiserror::Error)]
pub enum SearchError {
    /// The trace is of a kind that no search helps.
    #[error("{0}")]
    Unsuitable(&'static str),
    /// The result cannot be stored.
    #[error("can't write to the trace: {0}; search in a copy")]
    Store(io::Error),
    /// A replay could not start.
    #[error(transparent)]
    Replay(#[from] ReplayError),
    /// An attempt could not start.
    #[error(transparent)]
    Attempt(#[from] EngineError),
}

/// How a search has ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The whole trace has replayed.
    Solved,
    /// The time is up, or the user has interrupted it.
    Stopped,
    /// Too many racing writes lie between two things that the trace can check.
    Dense,
    /// No order is left to try.
    Exhausted,
    /// Each process has replayed on its own, but a replay of the whole trace has this divergence.
    Unconfirmed(String),
}

/// How far a search has come.
#[derive(Clone, Debug, Default)]
pub struct Status {
    /// The number of attempts.
    pub attempts: u64,
    /// The number of events in the processes that need a search.
    pub events: u64,
    /// For each of those, the number of events in its best attempt.
    verified: BTreeMap<u32, u64>,
}

impl Status {
    /// How many of the events have replayed.
    pub fn verified(&self) -> u64 {
        self.verified.values().sum()
    }
}

/// The result of a search.
#[derive(Clone, Debug)]
pub struct Searched {
    /// How it has ended.
    pub verdict: Verdict,
    /// How far it has come.
    pub status: Status,
    /// The places of the races whose order it has changed.
    pub reordered: Vec<[String; 2]>,
    /// Those of the other races that it knows.
    pub others: Vec<[String; 2]>,
    /// The registers in which a repeated crash differs from the recorded one.
    pub other_registers: Vec<&'static str>,
}

/// A search in progress.
struct Search<'a> {
    trace: &'a Replayer,
    blocked: &'a BlockedSignals,
    deadline: Option<Instant>,
    checkpoint_bytes: Option<u64>,
    /// Whether the trace has several processes, and each can replay without the others.
    are_processes_separate: bool,
    /// The best so far.
    solution: Solution,
    status: Status,
    other_registers: Vec<&'static str>,
    show: &'a mut dyn FnMut(&Status),
}

/// The processes whose threads ran in parallel.
fn parallel_processes(recording: &Recording) -> impl Iterator<Item = &Process> {
    let is_parallel = |thread: &u32| recording.thread(*thread).is_some_and(|it| it.schedule.is_empty());
    recording.processes().filter(move |process| process.threads.len() > 1 && process.threads.iter().all(is_parallel))
}

/// Why this trace cannot be searched, if it cannot.
pub fn obstacle(replayer: &Replayer) -> Option<&'static str> {
    let manifest = &replayer.recording().manifest;
    if manifest.mpi.is_some() {
        Some("it is a rank of an MPI job; record the job with --level serial")
    } else if !manifest.environment_recorded {
        Some("the program's inputs were not recorded; record it without --order-only")
    } else if parallel_processes(replayer.recording()).next().is_none() {
        Some("no threads ran in parallel, so there is no order to find; replay it without --search")
    } else {
        None
    }
}

/// Searches until `deadline`, from where the last search has stopped, and stores the result with the trace.
/// Checkpoints take at most `checkpoint_bytes`, or 1 GiB.
///
/// # Errors
/// [`SearchError`] if the trace cannot be searched or written.
pub fn search(
    replayer: &Replayer,
    deadline: Option<Instant>,
    checkpoint_bytes: Option<u64>,
    show: &mut dyn FnMut(&Status),
) -> Result<Searched, SearchError> {
    if let Some(obstacle) = obstacle(replayer) {
        return Err(SearchError::Unsuitable(obstacle));
    }
    tempfile::tempfile_in(replayer.folder()).map_err(SearchError::Store)?;
    let stored = Solution::read(replayer.folder(), replayer.recording()).ok().flatten().unwrap_or_default();
    let threads = parallel_processes(replayer.recording()).flat_map(|process| &process.threads);
    let events = threads.filter_map(|&index| replayer.recording().thread(index)).map(|thread| thread.events).sum();
    let blocked = &BlockedSignals::new().map_err(ReplayError::from)?;
    let status = Status { events, ..Status::default() };
    let mut search = Search {
        trace: replayer,
        blocked,
        deadline,
        checkpoint_bytes,
        are_processes_separate: replayer.recording().process_count() > 1,
        solution: stored.clone(),
        status,
        other_registers: Vec::new(),
        show,
    };
    let verdict = search.run()?;
    // An interrupted check of a solution must not lose it.
    if !(stored.is_complete && verdict == Verdict::Stopped) {
        search.solution.is_complete = verdict == Verdict::Solved;
        search.solution.save(replayer.folder(), replayer.recording()).map_err(SearchError::Store)?;
    }
    let [reordered, others] = sites::places(&search.solution, replayer.recording());
    Ok(Searched { verdict, status: search.status, reordered, others, other_registers: search.other_registers })
}

impl Search<'_> {
    fn run(&mut self) -> Result<Verdict, SearchError> {
        for process in parallel_processes(self.trace.recording()) {
            let verdict = match self.solve(process) {
                // The process, or an ancestor, shares memory.
                Err(SearchError::Attempt(EngineError::NeverStarts(_))) if self.are_processes_separate => {
                    self.are_processes_separate = false;
                    return self.run();
                }
                verdict => verdict?,
            };
            if verdict != Verdict::Solved {
                return Ok(verdict);
            }
        }
        // Only an ordinary replay with all its checks counts.
        let replayed = self.replayer(None)?.run(&Policy::Timestamps, Some(&mut io::sink()))?;
        Ok(match (replayed.ending, replayed.nonfatal) {
            (Ending::AsRecorded(_) | Ending::RecordingEnds(_), None) => Verdict::Solved,
            (Ending::Diverged(report), _) => Verdict::Unconfirmed(report.headline),
            (_, Some(differences)) => Verdict::Unconfirmed(differences.report.headline),
            _ => Verdict::Stopped,
        })
    }

    /// A silent replayer that follows the best solution so far, for one process or for all.
    fn replayer(&self, process: Option<u32>) -> Result<Replayer, ReplayError> {
        let mut replayer = Replayer::open(self.trace.folder(), self.trace.runtime(), self.trace.allowed())?;
        replayer = replayer.silent().following(self.solution.clone());
        if let Some(deadline) = self.deadline {
            replayer = replayer.until(deadline);
        }
        match process {
            Some(number) if self.are_processes_separate => replayer.debugging(number),
            _ => Ok(replayer),
        }
    }

    fn is_over(&self) -> bool {
        self.blocked.poll_termination().is_some() || self.deadline.is_some_and(|deadline| Instant::now() >= deadline)
    }
}
