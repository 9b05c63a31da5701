//! Gives each event the earliest time that the history graph allows.
//!
//! With other [`Scales`] the same graph predicts the same execution under other costs, as the end of section IV of the
//! Instant Replay paper proposes.

use crate::holds::Holds;
use crate::model::{Event, Kind, NONE, Timeline};
use crate::paged::{NEAR_ITEMS, Paged, stored};
use rustc_hash::FxHashMap;

/// A hand-over takes at least this many nanoseconds, so that an arrow's ends are in order even for a tool that sorts
/// them by time.
const HAND_OVER_NS: u64 = 1;
/// Times stop at about 100 days, so that their sums cannot overflow and JavaScript represents them exactly.
const TIME_MAX_NS: u64 = 1 << 53;

/// Factors for the measured durations.
#[derive(Clone, Debug)]
pub struct Scales {
    /// By object: for the time during which a track holds it, or for a system call or MPI function, spends in it.
    pub(crate) objects: FxHashMap<u32, f64>,
    /// For the latency of messages and requests.
    pub(crate) latency: f64,
}

impl Default for Scales {
    fn default() -> Self {
        Self { objects: FxHashMap::default(), latency: 1.0 }
    }
}

/// The times of a timeline's events, in nanoseconds since the start of the run.
#[derive(Debug)]
pub struct Schedule {
    /// By event.
    times: Paged<Times>,
    /// The event that ends last, and the time of that.
    pub(crate) last: u32,
    pub(crate) length: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Times {
    /// When the event's work is done and it starts to wait, and when it is complete.
    start: u64,
    end: u64,
    /// The event that it waits for. If it accumulates, the latest event of its chain.
    cause: u32,
}

stored!(Times { start: u64, end: u64, cause: u32 });

const UNSCHEDULED: Times = Times { start: 0, end: u64::MAX, cause: NONE };

/// The progress of one track.
#[derive(Clone, Default)]
struct Cursor {
    position: usize,
    time: u64,
    holds: Holds,
}

impl Schedule {
    /// Schedules `timeline` with its durations scaled.
    pub fn new(timeline: &Timeline, scales: &Scales) -> Self {
        let mut schedule = Self { times: Paged::large(), last: NONE, length: 0 };
        // The events of each rank follow those of the one before, and all ranks advance together.
        let ranks = timeline.groups.iter().filter(|group| group.rank.is_some()).count();
        timeline.events.widen(ranks);
        schedule.times.widen(ranks);
        let mut cursors = vec![Cursor::default(); timeline.tracks.len()];
        // The tracks that can go on, and for an event the tracks that wait for it.
        let mut runnable: Vec<u32> = (0..cursors.len() as u32).rev().collect();
        let mut waiting: FxHashMap<u32, Vec<u32>> = FxHashMap::default();
        // No track passes this event before all have come as far as they can, so that they use the same pages.
        let mut horizon = NEAR_ITEMS;
        let mut at_horizon = Vec::new();
        let mut forced = None;
        while let Some(track) = runnable.pop() {
            let cursor = &mut cursors[track as usize];
            while let Some(index) = timeline.track(track).events.get(cursor.position) {
                if index as usize >= horizon {
                    at_horizon.push(track);
                    break;
                }
                let mut link = timeline.event(index).link;
                if link != NONE && schedule.times.get(link as usize).is_none_or(|it| it == UNSCHEDULED) {
                    if forced != Some(index) {
                        waiting.entry(link).or_default().push(track);
                        break;
                    }
                    link = NONE;
                }
                schedule.place(timeline, scales, cursor, index, link);
                if let Some(woken) = waiting.remove(&index) {
                    runnable.extend(woken);
                }
            }
            if runnable.is_empty() && !at_horizon.is_empty() {
                horizon += NEAR_ITEMS;
                runnable.append(&mut at_horizon);
            }
            // The links of messages and pipes are inferred, and can form a cycle. Its earliest event loses its link.
            if runnable.is_empty() {
                let next = |track: u32| timeline.track(track).events.at(cursors[track as usize].position);
                forced = waiting.values().flatten().map(|&track| next(track)).min();
                if let Some(Event { link, track, .. }) = forced.map(|index| timeline.event(index)) {
                    waiting.entry(link).or_default().retain(|&other| other != track);
                    runnable.push(track);
                }
            }
        }
        schedule
    }

