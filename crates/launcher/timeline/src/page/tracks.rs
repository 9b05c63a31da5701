//! Encodes tracks for the page, as flat arrays of integers. `page/data.js` decodes them.

use super::{DETAILED_MAX, TRACKS_MAX, Used};
use crate::critical_path::OnPath;
use crate::model::{NONE, Timeline};
use crate::schedule::Schedule;
use crate::slices::{State, end_of_picture, parts};
use serde_json::{Value, json};

/// The most bins of all tracks together, and of one.
const BINS_MAX: u64 = 200_000;
const BINS_OF_TRACK_MAX: u64 = 20_000;
/// The position of the critical path among the sums of a bin, after the three states.
const CRITICAL: usize = 3;

#[derive(Clone, Copy)]
struct Bin {
    nanoseconds: [u64; 4],
    /// The longest wait or call, and its object.
    longest: (u64, u32),
}

pub(super) struct Tracks<'a> {
    timeline: &'a Timeline,
    schedule: &'a Schedule,
    on_path: &'a [OnPath],
    /// The times between which the page has single events; `None` if it has all.
    pub(super) window: Option<[u64; 2]>,
    pub(super) bin_width: u64,
    pub(super) objects: Used,
    pub(super) places: Used,
}

/// The first of `low..=high` for which `is_reached`, which must hold for all later ones, or else `high`.
fn first_time(mut low: u64, mut high: u64, is_reached: impl Fn(u64) -> bool) -> u64 {
    while low < high {
        let middle = low.midpoint(high);
        (low, high) = if is_reached(middle) { (low, middle) } else { (middle + 1, high) };
    }
    high
}

impl<'a> Tracks<'a> {
    pub(super) fn new(
        timeline: &'a Timeline,
        schedule: &'a Schedule,
        on_path: &'a [OnPath],
        from: Option<u64>,
    ) -> Self {
        let (end, total) = (end_of_picture(schedule), timeline.events.len());
        let before = |time: u64| -> usize {
            timeline.tracks.iter().map(|track| track.events.partition_point(|it| schedule.end(it) < time)).sum()
        };
        let window = (total > DETAILED_MAX).then(|| {
            let latest = first_time(0, end, |time| total - before(time) <= DETAILED_MAX);
            let start = from.map_or(latest, |from| from.min(latest));
            let count = before(start) + DETAILED_MAX;
            [start, first_time(start, end, |time| before(time + 1) > count)]
        });
        let bins = (BINS_MAX / timeline.tracks.len().clamp(1, TRACKS_MAX) as u64).min(BINS_OF_TRACK_MAX);
        let (objects, places) = Default::default();
        Self { timeline, schedule, on_path, window, bin_width: end / bins + 1, objects, places }
    }

    pub(super) fn encode(&mut self, index: u32) -> Value {
        let (track, schedule) = (self.timeline.track(index), self.schedule);
        let [from, to] = self.window.unwrap_or([0, u64::MAX]);
        let first =
            track.events.partition_point(|event| schedule.end(event) < from).min(track.events.len().saturating_sub(1));
        // The event after the window has the slices at its end.
        let last = (track.events.partition_point(|event| schedule.end(event) < to) + 1).min(track.events.len());
        let start = first.checked_sub(1).map_or(0, |previous| schedule.end(track.events.at(previous)));
        let bins = if self.window.is_some() { self.bins(track.events.iter()) } else { Vec::new() };
        let events = self.events(track.events.range(first..last), start);
        json!({ "name": track.name, "group": track.group, "start": start, "events": events, "bins": bins })
    }

    /// For each event: the time running, idle, waiting and in a call; its kind, object and place; what of it is on the
    /// critical path; the track of its cause, and how long before this event's end that ended.
    fn events(&mut self, events: impl Iterator<Item = u32>, mut time: u64) -> Vec<i64> {
        let (timeline, schedule) = (self.timeline, self.schedule);
        let mut numbers = Vec::new();
        for index in events {
            let (event, mut durations) = (timeline.event(index), [0; 4]);
            for (state, end) in parts(timeline, schedule, index) {
                let position = state.map_or(1, |state| [0, 2, 3][state as usize]);
                durations[position] += (end - std::mem::replace(&mut time, end)) as i64;
            }
            let cause = schedule.cause(timeline, index);
            numbers.extend(durations);
            numbers.extend([
                event.kind as i64,
                self.objects.number(event.object),
                self.places.number(timeline.names.place_index(event.site)),
                self.on_path[index as usize] as i64,
                cause.map_or(-1, |cause| timeline.event(cause).track.into()),
                cause.map_or(0, |cause| (time - schedule.end(cause)) as i64),
            ]);
        }
        numbers
    }

    /// For each bin: the percentage of it spent running, waiting, in calls and on the critical path, and the object of
    /// its longest wait or call.
    fn bins(&mut self, events: impl Iterator<Item = u32>) -> Vec<i64> {
        let (timeline, schedule, width) = (self.timeline, self.schedule, self.bin_width);
        let mut bins =
            vec![Bin { nanoseconds: [0; 4], longest: (0, NONE) }; (end_of_picture(schedule) / width + 1) as usize];
        let mut add = |mut start: u64, end: u64, sum: usize, object: u32| {
            while start < end {
                let (bin, length) = (&mut bins[(start / width) as usize], (width - start % width).min(end - start));
                bin.nanoseconds[sum] += length;
                if object != NONE {
                    bin.longest = bin.longest.max((length, object));
                }
                start += length;
            }
        };
        let mut time = 0;
        for index in events {
            match (self.on_path[index as usize], schedule.cause(timeline, index)) {
                (OnPath::Whole, _) => add(time, schedule.end(index), CRITICAL, NONE),
                (OnPath::FromCause, Some(cause)) => add(schedule.end(cause), schedule.end(index), CRITICAL, NONE),
                _ => {}
            }
            for (state, end) in parts(timeline, schedule, index) {
                let start = std::mem::replace(&mut time, end);
                let object = if state == Some(State::Running) { NONE } else { timeline.event(index).object };
                if let Some(state) = state {
                    add(start, end, state as usize, object);
                }
            }
        }
        let encode = |bin: Bin| {
            let percentages =
                bin.nanoseconds.map(|time| (time.saturating_mul(100).saturating_add(width / 2) / width) as i64);
            percentages.into_iter().chain([self.objects.number(bin.longest.1)])
        };
        bins.into_iter().flat_map(encode).collect()
    }
}
