//! Describes the waiters at the end of a run, for the report and for the page of `relive view`.

use super::verdict::Verdict;
use super::waiters::Waiters;
use super::{Blocked, CycleStep, Holder, Object, Report, Running, Stack};
use crate::model::{Class, Fate, Need, Timeline};
use crate::text::printable;
use relive_languages::{Claim, Role, Wait};
use std::collections::BTreeSet;

/// A deadlocked thread on the page.
pub(crate) struct Stuck {
    /// The last event of its native thread, or else of its process's first one.
    pub(crate) event: u32,
    /// That event is its wait, and has its place.
    pub(crate) is_native: bool,
    pub(crate) text: String,
    /// The track that it waits for.
    pub(crate) awaited: Option<u32>,
}

/// The first `count` deadlocked threads.
pub(crate) fn stuck(timeline: &Timeline, count: usize) -> Vec<Stuck> {
    let waiters = Waiters::of(timeline);
    let describe = |index: usize| {
        let waiter = waiters.all[index];
        let blocked = waiters.blocked(index)?;
        let track = waiter.track.or_else(|| timeline.tracks_of(waiter.group).next())?;
        let place = waiter.logical.and(blocked.stack.0.first());
        let place = place.map(|frame| format!(" at {}", relive_debuginfo::frames::describe(frame)));
        Some(Stuck {
            event: timeline.track(track).events.last()?,
            is_native: waiter.logical.is_none(),
            text: format!("{} {}{}", blocked.thread, blocked.description, place.unwrap_or_default()),
            awaited: waiters.awaited(index).and_then(|other| waiters.all[other].track),
        })
    };
    let deadlocked = (0..waiters.all.len()).filter(|&index| waiters.verdict_of(index) == Verdict::Deadlock);
    deadlocked.filter_map(describe).take(count).collect()
}

impl Waiters<'_> {
    /// Adds the blocked and the running threads, those of cycles first, and the cycles.
    pub(super) fn describe(&self, report: &mut Report) {
        let cycles = self.cycles(Verdict::Deadlock);
        let possible = self.cycles(Verdict::Undecided);
        let mut seen = BTreeSet::new();
        for index in cycles.iter().chain(&possible).flatten().copied().chain(0..self.all.len()) {
            if seen.insert(index) && self.is_listed(index) {
                match self.blocked(index) {
                    Some(blocked) => report.blocked.push(blocked),
                    None => report.running.extend(self.running(index)),
                }
            }
        }
        let step = |&index: &usize| self.blocked(index).map(|it| CycleStep { thread: it.thread, object: it.object });
        report.cycles = cycles.iter().map(|cycle| cycle.iter().filter_map(step).collect()).collect();
        report.possible_cycles = possible.iter().map(|cycle| cycle.iter().filter_map(step).collect()).collect();
    }

    /// Of a process that has ended, a report has the threads that may have hung, and the goroutines and tasks that it left.
    fn is_listed(&self, index: usize) -> bool {
        let is_left = matches!(self.wait(index), Wait::Others { .. } | Wait::Lock(_) | Wait::Timed(_));
        self.all[index].role() == Role::Program
            && (!self.group(index).has_ended || is_left || self.verdict_of(index) != Verdict::NoDeadlock)
    }

    /// `None` if the waiter runs.
    fn blocked(&self, index: usize) -> Option<Blocked> {
        let waiter = self.all[index];
        let deadlocked = self.verdicts[index] == Verdict::Deadlock;
        let of = |class, name: &str, description: &str| Blocked {
            object: Object { class, name: printable(name.to_owned()) },
            description: printable(description.to_owned()),
            ..Blocked::default()
        };
        let holder = |holder: &relive_languages::Holder| Holder {
            thread: printable(holder.thread.clone()),
            has_ended: holder.claim != Claim::HeldAtFork
                && !self.by_name.contains_key(&(waiter.group, holder.thread.as_str())),
            // No other thread is left to release a lock in a deadlock.
            claim: if deadlocked && holder.claim == Claim::Took { Claim::Owns } else { holder.claim },
            stack: Stack::of_frames(&holder.stack),
        };
        let mut blocked = match self.wait(index) {
            Wait::Running | Wait::Exits => return None,
            Wait::Native => of_track(self.timeline, waiter.track?, self.need(index)?, deadlocked),
            Wait::Timed(description) | Wait::Unknown(description) => of(Class::Syscall.name(), "", description),
            Wait::Others { class, name, description } => of(class, name, description),
            Wait::Lock(lock) => Blocked {
                holders: lock.holders.iter().map(holder).collect(),
                is_fork_child: lock.holders.iter().any(|it| it.claim == Claim::HeldAtFork),
                ..of(lock.class, &lock.name, &format!("waits for {} {}", lock.class, lock.name))
            },
        };
        if let Some(thread) = waiter.logical {
            blocked.thread = printable(thread.name.clone());
            blocked.origin = Stack::of_frames(&thread.origin);
            let stack = Stack::of_frames(&thread.stack);
            if !stack.0.is_empty() {
                blocked.stack = stack;
            }
        }
        let group = self.group(index);
        Some(Blocked { deadlocked, process: group.process, is_left: group.has_ended, ..blocked })
    }

    fn running(&self, index: usize) -> Option<Running> {
        let timeline = self.timeline;
        let group = self.group(index);
        let process = Some(group.process?);
        if let Some(thread) = self.all[index].logical {
            return Some(Running {
                thread: printable(thread.name.clone()),
                process,
                stack: Stack::of_frames(&thread.stack),
            });
        }
        if timeline.is_cut_short || self.is_idle(index) {
            return None;
        }
        let track = self.all[index].track?;
        let stack =
            timeline.track(track).events.iter().rev().map(|it| Stack::of(timeline, it)).find(|it| !it.0.is_empty());
        Some(Running { thread: timeline.track_name(track), process, stack: stack.unwrap_or_default() })
    }
}

