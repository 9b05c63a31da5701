//! Judges a process by its logical threads, in place of its native ones.
//!
//! The rules are those of [`deadlock`](super::deadlock), except that a housekeeping thread ends no other thread's wait.

use super::deadlock::{self, Liveness};
use super::{Blocked, CycleStep, Holder, Object, Report, Running, Stack};
use crate::model::{Class, Fate, Need, Timeline};
use crate::text::printable;
use relive_languages::{Language, Lock, LogicalThread, Role, Wait};
use std::collections::BTreeMap;

/// A process that may have hung, and whose language has more to say than its events.
#[derive(Clone, Debug)]
pub struct Unfinished {
    /// Its number.
    pub number: u32,
    /// What its blocked threads wait on, by their names.
    pub awaited: BTreeMap<String, Awaited>,
    /// It waits for a child, as a test runner does.
    pub is_parent: bool,
}

/// The object of a wait.
#[derive(Clone, Copy, Debug)]
pub struct Awaited {
    /// Its address.
    pub address: u64,
    /// The wait has a time limit.
    pub is_timed: bool,
}

/// The exit status with which Go's runtime ends a program that has deadlocked, or a test that takes too long.
const GO_FATAL: u32 = 2;

impl Timeline {
    fn tracks_of(&self, process: u32) -> impl Iterator<Item = u32> {
        let is_of_process = move |&track: &u32| self.groups[self.track(track).group as usize].process == Some(process);
        (0..self.tracks.len() as u32).filter(is_of_process)
    }

    /// The name of a thread's track, without the one that the program has given to the thread.
    fn plain_name(&self, track: u32) -> String {
        self.track(track).name.split(" (").next().unwrap_or_default().to_owned()
    }

    /// Gives native threads the names that the rest of a report uses.
    fn rename(&self, process: u32, threads: &mut [LogicalThread]) {
        let names: BTreeMap<String, String> =
            self.tracks_of(process).map(|it| (self.plain_name(it), self.track_name(it))).collect();
        for LogicalThread { name, native, wait, .. } in threads {
            let holder = if let Wait::Lock(lock) = wait { lock.holder.as_mut() } else { None };
            for name in [Some(name), native.as_mut(), holder.map(|holder| &mut holder.thread)].into_iter().flatten() {
                *name = names.get(name).unwrap_or(name).clone();
            }
        }
    }

    fn awaited(&self, track: u32) -> Option<(String, Awaited)> {
        let Fate::Blocked(need) = &self.track(track).fate else { return None };
        let object = self.object(self.event(deadlock::blocking_event(self, track)).object);
        let awaited = Awaited { address: object.address, is_timed: *need == Need::Outside };
        matches!(object.class, Class::Futex | Class::Semaphore | Class::Condition)
            .then(|| (self.plain_name(track), awaited))
    }

    fn waits_for_child(&self, track: u32) -> bool {
        let object = || self.event(deadlock::blocking_event(self, track)).object;
        matches!(self.track(track).fate, Fate::Blocked(Need::Outside))
            && self.object(object()).class == Class::Syscall
            && ["wait4", "waitid"].contains(&self.object_name(object()))
    }

    /// The processes for which [`Timeline::set_logical`] is worth a replay, with the parents last.
    pub fn unfinished(&self) -> Vec<Unfinished> {
        let mut all = Vec::new();
        for (index, group) in (0..).zip(&self.groups) {
            let (Some(number), None, false) = (group.process, group.rank, self.is_cut_short) else { continue };
            let awaited: BTreeMap<_, _> = self.tracks_of(number).filter_map(|track| self.awaited(track)).collect();
            let is_wanted = if group.has_ended {
                group.status == Some(GO_FATAL) && self.names.language(index) == Some(Language::Go)
            } else {
                self.names.language(index).is_some_and(|language| language != Language::Rust || !awaited.is_empty())
                    || self.names.has_tokio(index)
            };
            let is_parent = self.tracks_of(number).any(|track| self.waits_for_child(track));
            all.extend(is_wanted.then_some(Unfinished { number, awaited, is_parent }));
        }
        all.sort_by_key(|process| process.is_parent);
        all
    }

