//! Decides which blocked threads are deadlocked, and finds the cycles among them.
//!
//! A thread that can run may yet do anything: unlock, signal, post, send or end. So a blocked thread is live if live
//! threads can give it what it needs, and deadlocked if no chain of such steps reaches it.

use super::{Blocked, CycleStep, Holder, Object, Running, Stack};
use crate::model::{Class, Fate, Need, Timeline};
use std::collections::BTreeSet;

/// Which tracks can still run.
pub(crate) struct Liveness<'a> {
    timeline: &'a Timeline,
    is_live: Vec<bool>,
    /// The groups and ranks with a live track, and whether one is in a process that has not ended.
    groups: BTreeSet<u32>,
    ranks: BTreeSet<u32>,
    any_process: bool,
    /// Whether another process may end a wait on an object that is marked as shared.
    shares_objects: bool,
}

impl<'a> Liveness<'a> {
    pub(crate) fn of(timeline: &'a Timeline) -> Self {
        let found = Self::assuming(timeline, true);
        // The recorder knows which objects really are in shared memory.
        let is_refuted =
            timeline.has_deadlocked && !(0..timeline.tracks.len() as u32).any(|it| found.is_deadlocked(it));
        if is_refuted { Self::assuming(timeline, false) } else { found }
    }

    fn assuming(timeline: &'a Timeline, shares_objects: bool) -> Self {
        let (is_live, groups, ranks) = (vec![false; timeline.tracks.len()], BTreeSet::new(), BTreeSet::new());
        // A program that has succeeded did not need the workers that still waited for it, and has often killed them.
        let any_process = timeline.has_succeeded;
        let mut found = Self { timeline, is_live, groups, ranks, any_process, shares_objects };
        let mut open: Vec<u32> = (0..timeline.tracks.len() as u32).collect();
        loop {
            let before = open.len();
            open.retain(|&track| !found.try_to_revive(track));
            if open.len() == before {
                return found;
            }
        }
    }

    fn try_to_revive(&mut self, index: u32) -> bool {
        let (timeline, track) = (self.timeline, self.timeline.track(index));
        // A thread of a process that has ended can help only where the end of that process has cut off both.
        let helps = |other: u32| {
            let group = timeline.track(other).group;
            self.is_live[other as usize] && (group == track.group || !timeline.groups[group as usize].has_ended)
        };
        let is_live = match &track.fate {
            Fate::Finished | Fate::Blocked(Need::Inherited(_)) => false,
            Fate::Runnable if track.is_idle => self.groups.contains(&track.group),
            Fate::Runnable | Fate::Blocked(Need::Outside) => true,
            Fate::Blocked(Need::Unlocks(held)) => held.iter().all(|&event| helps(timeline.event(event).track)),
            Fate::Blocked(Need::End(other)) => helps(*other),
            Fate::Blocked(Need::AnyTask(tracks, _)) => tracks.iter().any(|&other| self.is_live[other as usize]),
            Fate::Blocked(Need::AnyThread { is_shared }) => {
                self.groups.contains(&track.group) || *is_shared && self.shares_objects && self.any_process
            }
            Fate::Blocked(Need::AllRanks(ranks)) => ranks.iter().all(|rank| self.ranks.contains(rank)),
            Fate::Blocked(Need::AnyRank(ranks)) => ranks.iter().any(|rank| self.ranks.contains(rank)),
        };
        if is_live {
            let group = &timeline.groups[track.group as usize];
            self.is_live[index as usize] = true;
            self.groups.insert(track.group);
            self.any_process |= !group.has_ended;
            // The MPI launcher ends the job when a rank fails, and then no rank is at fault for not answering.
            if group.calls_mpi && group.only_caller.is_none_or(|caller| caller == index) {
                self.ranks.extend(group.rank);
            }
        }
        is_live
    }

    pub(crate) fn is_deadlocked(&self, track: u32) -> bool {
        !self.is_live[track as usize] && matches!(self.timeline.track(track).fate, Fate::Blocked(_))
    }

