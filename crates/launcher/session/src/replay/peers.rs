//! One rank's view of the job while it is replayed: it waits for the other ranks at its end, and notices a deadlock.
//!
//! In the replay of a job that failed, no rank may die before the others have caught up. So all ranks wait at their
//! last MPI call until all are there. Then they go on to their ends, and the rank that failed first goes last.

use super::ending::{Ending, Run};
use super::watchdog::records;
use relive_mpi::{Activity, Board, JobTrace, Member, Stage, Status, function_name};
use relive_mpi_table::Class;
use relive_processes::launch::signals::BlockedSignals;
use relive_processes::procfs;
use relive_processes::sampler::Sampler;
use relive_trace::control::{TurnSlot, turn};
use std::cell::RefCell;
use std::ops::ControlFlow::{self, Break, Continue};
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::time::{Duration, Instant};

/// How often a rank looks at the others while the job ends.
pub(super) const POLL: Duration = Duration::from_millis(10);
/// A rank publishes that it waits after this long without progress. If all wait, one may enter its failing call.
const WAITING_THRESHOLD: Duration = Duration::from_millis(500);
/// After its last recorded call, a rank that is idle for this long has reached its end. In a failed job the replay then
/// reports that the recording ends there.
const END_IDLE_TIME: Duration = Duration::from_millis(200);
/// The least time for which all ranks must wait before that is reported as a deadlock. Twice the job's duration is
/// added, scaled by the ranks per CPU.
const DEADLOCK_MIN: Duration = Duration::from_secs(3);
/// The upper bound on the deadlock timeout if all ranks wait only for messages. It is added to the timeout if a rank is
/// starting up, running user code, or has no visible status.
const LONG_DEADLOCK_TIMEOUT: Duration = Duration::from_mins(1);

/// The job around one replayed rank.
#[derive(Debug)]
pub(crate) struct Peers<'a> {
    pub(super) trace: &'a JobTrace,
    pub(super) member: &'a Member,
    pub(super) board: &'a Board,
    /// How long the job may take here without having diverged.
    pub(super) duration: Duration,
    /// Whether the rank is also being recorded into a self-contained trace.
    pub(super) derives: bool,
    seen: RefCell<Seen>,
}

#[derive(Debug)]
struct Seen {
    own: Status,
    /// Follows this rank's events and calls.
    progress: Sampler,
    /// Follows the statuses of all ranks.
    statuses: Sampler<Vec<Option<Status>>>,
}

impl<'a> Peers<'a> {
    pub(super) fn new(trace: &'a JobTrace, member: &'a Member, board: &'a Board, derives: bool) -> Self {
        let now = Instant::now();
        board.publish(member.rank, &Status::default());
        let seen =
            RefCell::new(Seen { own: Status::default(), progress: Sampler::new(now), statuses: Sampler::new(now) });
        Self { trace, member, board, duration: trace.duration() * member.ranks_per_processor(), derives, seen }
    }

    fn publish(&self, status: Status) {
        let own = &mut self.seen.borrow_mut().own;
        if *own != status {
            self.board.publish(self.member.rank, &status);
            *own = status;
        }
    }

    /// The statuses of all ranks, and for how long none has changed.
    fn poll_statuses(&self) -> (Vec<Option<Status>>, Duration) {
        let statuses: Vec<_> = self.board.statuses().collect();
        let now = Instant::now();
        let sampler = &mut self.seen.borrow_mut().statuses;
        sampler.sample(statuses.clone(), now);
        (statuses, sampler.standstill(now))
    }

    /// Whether the MPI launcher ended this rank in the recording.
    pub(super) fn was_terminated(&self) -> bool {
        let manifest = &self.trace.manifests()[self.member.rank as usize];
        !self.is_first() && (manifest.outcome.is_none() || manifest.mpi.as_ref().is_some_and(|rank| rank.terminated))
    }

    fn is_first(&self) -> bool {
        self.trace.failed_first().is_some_and(|(first, _)| first == self.member.rank)
    }

    fn fails_in_call(&self) -> bool {
        self.trace.failed_in_call() == Some(self.member.rank)
    }