/// Describes a track that is blocked with `need`.
fn of_track(timeline: &Timeline, track: u32, need: &Need, is_deadlocked: bool) -> Blocked {
    let event = timeline.track(track).events.last().expect("a blocked track ends with its request");
    let holder = |&event: &u32| {
        let track = timeline.event(event).track;
        let has_ended = timeline.track(track).fate == Fate::Finished;
        Holder { thread: timeline.track_name(track), has_ended, claim: Claim::Owns, stack: Stack::of(timeline, event) }
    };
    Blocked {
        thread: timeline.track_name(track),
        object: Object::of(timeline, timeline.event(event).object),
        description: what_it_waits_for(timeline, timeline.event(event).object, need, is_deadlocked),
        stack: Stack::of(timeline, event),
        holders: match need {
            Need::Unlocks(held) => held.iter().map(holder).collect(),
            Need::Inherited(taken) => taken.iter().map(holder).collect(),
            _ => Vec::new(),
        },
        is_fork_child: is_orphaned(timeline, track, need),
        ranks: if let Need::Ranks(ranks) = need { ranks.listed() } else { Vec::new() },
        ..Blocked::default()
    }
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

/// Describes a wait on the object with this index, without naming the track.
fn what_it_waits_for(timeline: &Timeline, index: u32, need: &Need, is_deadlocked: bool) -> String {
    let (class, Object { class: kind, name }) = (timeline.object(index).class, Object::of(timeline, index));
    let reason = |verb| if is_deadlocked { format!(", which no thread is left to {verb}") } else { String::new() };
    match (class, need) {
        (Class::MpiFunction, Need::Ranks(ranks)) => {
            let conjunction = if ranks.required.iter().any(|set| set.len() > 1) { "or" } else { "and" };
            format!("waits in {name} for {}", list(&ranks.listed(), conjunction))
        }
        (Class::Initialiser, Need::End(other)) => {
            format!("waits for the one-time initialisation of {name}, which {} runs", timeline.track_name(*other))
        }
        (Class::MpiFunction, _) => format!("is in {name}"),
        (_, Need::AnyTask(_, text)) => text.clone(),
        (Class::Syscall, _) => format!("is in the system call {name}"),
        (Class::Thread, _) => format!("waits to join {name}"),
        (Class::Condition | Class::Semaphore | Class::Futex, Need::Time) => {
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