    /// Notes the logical threads of a process at its end, or why they are unknown.
    pub fn set_logical(&mut self, process: u32, mut threads: Result<Vec<LogicalThread>, String>) {
        self.rename(process, threads.as_deref_mut().unwrap_or_default());
        self.logical.insert(process, threads);
    }
}

/// What must be live for a logical thread to go on.
#[derive(Debug, PartialEq, Eq)]
enum Condition {
    Nothing,
    /// Any logical thread that is no housekeeping.
    Any,
    All(Vec<usize>),
    Impossible,
}

struct Judge<'a> {
    timeline: &'a Timeline,
    native: &'a Liveness<'a>,
    process: u32,
    threads: &'a [LogicalThread],
    /// The track of each one that is a native thread.
    tracks: Vec<Option<u32>>,
    index_of: BTreeMap<&'a str, usize>,
}

impl<'a> Judge<'a> {
    fn new(timeline: &'a Timeline, native: &'a Liveness<'a>, process: u32, threads: &'a [LogicalThread]) -> Self {
        let by_name: BTreeMap<String, u32> =
            timeline.tracks_of(process).map(|it| (timeline.track_name(it), it)).collect();
        let tracks = threads.iter().map(|thread| by_name.get(thread.native.as_ref()?).copied()).collect();
        let index_of = threads.iter().enumerate().map(|(index, thread)| (thread.name.as_str(), index)).collect();
        Self { timeline, native, process, threads, tracks, index_of }
    }

    fn native_condition(&self, track: u32) -> Condition {
        let on = |others: &mut dyn Iterator<Item = u32>| {
            let index = |other| self.tracks.iter().position(|&it| it == Some(other));
            others.map(index).collect::<Option<_>>().map(Condition::All)
        };
        let known = match &self.timeline.track(track).fate {
            Fate::Blocked(Need::Unlocks(held)) => on(&mut held.iter().map(|&event| self.timeline.event(event).track)),
            Fate::Blocked(Need::End(other)) => on(&mut [*other].into_iter()),
            Fate::Blocked(Need::AnyThread { is_shared: false }) => Some(Condition::Any),
            _ => None,
        };
        known.unwrap_or(if self.native.is_deadlocked(track) { Condition::Impossible } else { Condition::Nothing })
    }

    fn condition(&self, index: usize) -> Condition {
        match &self.threads[index].wait {
            Wait::Native => self.tracks[index].map_or(Condition::Nothing, |track| self.native_condition(track)),
            Wait::Running | Wait::Outside(_) => Condition::Nothing,
            Wait::Others { .. } => Condition::Any,
            Wait::Lock(lock) => match lock.holder.as_ref().and_then(|holder| self.index_of.get(holder.thread.as_str()))
            {
                Some(&holder) if holder != index || !lock.may_be_signal => Condition::All(vec![holder]),
                _ => Condition::Any,
            },
        }
    }

    fn live(&self, conditions: &[Condition]) -> Vec<bool> {
        let mut is_live = vec![false; conditions.len()];
        let mut any = false;
        let mut has_changed = true;
        while std::mem::take(&mut has_changed) {
            for (index, condition) in conditions.iter().enumerate() {
                let holds = match condition {
                    Condition::Nothing => true,
                    Condition::Any => any,
                    Condition::All(others) => others.iter().all(|&other| is_live[other]),
                    Condition::Impossible => false,
                };
                if holds && !is_live[index] {
                    is_live[index] = true;
                    any |= self.threads[index].role != Role::Housekeeping;
                    has_changed = true;
                }
            }
        }
        is_live
    }

    fn holders(&self, lock: &Lock) -> Vec<Holder> {
        let holder = |holder: &relive_languages::Holder| Holder {
            thread: printable(holder.thread.clone()),
            has_ended: !self.index_of.contains_key(holder.thread.as_str()),
            stack: Stack::of_frames(&holder.stack),
        };
        lock.holder.iter().map(holder).collect()
    }