    /// Whether this rank has been let into the call in which it failed in the recording.
    pub(super) fn has_entered_failing_call(&self, run: &Run<'_>) -> bool {
        self.fails_in_call() && run.shared.control().rank.hold.load(Acquire) == 0
    }

    /// Whether this rank is in `MPI_Finalize`, which the rank that failed first never calls. Open MPI may have let that call
    /// return in the recording, but only because the other rank had died.
    fn finalizes_without_failed_rank(&self, turns: &[TurnSlot]) -> bool {
        let finalizes = |slot: &TurnSlot| {
            slot.state.load(Acquire) == turn::IN_MPI && function_name(slot.mpi_function.load(Relaxed)) == "MPI_Finalize"
        };
        !self.is_first()
            && self.trace.failed_first().is_some_and(|(_, calls)| !calls.last.ends_with("inalize"))
            && turns.iter().any(finalizes)
    }

    /// Whether this rank may go on from its last MPI call.
    fn may_end(&self) -> bool {
        // Before a failing call, the other ranks may be waiting for something that the call does before it fails.
        let is_awaited = || {
            let (statuses, unchanged) = self.poll_statuses();
            let waits = |status: &Status| status.stage == Stage::Done || status.activity != Activity::Busy;
            unchanged >= WAITING_THRESHOLD && statuses.iter().flatten().all(waits)
        };
        self.others_are(if self.is_first() { Stage::Done } else { Stage::AtEnd })
            || self.fails_in_call() && is_awaited()
    }

    fn deadlock_timeout(&self) -> Duration {
        DEADLOCK_MIN + self.duration * 2
    }

    /// Whether all other ranks have reached `stage`. A rank with no visible status is assumed to have reached it after
    /// the deadlock timeout.
    fn others_are(&self, stage: Stage) -> bool {
        let (statuses, unchanged) = self.poll_statuses();
        let has_come =
            |status: Option<Status>| status.map_or(unchanged >= self.deadlock_timeout(), |it| it.stage >= stage);
        (0..).zip(statuses).all(|(rank, status)| rank == self.member.rank || has_come(status))
    }

    /// Polls the job and publishes this rank's status. Returns `Continue` if this rank's watchdog should decide, and
    /// `Break` while the rank waits in MPI, because the watchdog knows nothing about other ranks.
    pub(super) fn look(&self, run: &Run<'_>) -> ControlFlow<Option<Ending>> {
        if self.board.has_failed() {
            return Break(Some(Ending::Interrupted(0)));
        }
        let (turns, rank) = (run.shared.turns(), &run.shared.control().rank);
        let progress = records(turns);
        let is_at_end = rank.reached_end.load(Acquire) != 0 || self.finalizes_without_failed_rank(turns);
        let releases = is_at_end && rank.hold.load(Acquire) != 0 && self.may_end();
        if releases {
            rank.hold.store(0, Release);
        }
        let still = {
            let now = Instant::now();
            let sampler = &mut self.seen.borrow_mut().progress;
            sampler.sample(progress, now);
            if releases {
                sampler.restart(now);
            }
            sampler.standstill(now)
        };
        let stage = if is_at_end { Stage::AtEnd } else { Stage::Running };
        let waiting = turns.iter().position(|slot| slot.state.load(Acquire) == turn::IN_MPI);
        let threshold = if is_at_end { END_IDLE_TIME } else { WAITING_THRESHOLD };
        let thread = match waiting {
            Some(thread) if still >= threshold => thread,
            _ => {
                self.publish(Status { stage, ..Status::default() });
                return if waiting.is_some() { Break(None) } else { Continue(()) };
            }
        };
        let activity = turns.iter().filter_map(activity_of).min().unwrap_or_default();
        self.publish(Status { stage, activity, progress, location: run.describe_call(thread as u32) });
        if is_at_end && self.trace.has_failed() {
            let least = if activity > Activity::Unclear && !self.fails_in_call() {
                END_IDLE_TIME
            } else {
                self.deadlock_timeout()
            };
            let is_over = rank.hold.load(Acquire) == 0 && still >= least;
            return Break(is_over.then(|| Ending::RecordingEnds(run.recorded())));
        }
        Break(self.deadlock(run, thread as u32))
    }

