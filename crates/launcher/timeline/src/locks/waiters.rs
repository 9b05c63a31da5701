//! Lists the threads, goroutines and tasks at the end of a run, and gives each its verdict.

use super::verdict::Verdict;
use super::wiring;
use crate::model::{Fate, Group, Need, Timeline};
use relive_languages::{Language, LogicalThread, Role, Wait};
use std::collections::{BTreeMap, BTreeSet};

/// A track, a logical thread, or both.
#[derive(Clone, Copy)]
pub(super) struct Waiter<'a> {
    pub(super) group: u32,
    pub(super) track: Option<u32>,
    pub(super) logical: Option<&'a LogicalThread>,
}

impl Waiter<'_> {
    pub(super) fn role(&self) -> Role {
        self.logical.map_or(Role::Program, |thread| thread.role)
    }
}

/// All waiters that have not finished.
pub(super) struct Waiters<'a> {
    pub(super) timeline: &'a Timeline,
    pub(super) all: Vec<Waiter<'a>>,
    pub(super) by_track: BTreeMap<u32, usize>,
    /// The logical threads, by group and name.
    pub(super) by_name: BTreeMap<(u32, &'a str), usize>,
    /// The groups whose native threads only carry the logical ones, and so are left out.
    pub(super) replaced: BTreeMap<u32, Language>,
    pub(super) verdicts: Vec<Verdict>,
}

impl<'a> Waiters<'a> {
    pub(super) fn of(timeline: &'a Timeline) -> Self {
        let mut waiters = Self {
            timeline,
            all: Vec::new(),
            by_track: BTreeMap::new(),
            by_name: BTreeMap::new(),
            replaced: BTreeMap::new(),
            verdicts: Vec::new(),
        };
        for (index, group) in (0..).zip(&timeline.groups) {
            let Some(Ok(threads)) = group.process.and_then(|process| timeline.logical.get(&process)) else { continue };
            let mut tracks: BTreeMap<String, u32> = BTreeMap::new();
            if let Some(language @ (Language::Go | Language::Java)) = timeline.names.language(index) {
                waiters.replaced.insert(index, language);
            } else {
                tracks.extend(timeline.tracks_of(index).map(|it| (timeline.track_name(it), it)));
            }
            for thread in threads {
                let track = thread.native.as_ref().and_then(|name| tracks.get(name)).copied();
                waiters.add(Waiter { group: index, track, logical: Some(thread) });
            }
        }
        for (index, track) in (0..).zip(&timeline.tracks) {
            if !waiters.replaced.contains_key(&track.group) && !waiters.by_track.contains_key(&index) {
                waiters.add(Waiter { group: track.group, track: Some(index), logical: None });
            }
        }
        waiters.verdicts = wiring::judge(&waiters, true);
        // The recorder knows which objects really are in shared memory.
        if timeline.has_deadlocked && waiters.verdict() != Verdict::Deadlock {
            waiters.verdicts = wiring::judge(&waiters, false);
        }
        waiters
    }

    fn add(&mut self, waiter: Waiter<'a>) {
        if waiter.track.is_some_and(|track| self.timeline.track(track).fate == Fate::Finished) {
            return;
        }
        self.by_track.extend(waiter.track.map(|track| (track, self.all.len())));
        self.by_name.extend(waiter.logical.map(|thread| ((waiter.group, thread.name.as_str()), self.all.len())));
        self.all.push(waiter);
    }