    /// `None` if the thread runs.
    fn blocked(&self, index: usize, deadlocked: bool) -> Option<Blocked> {
        let thread = &self.threads[index];
        let of = |class, name: &str, description: &str| Blocked {
            thread: printable(thread.name.clone()),
            process: Some(self.process),
            object: Object { class, name: printable(name.to_owned()) },
            description: printable(description.to_owned()),
            ..Blocked::default()
        };
        let blocked = match &thread.wait {
            Wait::Running => return None,
            Wait::Native => deadlock::blocked(self.timeline, self.tracks[index]?, deadlocked)?,
            Wait::Outside(description) => of(Class::Syscall.name(), "", description),
            Wait::Others { class, name, description } => of(class, name, description),
            Wait::Lock(lock) => Blocked {
                holders: self.holders(lock),
                ..of(lock.class, &lock.name, &format!("waits for {} {}", lock.class, lock.name))
            },
        };
        let stack = Some(Stack::of_frames(&thread.stack)).filter(|stack| !stack.0.is_empty()).unwrap_or(blocked.stack);
        Some(Blocked { deadlocked, stack, origin: Stack::of_frames(&thread.origin), ..blocked })
    }

    fn add_to(&self, report: &mut Report, has_ended: bool) {
        let conditions: Vec<Condition> = (0..self.threads.len()).map(|index| self.condition(index)).collect();
        let is_live = self.live(&conditions);
        let awaited = |index: usize| match &conditions[index] {
            Condition::All(others) => others.iter().copied().find(|&other| !is_live[other]),
            _ => None,
        };
        let cycles = deadlock::cycles((0..is_live.len()).filter(|&index| !is_live[index]), awaited);
        let mut order = cycles.concat();
        order.extend((0..is_live.len()).filter(|index| !cycles.iter().any(|cycle| cycle.contains(index))));
        order.retain(|&index| self.threads[index].role == Role::Program && !(has_ended && is_live[index]));
        for &index in &order {
            let thread = &self.threads[index];
            if let Some(blocked) = self.blocked(index, !is_live[index]) {
                report
                    .blocked
                    .push(Blocked { is_open: is_live[index] && conditions[index] == Condition::Any, ..blocked });
            } else {
                let stack = Stack::of_frames(&thread.stack);
                report.running.push(Running {
                    thread: printable(thread.name.clone()),
                    process: Some(self.process),
                    stack,
                });
            }
        }
        let step =
            |&index: &usize| self.blocked(index, true).map(|it| CycleStep { thread: it.thread, object: it.object });
        report.cycles.extend(cycles.iter().map(|cycle| cycle.iter().filter_map(step).collect()));
    }
}

/// A deadlocked logical thread, for the page of `relive view`.
pub(crate) struct Stuck {
    /// The last event of its native thread, or else of its process's first one.
    pub(crate) event: u32,
    pub(crate) text: String,
    /// The track of the holder of its lock.
    pub(crate) awaited: Option<u32>,
}

impl Report {
    /// The deadlocked threads of the processes whose logical threads are known.
    pub(crate) fn stuck_logical(timeline: &Timeline) -> Vec<Stuck> {
        let mut report = Self::default();
        report.add_logical(timeline, &Liveness::of(timeline));
        let stuck = |blocked: &Blocked| {
            let track_of =
                |name: &str| timeline.tracks_of(blocked.process?).find(|&it| timeline.track_name(it) == name);
            let track = track_of(&blocked.thread).or(timeline.tracks_of(blocked.process?).next())?;
            let place =
                blocked.stack.0.first().map(|frame| format!(" at {}", relive_findings::frames::describe(frame)));
            Some(Stuck {
                event: *timeline.track(track).events.last()?,
                text: format!("{} {}{}", blocked.thread, blocked.description, place.unwrap_or_default()),
                awaited: blocked.holders.first().and_then(|holder| track_of(&holder.thread)),
            })
        };
        report.blocked.iter().filter(|blocked| blocked.deadlocked).filter_map(stuck).collect()
    }

    /// Adds the processes of `timeline` whose logical threads are known.
    pub(super) fn add_logical(&mut self, timeline: &Timeline, native: &Liveness<'_>) {
        for (&process, threads) in &timeline.logical {
            let Ok(threads) = threads else { continue };
            let has_ended = timeline.groups.iter().any(|group| group.process == Some(process) && group.has_ended);
            let mut threads = threads.clone();
            // A runtime that ends its process wakes no thread any more.
            threads.retain(|thread| !has_ended || thread.role != Role::Driver);
            Judge::new(timeline, native, process, &threads).add_to(self, has_ended);
        }
    }
}
