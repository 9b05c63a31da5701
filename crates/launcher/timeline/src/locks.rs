//! The report of `relive locks`: deadlocks, lock-order inversions and contention, as text, JSON or SARIF.

pub(crate) mod blocked;
mod contention;
mod logical;
mod order;
mod sarif;
mod text;
mod transfers;
mod verdict;
mod waiters;
mod wiring;

use crate::json::{FrameJson, frame_json};
use crate::model::{Class, Timeline};
use crate::schedule::Schedule;
pub use logical::{Awaited, Unfinished};
use relive_debuginfo::frames;
use relive_debuginfo::names::Frame;
use relive_languages::{Claim, Role};
use schemars::JsonSchema;
use serde::{Serialize, Serializer};
use std::collections::{BTreeMap, BTreeSet};
use transfers::Transfer;
pub use verdict::Verdict;
use waiters::Waiters;

/// What the locks and waits of a run show.
#[derive(Clone, Debug, Default, Serialize, JsonSchema)]
#[schemars(rename = "Locks")]
pub struct Report {
    /// Why the report covers only a part of the run.
    partial: Vec<String>,
    /// The replay did not reach the end of the recording, so blocked threads are unknown.
    is_cut_short: bool,
    /// A program has no symbols of pthread functions, so its locks and their inversions are unknown.
    lacks_locks: bool,
    /// Whether there is a deadlock.
    verdict: Verdict,
    /// Remarks for people, such as advice on missing debug information.
    notes: Vec<String>,
    /// The threads that were blocked when the recording ended.
    blocked: Vec<Blocked>,
    /// The other threads that had not ended.
    running: Vec<Running>,
    /// The cycles among those that are deadlocked. Each thread waits for the next, and the last for the first.
    cycles: Vec<Vec<CycleStep>>,
    /// The cycles that some other thread or a signal handler may yet break. They are no findings.
    possible_cycles: Vec<Vec<CycleStep>>,
    /// If a rank was blocked in MPI: the receives without a message.
    pending_receives: Vec<Transfer>,
    /// If a rank was blocked in MPI: the messages without a receive.
    unreceived: Vec<Transfer>,
    /// The lock-order inversions.
    inversions: Vec<Inversion>,
    /// Cycles with several steps in one thread. They are no findings.
    possible_inversions: Vec<Inversion>,
    /// The ten locks with the longest waits.
    contention: Vec<Contention>,
}

/// A lock, or something else that a thread can wait for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
struct Object {
    /// Its type, such as `mutex`, `condition variable`, `thread` or `system call`.
    #[serde(rename = "type")]
    class: &'static str,
    /// Its name.
    name: String,
}