    /// A deadlocked track that `track` waits for.
    pub(crate) fn awaited(&self, track: u32) -> Option<u32> {
        let timeline = self.timeline;
        let of_ranks = |ranks: &[u32]| {
            let rank_of = |other: u32| timeline.groups[timeline.track(other).group as usize].rank;
            let others =
                (0..timeline.tracks.len() as u32).filter(|&it| rank_of(it).is_some_and(|rank| ranks.contains(&rank)));
            let is_in_mpi =
                |other| matches!(timeline.track(other).fate, Fate::Blocked(Need::AllRanks(_) | Need::AnyRank(_)));
            let deadlocked = others.filter(|&other| self.is_deadlocked(other));
            deadlocked.min_by_key(|&other| (rank_of(other) == rank_of(track), !is_in_mpi(other)))
        };
        match &timeline.track(track).fate {
            Fate::Blocked(Need::Unlocks(held)) => {
                held.iter().map(|&event| timeline.event(event).track).find(|&holder| self.is_deadlocked(holder))
            }
            Fate::Blocked(Need::AnyTask(tracks, _)) => tracks.iter().copied().find(|&other| self.is_deadlocked(other)),
            Fate::Blocked(Need::End(other)) => Some(*other).filter(|&other| self.is_deadlocked(other)),
            Fate::Blocked(Need::AllRanks(ranks) | Need::AnyRank(ranks)) => of_ranks(ranks),
            _ => None,
        }
    }
}

/// The cycles that `awaited` forms among the `deadlocked`.
pub(super) fn cycles<T: Copy + Ord>(
    deadlocked: impl Iterator<Item = T>,
    awaited: impl Fn(T) -> Option<T>,
) -> Vec<Vec<T>> {
    let mut seen = BTreeSet::new();
    let mut cycles = Vec::new();
    for start in deadlocked {
        let mut path = Vec::new();
        let mut next = Some(start);
        while let Some(member) = next.filter(|&member| seen.insert(member)) {
            path.push(member);
            next = awaited(member);
        }
        cycles.extend(path.iter().position(|&member| Some(member) == next).map(|first| path.split_off(first)));
    }
    cycles
}

/// The event in which a blocked track ends.
pub(crate) fn blocking_event(timeline: &Timeline, track: u32) -> u32 {
    *timeline.track(track).events.last().expect("a blocked track ends with its request")
}

/// Whether the report shows the logical threads of the process of `track` instead.
pub(crate) fn is_replaced(timeline: &Timeline, track: u32) -> bool {
    let process = timeline.groups[timeline.track(track).group as usize].process;
    process.is_some_and(|process| matches!(timeline.logical.get(&process), Some(Ok(_))))
}

/// All blocked threads, the members of cycles first, and those cycles.
pub(super) fn describe(timeline: &Timeline, liveness: &Liveness<'_>) -> (Vec<Blocked>, Vec<Vec<CycleStep>>) {
    let all = (0..timeline.tracks.len() as u32).filter(|&track| !is_replaced(timeline, track));
    let cycles = cycles(all.clone().filter(|&track| liveness.is_deadlocked(track)), |track| liveness.awaited(track));
    let mut tracks: Vec<u32> = cycles.concat();
    let in_cycles: BTreeSet<u32> = tracks.iter().copied().collect();
    tracks.extend(all.filter(|track| !in_cycles.contains(track)));
    // The other threads of a process that has ended were simply not needed any more.
    tracks.retain(|&it| liveness.is_deadlocked(it) || !timeline.groups[timeline.track(it).group as usize].has_ended);
    let step = |&track: &u32| CycleStep { thread: timeline.track_name(track), object: object_of(timeline, track) };
    let blocked = tracks.into_iter().filter_map(|track| blocked(timeline, track, liveness.is_deadlocked(track)));
    (blocked.collect(), cycles.iter().map(|cycle| cycle.iter().map(step).collect()).collect())
}

fn object_of(timeline: &Timeline, track: u32) -> Object {
    Object::of(timeline, timeline.event(blocking_event(timeline, track)).object)
}

/// Describes `track`, if it is blocked.
pub(super) fn blocked(timeline: &Timeline, track: u32, deadlocked: bool) -> Option<Blocked> {
    let Fate::Blocked(need) = &timeline.track(track).fate else { return None };
    let holder = |&event: &u32| {
        let track = timeline.event(event).track;
        let has_ended = timeline.track(track).fate == Fate::Finished;
        Holder { thread: timeline.track_name(track), has_ended, stack: Stack::of(timeline, event) }
    };
    Some(Blocked {
        thread: timeline.track_name(track),
        process: timeline.groups[timeline.track(track).group as usize].process,
        deadlocked,
        is_open: !deadlocked && matches!(need, Need::AnyThread { .. }),
        object: object_of(timeline, track),
        description: what_it_waits_for(timeline, track, deadlocked),
        stack: Stack::of(timeline, blocking_event(timeline, track)),
        origin: Stack::default(),
        holders: match need {
            Need::Unlocks(held) => held.iter().map(holder).collect(),
            Need::Inherited(taken) => taken.iter().map(holder).collect(),
            _ => Vec::new(),
        },
        is_fork_child: is_orphaned(timeline, track, need),
        ranks: if let Need::AllRanks(ranks) | Need::AnyRank(ranks) = need { ranks.clone() } else { Vec::new() },
    })
}

