//! Chooses the processes whose logical threads a report needs, and takes those threads in.

use crate::model::{Class, Fate, Need, Object, Timeline};
use relive_languages::{Language, LogicalThread, Wait};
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
    /// It has exited or crashed, perhaps because it gave up waiting.
    pub has_ended: bool,
}

/// The object of a wait.
#[derive(Clone, Copy, Debug)]
pub struct Awaited {
    /// Its address.
    pub address: u64,
    /// The wait has a time limit.
    pub is_timed: bool,
}

impl Timeline {
    pub(super) fn tracks_of(&self, group: u32) -> impl Iterator<Item = u32> {
        (0..self.tracks.len() as u32).filter(move |&track| self.track(track).group == group)
    }

    /// The name of a thread's track, without the one that the program has given to the thread.
    fn plain_name(&self, track: u32) -> String {
        self.track(track).name.split(" (").next().unwrap_or_default().to_owned()
    }

    /// Gives native threads the names that the rest of a report uses.
    fn rename(&self, group: u32, threads: &mut [LogicalThread]) {
        let names: BTreeMap<String, String> =
            self.tracks_of(group).map(|it| (self.plain_name(it), self.track_name(it))).collect();
        for LogicalThread { name, native, wait, .. } in threads {
            let holders = if let Wait::Lock(lock) = wait { &mut lock.holders[..] } else { &mut [] };
            for name in holders.iter_mut().map(|holder| &mut holder.thread).chain(native).chain([name]) {
                *name = names.get(name).unwrap_or(name).clone();
            }
        }
    }

    /// The object on which `track` is blocked.
    pub(super) fn awaited_object(&self, track: u32) -> Option<Object> {
        let Fate::Blocked(_) = self.track(track).fate else { return None };
        self.objects.get(self.event(self.track(track).events.last()?).object as usize)
    }

    fn awaited(&self, track: u32) -> Option<(String, Awaited)> {
        let object = self.awaited_object(track)?;
        let awaited =
            Awaited { address: object.address, is_timed: self.track(track).fate == Fate::Blocked(Need::Time) };
        matches!(object.class, Class::Futex | Class::Semaphore | Class::Condition)
            .then(|| (self.plain_name(track), awaited))
    }

    /// The processes for which [`Timeline::set_logical`] is worth a replay, the most likely ones first.
    pub fn unfinished(&self) -> Vec<Unfinished> {
        let mut all = Vec::new();
        for (index, group) in (0..).zip(&self.groups) {
            let (Some(number), None, false) = (group.process, group.rank, self.is_cut_short) else { continue };
            let may_have_hung = !group.has_ended || group.has_failed && !self.has_succeeded;
            // A test that passes may leave goroutines behind. The processes before it have only built it.
            let is_last = self.has_succeeded && index as usize + 1 == self.groups.len();
            if !may_have_hung && !is_last {
                continue;
            }
            let awaited: BTreeMap<_, _> = self.tracks_of(index).filter_map(|track| self.awaited(track)).collect();
            let is_wanted = match self.names.language(index) {
                Some(Language::Go) => true,
                _ if !may_have_hung => false,
                // node's own threads always wait.
                Some(Language::JavaScript) => self.names.has_tokio(index),
                Some(Language::Python | Language::Java) => !group.has_ended || !awaited.is_empty(),
                language => language.is_some() && !awaited.is_empty() || self.names.has_tokio(index),
            };
            let is_parent = self.tracks_of(index).any(|track| self.track(track).fate == Fate::Blocked(Need::Child));
            all.extend(is_wanted.then_some(Unfinished { number, awaited, is_parent, has_ended: group.has_ended }));
        }
        all.sort_by_key(|process| (process.is_parent, process.has_ended, std::cmp::Reverse(process.number)));
        all
    }

    /// Notes the logical threads of a process at its end, or why they are unknown.
    pub fn set_logical(&mut self, process: u32, mut threads: Result<Vec<LogicalThread>, String>) {
        if let Some(group) = self.groups.iter().position(|group| group.process == Some(process)) {
            self.rename(group as u32, threads.as_deref_mut().unwrap_or_default());
        }
        self.logical.insert(process, threads);
    }
}