    /// Returns an ending if no rank has been able to continue for the deadlock timeout.
    fn deadlock(&self, run: &Run<'_>, thread: u32) -> Option<Ending> {
        let (statuses, unchanged) = self.poll_statuses();
        let activity = |status: &Option<Status>| match status {
            Some(status) if status.stage == Stage::Done => Activity::WaitsForMessage,
            Some(status) => status.activity,
            None => Activity::Unclear,
        };
        let timeout = match statuses.iter().map(activity).min()? {
            Activity::Busy => return None,
            Activity::Unclear => self.deadlock_timeout() + LONG_DEADLOCK_TIMEOUT,
            Activity::Waits => self.deadlock_timeout(),
            Activity::WaitsForMessage => self.deadlock_timeout().min(LONG_DEADLOCK_TIMEOUT),
        };
        if unchanged < timeout {
            return None;
        }
        // A thread may crash before the other threads of its rank have sent all that they sent in the recording.
        let first = self.trace.failed_first().and_then(|(rank, _)| statuses[rank as usize].as_ref());
        if first.is_some_and(|status| status.stage == Stage::Done) {
            return Some(Ending::RecordingEnds(run.recorded()));
        }
        let describe = |(rank, status): (u32, Option<Status>)| {
            if rank == self.member.rank {
                return None;
            }
            let status = status?;
            Some(format!("rank {rank}: {}", if status.stage == Stage::Done { "has ended" } else { &status.location }))
        };
        Some(Ending::Diverged(Box::new(
            run.report_context().deadlocked(thread, (0..).zip(statuses).filter_map(describe)),
        )))
    }

    /// Publishes that this rank is done. In a job that failed, also waits for the other ranks, because the MPI launcher
    /// kills them once this rank exits.
    pub(super) fn finish(&self, blocked: &BlockedSignals) {
        self.publish(Status { stage: Stage::Done, ..Status::default() });
        let is_over = || self.board.has_failed() || self.board.is_unused() || blocked.poll_termination().is_some();
        while self.trace.has_failed() && !is_over() && !self.others_are(Stage::Done) {
            std::thread::sleep(POLL);
        }
    }
}

/// Returns the activity that one thread implies for its rank; `None` if the thread has nothing to do or waits for
/// another thread.
fn activity_of(slot: &TurnSlot) -> Option<Activity> {
    match slot.state.load(Acquire) {
        turn::IN_MPI => Some(match relive_mpi_table::find_by_id(slot.mpi_function.load(Relaxed))?.function.class {
            Class::Init => Activity::Unclear,
            Class::Blocking | Class::Finalize => Activity::Waits,
            _ => Activity::WaitsForMessage,
        }),
        turn::RUNNING => {
            let state = procfs::thread_state(slot.pid.load(Relaxed), slot.tid.load(Relaxed))?;
            Some(if state.letter == 'S' { Activity::Waits } else { Activity::Unclear })
        }
        _ => None,
    }
}

impl Run<'_> {
    fn describe_call(&self, thread: u32) -> String {
        let slot = &self.shared.turns()[thread as usize];
        let (name, function) = (self.replayer.recording().name(thread), function_name(slot.mpi_function.load(Relaxed)));
        format!("thread {name} waits in MPI call {}, {function}", slot.mpi_calls.load(Relaxed))
    }

    /// The threads that follow an MPI log and have calls left.
    pub(super) fn threads_with_mpi_calls_left(&self) -> impl Iterator<Item = u32> {
        let threads = self.peers.into_iter().flat_map(|_| self.replayer.recording().threads());
        let made = |index: u32| self.shared.turns()[index as usize].mpi_calls.load(Relaxed);
        let logged = threads.filter_map(|thread| Some((thread.index, thread.mpi.as_ref()?.head.started.calls)));
        logged.filter(move |&(index, calls)| made(index) < calls).map(|(index, _)| index)
    }
}