/// The frames of the user's code, innermost first.
#[derive(Clone, Debug, Default, PartialEq, Eq, JsonSchema)]
struct Stack(#[schemars(with = "Vec<FrameJson>")] Vec<Frame>);

/// A thread that waits.
#[derive(Clone, Debug, Default, Serialize, JsonSchema)]
struct Blocked {
    /// The thread, goroutine or task.
    thread: String,
    /// The number of its process, as `--process` takes it.
    process: Option<u32>,
    /// No thread that can still run can end the wait.
    deadlocked: bool,
    /// Its process has ended by itself meanwhile.
    is_left: bool,
    /// What it waits for.
    object: Object,
    /// The same in words, such as `waits for mutex B`.
    description: String,
    /// Where it waits.
    stack: Stack,
    /// Where it was created, if it is a goroutine.
    origin: Stack,
    /// The threads that have a claim on the object.
    holders: Vec<Holder>,
    /// The MPI ranks that it waits for.
    ranks: Vec<u32>,
    /// It is in a fork child, and waits for a thread that `fork` did not copy.
    is_fork_child: bool,
}

/// A thread that is not blocked.
#[derive(Clone, Debug, Serialize, JsonSchema)]
struct Running {
    /// The thread, goroutine or task.
    thread: String,
    /// The number of its process, as `--process` takes it.
    process: Option<u32>,
    /// Where it had its last event or system call.
    stack: Stack,
}

/// A thread for which another one waits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
struct Holder {
    /// The thread, goroutine or task.
    thread: String,
    /// It has ended.
    has_ended: bool,
    /// Its relation to the lock.
    #[serde(serialize_with = "serialize_claim")]
    #[schemars(with = "ClaimJson")]
    claim: Claim,
    /// Where it took the lock.
    stack: Stack,
}

/// One wait of a cycle.
#[derive(Clone, Debug, Serialize, JsonSchema)]
struct CycleStep {
    /// The thread, goroutine or task.
    thread: String,
    /// What it waits for.
    object: Object,
}

/// Threads that take locks in a circular order.
#[derive(Clone, Debug, Serialize, JsonSchema)]
struct Inversion {
    /// The steps of the cycle.
    steps: Vec<Nesting>,
}

/// A thread takes one lock while it holds another.
#[derive(Clone, Debug, Serialize, JsonSchema)]
struct Nesting {
    /// The thread, goroutine or task.
    thread: String,
    /// The outer lock.
    holds: Object,
    /// Where it took that.
    held_since: Stack,
    /// The inner lock.
    takes: Object,
    /// Where it takes that.
    stack: Stack,
}

/// How much threads have waited for one lock.
#[derive(Clone, Debug, Serialize, JsonSchema)]
struct Contention {
    /// The lock.
    object: Object,
    /// How often it was taken.
    acquisitions: u64,
    /// How many of those acquisitions waited while another thread held it.
    contended: u64,
    /// For how long they waited in all.
    wait_ns: u64,
    /// For how long it was held in all.
    hold_ns: u64,
    /// Where threads waited longest.
    stack: Stack,
}

/// A thread's relation to a lock.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "Claim")]
enum ClaimJson {
    /// It holds the lock, and no other thread can end the wait.
    Holds,
    /// It has taken the lock, but another thread may end the wait.
    Took,
    /// It waits to write-lock it, and will get it first.
    IsAhead,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn serialize_claim<S: Serializer>(claim: &Claim, serializer: S) -> Result<S::Ok, S::Error> {
    let claim = match claim {
        Claim::Owns | Claim::HeldAtFork => ClaimJson::Holds,
        Claim::Took => ClaimJson::Took,
        Claim::IsAhead => ClaimJson::IsAhead,
    };
    claim.serialize(serializer)
}

impl Serialize for Stack {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.iter().map(frame_json))
    }
}

impl Object {
    fn of(timeline: &Timeline, index: u32) -> Self {
        let object = timeline.object(index);
        let name = match object.class {
            Class::Thread => timeline.track_name(object.address as u32),
            _ => timeline.object_name(index),
        };
        Self { class: object.class.name(), name }
    }
}

impl Stack {
    fn of(timeline: &Timeline, event: u32) -> Self {
        Self(timeline.names.frames(timeline.event(event).site).to_vec())
    }

    fn of_frames(frames: &[Frame]) -> Self {
        let own = crate::names::shown_frames(frames.iter().cloned());
        Self(if own.is_empty() { crate::names::standard_frames(frames) } else { own })
    }
}

impl Report {
    /// Reports only the threads that were blocked when the recording ended.
    pub fn of_blocked_threads(timeline: &Timeline) -> Self {
        let waiters = Waiters::of(timeline);
        // The recorder has a proof of its own, whether or not the replay shows the threads.
        let verdict = if timeline.has_deadlocked { Verdict::Deadlock } else { waiters.verdict() };
        let mut report =
            Self { partial: timeline.partial.clone(), is_cut_short: timeline.is_cut_short, verdict, ..Self::default() };
        report.lacks_locks = timeline.lacks_locks;
        waiters.describe(&mut report);
        report.put_idle_threads_last();
        if report.blocked.iter().any(|blocked| blocked.object.class == Class::MpiFunction.name()) {
            report.pending_receives = transfers::of(timeline, false);
            report.unreceived = transfers::of(timeline, true);
        }
        report.advise(timeline);
        report
    }