/// Whether `track` is in a fork child, and waits for a thread that only the parent has.
fn is_orphaned(timeline: &Timeline, track: u32, need: &Need) -> bool {
    let threads = |group: u32| timeline.tracks.iter().filter(|other| other.group == group).count();
    let group = timeline.track(track).group;
    let parent = timeline.groups[group as usize].forked_from;
    match need {
        Need::Inherited(_) => true,
        Need::AnyThread { is_shared: false } => parent.is_some_and(|it| threads(it) > 1 && threads(group) == 1),
        _ => false,
    }
}

/// The threads that were not blocked when the recording ended their process.
pub(super) fn running(timeline: &Timeline) -> Vec<Running> {
    let mut running = Vec::new();
    for (index, track) in (0..).zip(&timeline.tracks) {
        let group = &timeline.groups[track.group as usize];
        let is_of_program = group.process.is_some() && group.rank.is_none() && !is_replaced(timeline, index);
        if track.fate == Fate::Runnable && is_of_program && !group.has_ended && !timeline.is_cut_short {
            let stack = track.events.iter().rev().map(|&it| Stack::of(timeline, it)).find(|it| !it.0.is_empty());
            let thread = timeline.track_name(index);
            running.push(Running { thread, process: group.process, stack: stack.unwrap_or_default() });
        }
    }
    running
}

/// Says what a blocked track waits for, without naming the track.
pub(crate) fn what_it_waits_for(timeline: &Timeline, track: u32, is_deadlocked: bool) -> String {
    let index = timeline.event(blocking_event(timeline, track)).object;
    let (class, Object { class: kind, name }) = (timeline.object(index).class, Object::of(timeline, index));
    let reason = |verb| if is_deadlocked { format!(", which no thread is left to {verb}") } else { String::new() };
    match (class, &timeline.track(track).fate) {
        (Class::MpiFunction, Fate::Blocked(Need::AllRanks(ranks))) => {
            format!("waits in {name} for {}", list(ranks, "and"))
        }
        (Class::MpiFunction, Fate::Blocked(Need::AnyRank(ranks))) => {
            format!("waits in {name} for {}", list(ranks, "or"))
        }
        (Class::MpiFunction, _) => format!("is in {name}"),
        (_, Fate::Blocked(Need::AnyTask(_, text))) => text.clone(),
        (Class::Syscall, _) => format!("is in the system call {name}"),
        (Class::Thread, _) => format!("waits to join {name}"),
        (Class::Condition | Class::Semaphore | Class::Futex, Fate::Blocked(Need::Outside)) => {
            format!("waits on {kind} {name}, for a limited time")
        }
        (Class::Condition, _) => format!("waits on {kind} {name}{}", reason("signal")),
        (Class::Futex, _) => format!("waits on {kind} {name}{}", reason("wake")),
        (Class::Semaphore, _) => format!("waits on {kind} {name}{}", reason("post")),
        (Class::Barrier, _) => format!("waits at {kind} {name}{}", reason("reach")),
        _ => format!("waits for {kind} {name}"),
    }
}

/// `rank 1`, `ranks 1 and 2`, or `ranks 1, 2, 3, 4 or 60 others`.
fn list(ranks: &[u32], conjunction: &str) -> String {
    const SHOWN_MAX: usize = 5;
    let mut words: Vec<String> = ranks.iter().take(SHOWN_MAX).map(u32::to_string).collect();
    let last = words.pop().unwrap_or_default();
    match ranks.len() {
        ..=1 => format!("rank {last}"),
        2..=SHOWN_MAX => format!("ranks {} {conjunction} {last}", words.join(", ")),
        count => format!("ranks {} {conjunction} {} others", words.join(", "), count - words.len()),
    }
}
