//! The timeline while it is built: adds groups, tracks, objects and events.

use crate::model::{Class, Event, Fate, Group, Kind, NONE, Need, Object, Span, Timeline, Track};
use crate::names::Names;
use crate::paged::Paged;
use crate::text::printable;
use rustc_hash::FxHashMap;
use std::cell::RefCell;

pub(super) struct Graph {
    pub(super) timeline: Timeline,
    /// The frequency of the stamps in the log that is being read.
    pub(super) ticks_per_ms: u64,
    /// By track: the ticks that it has run since its last event.
    work: Vec<u64>,
    named: FxHashMap<(Class, String), u32>,
    numbered: FxHashMap<(Class, u64), u32>,
}

impl Graph {
    pub(super) fn new(title: String, partial: Vec<String>, is_cut_short: bool) -> Self {
        let timeline = Timeline {
            title: printable(title),
            groups: Vec::new(),
            tracks: Vec::new(),
            events: Paged::large(),
            objects: Paged::large(),
            object_names: RefCell::default(),
            names: Names::default(),
            marks: Vec::new(),
            partial: partial.into_iter().map(printable).collect(),
            is_cut_short,
            notes: Vec::new(),
            lacks_locks: false,
            has_deadlocked: false,
            has_succeeded: false,
            mismatch: None,
            transfers: Vec::new(),
            gaps: crate::source::Gaps::default(),
            logical: std::collections::BTreeMap::new(),
        };
        let (named, numbered) = (FxHashMap::default(), FxHashMap::default());
        Self { timeline, ticks_per_ms: 1, work: Vec::new(), named, numbered }
    }

    pub(super) fn add_group(&mut self, group: Group) -> u32 {
        self.timeline.groups.push(Group { name: printable(group.name), ..group });
        self.timeline.groups.len() as u32 - 1
    }

    pub(super) fn add_track(&mut self, group: u32, name: String) -> u32 {
        let name = printable(name);
        self.timeline.tracks.push(Track {
            name,
            group,
            events: Paged::default(),
            ends_process: false,
            fate: Fate::Runnable,
            is_idle: false,
            calls_mpi: false,
        });
        self.work.push(0);
        self.timeline.tracks.len() as u32 - 1
    }

    pub(super) fn add_object(&mut self, class: Class, address: u64, first_use: (u32, u32)) -> u32 {
        self.timeline.objects.push(Object { class, address, first_use, is_passed_on: false });
        self.timeline.objects.len() as u32 - 1
    }

    /// The one object of this class with this name.
    pub(super) fn named(&mut self, class: Class, name: &str) -> u32 {
        let key = (class, printable(name.to_owned()));
        self.named.get(&key).copied().unwrap_or_else(|| {
            let object = self.add_object(class, 0, (NONE, NONE));
            self.timeline.object_names.get_mut().insert(object, key.1.clone());
            *self.named.entry(key).or_insert(object)
        })
    }

    /// The one object of this class with this number, from which it gets its name.
    pub(super) fn numbered(&mut self, class: Class, number: u64) -> u32 {
        self.numbered.get(&(class, number)).copied().unwrap_or_else(|| {
            let object = self.add_object(class, number, (NONE, NONE));
            *self.numbered.entry((class, number)).or_insert(object)
        })
    }

    pub(super) fn span(&self, ticks: u64) -> Span {
        Span::of_ticks(ticks, self.ticks_per_ms)
    }

    /// Adds to the work of the track's next event.
    pub(super) fn add_work(&mut self, track: u32, ticks: u64) {
        self.work[track as usize] = self.work[track as usize].saturating_add(ticks);
    }

    /// Appends an event to a track, and returns its index.
    pub(super) fn push(&mut self, track: u32, event: Event) -> u32 {
        let (index, ticks) = (self.next_event(), std::mem::take(&mut self.work[track as usize]));
        self.timeline.events.push(Event { track, work: self.span(ticks), ..event });
        let track = &mut self.timeline.tracks[track as usize];
        track.events.push(index);
        track.ends_process |= matches!(event.kind, Kind::Exit | Kind::Crash);
        index
    }

    /// The index that the next event will get.
    pub(super) fn next_event(&self) -> u32 {
        self.timeline.events.len() as u32
    }

    /// The last event of a track so far, or [`NONE`].
    pub(super) fn last_event(&self, track: u32) -> u32 {
        self.timeline.track(track).events.last().unwrap_or(NONE)
    }

    pub(super) fn event_mut(&mut self, index: u32) -> &mut Event {
        self.timeline.events.at_mut(index as usize)
    }

    /// Ends a track with an operation on `object` that waits for `need`.
    pub(super) fn block(&mut self, track: u32, (object, site): (u32, u32), need: Need) {
        // A thread that blocks in a callback is also in the MPI call that has made it.
        if !self.timeline.is_cut_short && !matches!(self.timeline.track(track).fate, Fate::Blocked(_)) {
            self.push(track, Event::new(Kind::Blocked, object, site));
            self.timeline.tracks[track as usize].fate = Fate::Blocked(need);
        }
    }

    /// Ends a track that repeats the test `function`, unless it waits for something else.
    pub(super) fn poll(&mut self, track: u32, function: u32) {
        let Track { fate, group, .. } = self.timeline.track(track);
        let has_ended = self.timeline.groups[*group as usize].has_ended;
        if matches!(fate, Fate::Runnable | Fate::Blocked(Need::Time)) && !has_ended {
            self.timeline.tracks[track as usize].fate = Fate::Runnable;
            self.block(track, (function, NONE), Need::Unknown);
        }
    }

    pub(super) fn finish(mut self) -> Timeline {
        let advice = self.timeline.names.resolve();
        self.timeline.notes.extend(advice);
        self.timeline.notes.extend(self.timeline.lacks_locks.then(|| crate::model::LACKS_LOCKS.to_owned()));
        self.timeline
    }
}
