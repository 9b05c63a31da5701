//! Measures for how long threads wait for each lock.
//!
//! The timeline keeps the recorded order, so a thread can wait for a lock that is free but next goes to another thread.
//! That is no contention. A wait counts only while some thread holds the lock.

use super::{Contention, Object, Stack};
use crate::holds::Holds;
use crate::model::{Event, Kind, NONE, Timeline};
use crate::paged::{Paged, stored};
use crate::schedule::Schedule;
use rustc_hash::FxHashMap;
use std::cmp::Reverse;
use std::collections::BinaryHeap;

const SHOWN_MAX: usize = 10;

/// A critical section, or a wait that another thread has caused. They sort by their lock, and then by time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Interval {
    object: u32,
    start: u64,
    end: u64,
    waiter: Waiter,
}

/// The lock event at the end of a wait.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Waiter {
    track: u32,
    event: u32,
    place: u32,
}

/// What a critical section has in place of a waiter.
const NO_WAITER: Waiter = Waiter { track: NONE, event: NONE, place: NONE };

stored!(Interval { object: u32, start: u64, end: u64, waiter: Waiter });
stored!(Waiter { track: u32, event: u32, place: u32 });

fn intervals(timeline: &Timeline, schedule: &Schedule) -> impl Iterator<Item = Interval> {
    let mut holds = vec![Holds::default(); timeline.tracks.len()];
    (0..).zip(timeline.events.iter()).filter_map(move |(event, Event { track, object, site, kind, .. })| {
        if let Some(taken) = holds[track as usize].apply(timeline, event) {
            return Some(Interval { object, start: schedule.end(taken), end: schedule.end(event), waiter: NO_WAITER });
        }
        let is_delayed = matches!(kind, Kind::Lock | Kind::ReadLock) && schedule.delayed_by(timeline, event).is_some();
        is_delayed.then(|| {
            let waiter = Waiter { track, event, place: timeline.names.place_index(site) };
            Interval { object, start: schedule.start(event), end: schedule.end(event), waiter }
        })
    })
}

pub(super) fn most_contended(timeline: &Timeline, schedule: &Schedule) -> Vec<Contention> {
    let sorted = Paged::sorted(intervals(timeline, schedule));
    let mut intervals = sorted.iter().peekable();
    let mut worst: Vec<Sweep> = Vec::new();
    while let Some(&Interval { object, .. }) = intervals.peek() {
        let mut sweep = Sweep { object, ..Sweep::default() };
        while let Some(interval) = intervals.next_if(|it| it.object == object) {
            sweep.add(interval);
        }
        sweep.end_waits(u64::MAX);
        if sweep.contended > 0 {
            worst.insert(worst.partition_point(|it| it.wait_ns >= sweep.wait_ns), sweep);
            worst.truncate(SHOWN_MAX);
        }
    }
    worst.iter().filter_map(|sweep| sweep.describe(timeline)).collect()
}

/// Goes through the intervals of one lock by their starts.
#[derive(Default)]
struct Sweep {
    object: u32,
    acquisitions: u64,
    contended: u64,
    wait_ns: u64,
    /// The length of the critical sections so far, and their latest end.
    hold_ns: u64,
    free_at: u64,
    /// The end of each wait that has begun, and for how long the lock had been held at its start.
    waits: BinaryHeap<Reverse<(u64, u64, Waiter)>>,
    /// By place: for how long threads have waited there, and the first of them.
    places: FxHashMap<u32, (u64, Waiter)>,
}

impl Sweep {
    /// For how long the lock has been held by `time`, which no section so far starts after.
    fn held_by(&self, time: u64) -> u64 {
        self.hold_ns - self.free_at.saturating_sub(time)
    }

    fn add(&mut self, Interval { start, end, waiter, .. }: Interval) {
        self.end_waits(start);
        if waiter == NO_WAITER {
            self.acquisitions += 1;
            // The sections of readers overlap.
            self.hold_ns += end.saturating_sub(start.max(self.free_at));
            self.free_at = self.free_at.max(end);
        } else {
            self.waits.push(Reverse((end, self.held_by(start), waiter)));
        }
    }

    fn end_waits(&mut self, time: u64) {
        while let Some(&Reverse((end, held_before, waiter))) = self.waits.peek()
            && end <= time
        {
            self.waits.pop();
            let waited = self.held_by(end) - held_before;
            self.contended += u64::from(waited > 0);
            self.wait_ns += waited;
            let (sum, first) = self.places.entry(waiter.place).or_insert((0, waiter));
            *sum += waited;
            *first = waiter.min(*first);
        }
    }

    fn describe(&self, timeline: &Timeline) -> Option<Contention> {
        let &Self { object, acquisitions, contended, wait_ns, hold_ns, .. } = self;
        let (_, event) = self.places.values().map(|&(sum, first)| (sum, first.event)).max()?;
        let stack = Stack::of(timeline, event);
        Some(Contention { object: Object::of(timeline, object), acquisitions, contended, wait_ns, hold_ns, stack })
    }
}