    /// A thread counts as idle if it is in none of the user's own code, or waits for work at the same place as another.
    fn put_idle_threads_last(&mut self) {
        let mut waiters: BTreeMap<String, usize> = BTreeMap::new();
        for blocked in self.blocked.iter().filter(|it| it.holders.is_empty() && it.ranks.is_empty()) {
            *waiters.entry(blocked.stack.at()).or_default() += 1;
        }
        self.blocked.sort_by_cached_key(|it| {
            let is_foreign = it.stack.0.iter().all(|frame| frames::is_dependency(frame) || frames::is_system(frame));
            let is_idle = it.holders.is_empty() && (is_foreign || waiters.get(&it.stack.at()) > Some(&1));
            (!it.deadlocked, is_idle && it.process.is_some() && it.ranks.is_empty())
        });
    }

    /// Sets the notes to the advice on those files without symbols that the report shows, to what it could not read,
    /// and to the MPI calls that do not match.
    fn advise(&mut self, timeline: &Timeline) {
        let holders =
            self.blocked.iter().flat_map(|it| it.holders.iter().map(|holder| &holder.stack).chain([&it.stack]));
        let nestings = self.nestings().flat_map(|it| [&it.stack, &it.held_since]);
        let stacks = holders.chain(nestings).chain(self.contention.iter().map(|it| &it.stack));
        let modules: BTreeSet<&str> = stacks.flat_map(|stack| &stack.0).filter_map(|it| it.module.as_deref()).collect();
        let is_shown = |note: &&String| modules.iter().any(|module| note.starts_with(module));
        self.notes = timeline.notes.iter().filter(is_shown).cloned().collect();
        let unread = timeline.logical.values().flatten().flatten().filter(|thread| thread.role == Role::Unread);
        let mut gaps: BTreeSet<&str> = unread.map(|thread| thread.name.as_str()).collect();
        gaps.extend(timeline.logical.values().filter_map(|threads| Some(threads.as_ref().err()?.as_str())));
        if self.is_undecided() && timeline.gaps.lacks_processes {
            gaps.insert("some processes were not recorded");
        }
        if self.is_undecided() && timeline.gaps.lacks_syscalls {
            gaps.insert("the trace has no system calls, so a running thread may be blocked in one");
        }
        if self.lacks_locks {
            gaps.insert(crate::model::LACKS_LOCKS);
        }
        let has_timer = timeline.groups.iter().any(|group| group.signals.from_timer && !group.has_ended);
        if has_timer && !self.possible_cycles.is_empty() {
            gaps.insert("the program has armed a timer, whose signal handler may break the possible cycle");
        }
        self.notes.extend(gaps.into_iter().map(|gap| crate::text::printable(gap.to_owned())));
        if self.has_waiting_threads() {
            self.notes.extend(timeline.mismatch.clone());
        }
    }

    /// The steps of all inversions, including the possible ones.
    fn nestings(&self) -> impl Iterator<Item = &Nesting> {
        self.inversions.iter().chain(&self.possible_inversions).flat_map(|inversion| &inversion.steps)
    }

    /// Threads that wait for the locks which each other owns have nested them in a circular order, even if a signal handler
    /// may yet end a wait.
    fn inversion_of(&self, cycle: &[CycleStep]) -> Option<Inversion> {
        let blocked =
            |step: &CycleStep| self.blocked.iter().find(|it| it.thread == step.thread && it.object == step.object);
        let nesting = |(waiter, step): (&CycleStep, &CycleStep)| {
            let is_owner = |it: &&Holder| it.thread == step.thread && it.claim == Claim::Owns;
            Some(Nesting {
                thread: step.thread.clone(),
                holds: waiter.object.clone(),
                held_since: blocked(waiter)?.holders.iter().find(is_owner)?.stack.clone(),
                takes: step.object.clone(),
                stack: blocked(step)?.stack.clone(),
            })
        };
        let steps: Vec<Nesting> = cycle.iter().zip(cycle.iter().cycle().skip(1)).map(nesting).collect::<Option<_>>()?;
        (steps.len() > 1).then_some(Inversion { steps })
    }