    pub(super) fn group(&self, index: usize) -> &'a Group {
        &self.timeline.groups[self.all[index].group as usize]
    }

    /// What the events of a waiter's track say that it needs.
    pub(super) fn need(&self, index: usize) -> Option<&'a Need> {
        if let Fate::Blocked(need) = &self.timeline.track(self.all[index].track?).fate { Some(need) } else { None }
    }

    /// What the reader of its language says. A reader knows only its own process, so not about shared objects.
    pub(super) fn wait(&self, index: usize) -> &'a Wait {
        match self.all[index].logical {
            Some(thread) if self.need(index) != Some(&Need::AnyThread { is_shared: true }) => &thread.wait,
            _ => &Wait::Native,
        }
    }

    /// Whether it only waits, without an event, until another thread has work for it.
    pub(super) fn is_idle(&self, index: usize) -> bool {
        self.need(index).is_none() && self.all[index].track.is_some_and(|track| self.timeline.track(track).is_idle)
    }

    /// Whether it is ending its process.
    pub(super) fn exits(&self, index: usize) -> bool {
        let is_last = self.all[index].track.is_some_and(|track| self.timeline.track(track).ends_process);
        is_last || *self.wait(index) == Wait::Exits
    }

    /// What a waiter contributes to the verdict of the run.
    pub(super) fn verdict_of(&self, index: usize) -> Verdict {
        let group = self.group(index);
        let may_have_given_up = group.has_failed && group.rank.is_none() && !self.timeline.has_succeeded;
        match (self.all[index].role(), self.verdicts[index]) {
            (Role::Housekeeping, _) => Verdict::NoDeadlock,
            _ if self.is_idle(index) => Verdict::NoDeadlock,
            // The process has not needed it any more.
            (_, Verdict::Undecided) if group.has_ended && !may_have_given_up => Verdict::NoDeadlock,
            // The report could not show this deadlock.
            (Role::Driver | Role::Unread, Verdict::Deadlock) => Verdict::Undecided,
            (_, verdict) => verdict,
        }
    }

    /// The verdict of the run.
    pub(super) fn verdict(&self) -> Verdict {
        let timeline = self.timeline;
        let lacks_waiters = timeline.is_cut_short
            || timeline.gaps.lacks_processes && !timeline.has_succeeded
            || timeline.logical.values().any(Result::is_err);
        let best = if lacks_waiters { Verdict::Undecided } else { Verdict::NoDeadlock };
        (0..self.all.len()).map(|index| self.verdict_of(index)).fold(best, Verdict::min)
    }

    /// A waiter with the same verdict that the waiter `index` waits for.
    pub(super) fn awaited(&self, index: usize) -> Option<usize> {
        let is_alike = |other: &usize| self.verdicts[*other] == self.verdicts[index];
        let of_track = |track: u32| self.by_track.get(&track).copied().filter(is_alike);
        match (self.wait(index), self.need(index)) {
            (Wait::Lock(lock), _) => {
                let named = |name| self.by_name.get(&(self.all[index].group, name)).copied();
                lock.holders.iter().filter_map(|holder| named(holder.thread.as_str())).find(is_alike)
            }
            (Wait::Native, Some(Need::Unlocks(held))) => {
                held.iter().find_map(|&it| of_track(self.timeline.event(it).track))
            }
            (Wait::Native, Some(Need::AnyTask(tracks, _))) => tracks.iter().find_map(|&track| of_track(track)),
            (Wait::Native, Some(Need::End(track))) => of_track(*track),
            (Wait::Native, Some(Need::Ranks(ranks))) => {
                let ranks = ranks.listed();
                let is_awaited = |other: &usize| self.group(*other).rank.is_some_and(|rank| ranks.contains(&rank));
                let others =
                    (0..self.all.len()).filter(|it| is_alike(it) && is_awaited(it) && self.need(*it).is_some());
                others.min_by_key(|&other| {
                    (
                        self.group(other).rank == self.group(index).rank,
                        !matches!(self.need(other), Some(Need::Ranks(_))),
                    )
                })
            }
            _ => None,
        }
    }

    /// The cycles among the waiters with this verdict.
    pub(super) fn cycles(&self, verdict: Verdict) -> Vec<Vec<usize>> {
        let mut seen = BTreeSet::new();
        let mut cycles = Vec::new();
        for start in (0..self.all.len()).filter(|&index| self.verdict_of(index) == verdict) {
            let mut path = Vec::new();
            let mut next = Some(start);
            while let Some(member) = next.filter(|&member| seen.insert(member)) {
                path.push(member);
                next = self.awaited(member);
            }
            cycles.extend(path.iter().position(|&member| Some(member) == next).map(|first| path.split_off(first)));
        }
        cycles
    }
}