    /// Schedules the event `index`, whose `link` is scheduled.
    fn place(&mut self, timeline: &Timeline, scales: &Scales, cursor: &mut Cursor, index: u32, link: u32) {
        let (event, at) = (timeline.event(index), index as usize);
        let (mut work_factor, mut cost_factor) = (1.0, if event.kind.has_latency() { scales.latency } else { 1.0 });
        if !scales.objects.is_empty() {
            work_factor = cursor.holds.objects().filter_map(|object| scales.objects.get(&object)).product();
            // The time of a message is not the holder's, and that of a request not the entry point's.
            cost_factor *= match event.kind {
                Kind::Admit => 1.0,
                kind => {
                    scales.objects.get(&event.object).unwrap_or(&1.0)
                        * if kind.has_latency() { 1.0 } else { work_factor }
                }
            };
            cursor.holds.apply(timeline, index);
        }
        let (start, cost) =
            (cursor.time.saturating_add(event.work.scaled(work_factor)), event.cost.scaled(cost_factor));
        let cause = match timeline.events.get(link as usize) {
            Some(linked) if linked.kind.accumulates() => self.times.at(link as usize).cause,
            _ => link,
        };
        let possible = match timeline.events.get(cause as usize) {
            Some(cause_event) if cause_event.track != event.track => self.end(cause).saturating_add(HAND_OVER_NS),
            _ => 0,
        };
        let end = match event.kind {
            kind if kind.accumulates() => start,
            Kind::Admit => start.max(possible.saturating_add(cost)),
            _ => start.max(possible).saturating_add(cost),
        };
        let end = end.min(TIME_MAX_NS);
        let cause = if event.kind.accumulates() && possible <= end { index } else { cause };
        while self.times.len() <= at {
            self.times.push(UNSCHEDULED);
        }
        *self.times.at_mut(at) = Times { start: start.min(end), end, cause };
        cursor.time = end;
        cursor.position += 1;
        if end >= self.length {
            (self.last, self.length) = (index, end);
        }
    }

    /// Prepares for a report that jumps between the events of `timeline`, and so would read each page many times.
    pub(crate) fn keep_in_memory(&self, timeline: &Timeline) {
        self.times.keep_in_memory();
        timeline.events.keep_in_memory();
        timeline.objects.keep_in_memory();
        for track in &timeline.tracks {
            track.events.keep_in_memory();
        }
    }

    /// The length of the run in nanoseconds.
    pub fn length(&self) -> u64 {
        self.length
    }

    /// When the work before the event is done.
    pub(crate) fn start(&self, event: u32) -> u64 {
        self.times.at(event as usize).start
    }

    pub(crate) fn end(&self, event: u32) -> u64 {
        self.times.at(event as usize).end
    }

    /// The event of another track that `event` depends on.
    pub(crate) fn cause(&self, timeline: &Timeline, event: u32) -> Option<u32> {
        let (own, cause) = (timeline.event(event), self.times.at(event as usize).cause);
        let other = timeline.events.get(cause as usize)?;
        (!own.kind.accumulates() && other.track != own.track).then_some(cause)
    }

    /// The cause that has delayed `event`, if any.
    pub(crate) fn delayed_by(&self, timeline: &Timeline, event: u32) -> Option<u32> {
        let cause = self.cause(timeline, event)?;
        let is_late = match timeline.event(event).kind {
            Kind::Admit => self.end(event) > self.start(event),
            _ => self.end(cause) >= self.start(event),
        };
        is_late.then_some(cause)
    }

    /// When the event's wait is over.
    pub(crate) fn ready(&self, timeline: &Timeline, event: u32) -> u64 {
        let possible = self.cause(timeline, event).map_or(0, |cause| self.end(cause).saturating_add(HAND_OVER_NS));
        self.start(event).max(possible).min(self.end(event))
    }
}