    /// The whole report.
    pub fn new(timeline: &Timeline, schedule: &Schedule) -> Self {
        let mut report = Self::of_blocked_threads(timeline);
        let found = order::inversions(timeline);
        let (pending, cycles): (Vec<Inversion>, Vec<_>) =
            report.possible_cycles.iter().filter_map(|cycle| Some((report.inversion_of(cycle)?, cycle))).unzip();
        let has_happened = |inversion: &Inversion| {
            let is_in = |cycle: &[CycleStep], step: &Nesting| cycle.iter().any(|it| it.object == step.takes);
            let mut all = report.cycles.iter().chain(cycles.iter().copied());
            all.any(|cycle| inversion.steps.iter().all(|step| is_in(cycle, step)))
        };
        let others = found.inversions.into_iter().filter(|inversion| !has_happened(inversion));
        report.inversions = pending.into_iter().chain(others).collect();
        report.possible_inversions = found.possible.into_iter().filter(|inversion| !has_happened(inversion)).collect();
        report.contention = contention::most_contended(timeline, schedule);
        report.advise(timeline);
        if !found.is_exhaustive {
            report.notes.push("the search for lock-order inversions was cut short, so there may be more".to_owned());
        }
        report
    }

    /// Whether the report says nothing about the end of the recording, because the replay did not get there.
    pub fn is_cut_short(&self) -> bool {
        self.is_cut_short
    }

    /// Whether some thread is deadlocked.
    pub fn has_deadlock(&self) -> bool {
        self.verdict == Verdict::Deadlock
    }

    /// Whether the report shows such a thread.
    pub fn has_stuck_threads(&self) -> bool {
        self.blocked.iter().any(|blocked| blocked.deadlocked)
    }

    /// Whether relive can neither show a deadlock nor rule one out.
    pub fn is_undecided(&self) -> bool {
        self.verdict == Verdict::Undecided
    }

    /// Whether threads wait for each other in a cycle, or a process has only deadlocked ones. A program may well go on
    /// after it has left a few threads waiting for ever.
    pub fn is_stuck(&self) -> bool {
        let others = self.blocked.iter().filter(|it| !it.deadlocked).map(|it| it.process);
        let live: BTreeSet<Option<u32>> = others.chain(self.running.iter().map(|it| it.process)).collect();
        let stuck: Vec<&Blocked> = self.blocked.iter().filter(|it| it.deadlocked && !it.is_left).collect();
        let is_in_cycle = |blocked: &Blocked| self.cycles.iter().flatten().any(|step| step.thread == blocked.thread);
        stuck.iter().any(|blocked| !live.contains(&blocked.process) || is_in_cycle(blocked))
    }

    /// The number of the first process with a deadlocked thread.
    pub fn deadlocked_process(&self) -> Option<u32> {
        self.blocked.iter().find(|blocked| blocked.deadlocked)?.process
    }

    /// Whether there is a deadlock or a lock-order inversion.
    pub fn has_findings(&self) -> bool {
        self.has_deadlock() || !self.inversions.is_empty()
    }

    /// Whether `process` has left a thread waiting for another one in the user's own code.
    pub fn has_left_waiters(&self, process: u32) -> bool {
        let is_own = |frame: &Frame| {
            !frames::is_system(frame)
                && !frames::is_dependency(frame)
                && frame.line.is_some()
                && !frames::VirtualMachine::has(frame)
        };
        let mut left = self.blocked.iter().filter(|it| it.process == Some(process));
        left.any(|it| it.deadlocked || it.object.class != Class::Syscall.name() && it.stack.0.iter().any(is_own))
    }

    /// Whether some thread was blocked on another, as opposed to a system call.
    pub fn has_waiting_threads(&self) -> bool {
        self.blocked.iter().any(|blocked| blocked.object.class != Class::Syscall.name())
    }
}
