//! Cuts the tracks into slices of running, waiting and system calls, and reads them in the order of time.

use crate::model::{Kind, Timeline};
use crate::schedule::Schedule;
use std::cmp::Reverse;
use std::collections::binary_heap::PeekMut;
use std::collections::{BinaryHeap, VecDeque};

/// What a track does during a slice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum State {
    Running,
    Waiting,
    /// It is in a system call, or does work in the MPI library.
    Call,
}

impl State {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Waiting => "waiting",
            Self::Call => "system call",
        }
    }
}

/// The three parts of an event: their states and their ends. A track that waits for a task to run has no state.
pub(crate) fn parts(timeline: &Timeline, schedule: &Schedule, event: u32) -> [(Option<State>, u64); 3] {
    let (start, ready, end) = (schedule.start(event), schedule.ready(timeline, event), schedule.end(event));
    let (running, waiting) = (Some(State::Running), Some(State::Waiting));
    match timeline.event(event).kind {
        Kind::Start | Kind::Admit => [(running, start), (None, end), (None, end)],
        Kind::Blocked => [(running, start), (waiting, end_of_picture(schedule)), (None, end_of_picture(schedule))],
        Kind::Syscall | Kind::MpiCall => [(running, start), (waiting, ready), (Some(State::Call), end)],
        _ => [(running, start), (waiting, end), (None, end)],
    }
}

/// Where the waits end that never do. The margin makes even the last of them visible.
pub(crate) fn end_of_picture(schedule: &Schedule) -> u64 {
    schedule.length.saturating_add((schedule.length / 20).max(1))
}

/// What happens on a track at one time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    /// A slice begins, and lasts until the given time. Unless it is [`State::Running`], it belongs to the event.
    Begin(State, u64),
    End,
    /// The event is complete.
    Event,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Item {
    pub(crate) time: u64,
    pub(crate) track: u32,
    pub(crate) event: u32,
    pub(crate) change: Change,
}

#[derive(Default)]
struct Cursor {
    position: usize,
    time: u64,
    /// The end of the open running slice.
    running_until: Option<u64>,
    items: VecDeque<Item>,
}

/// The items of all tracks, by ascending time.
pub(crate) struct Items<'a> {
    timeline: &'a Timeline,
    schedule: &'a Schedule,
    cursors: Vec<Cursor>,
    /// The time of each track's next item.
    order: BinaryHeap<Reverse<(u64, u32)>>,
}

impl<'a> Items<'a> {
    pub(crate) fn new(timeline: &'a Timeline, schedule: &'a Schedule) -> Self {
        let mut cursors: Vec<Cursor> = timeline.tracks.iter().map(|_| Cursor::default()).collect();
        let first = (0..).zip(&mut cursors).filter_map(|(track, cursor)| {
            cursor.next_time(timeline, schedule, track).map(|time| Reverse((time, track)))
        });
        let order = first.collect();
        Self { timeline, schedule, cursors, order }
    }
}

impl Iterator for Items<'_> {
    type Item = Item;

    fn next(&mut self) -> Option<Item> {
        let mut first = self.order.peek_mut()?;
        let track = first.0.1;
        let cursor = &mut self.cursors[track as usize];
        let item = cursor.items.pop_front();
        match cursor.next_time(self.timeline, self.schedule, track) {
            Some(time) => first.0.0 = time,
            None => _ = PeekMut::pop(first),
        }
        item
    }
}

impl Cursor {
    /// The time of the track's next item. Cuts the next event into items if there is none.
    fn next_time(&mut self, timeline: &Timeline, schedule: &Schedule, track: u32) -> Option<u64> {
        if let Some(item) = self.items.front() {
            return Some(item.time);
        }
        let events = &timeline.track(track).events;
        let rest = self.position..events.len();
        let event = events.get(self.position)?;
        self.position += 1;
        let is_blocked = timeline.event(event).kind == Kind::Blocked;
        let mut push = |time, change| self.items.push_back(Item { time, track, event, change });
        for (part, (state, end)) in parts(timeline, schedule, event).into_iter().enumerate() {
            if is_blocked && part == 1 {
                push(self.time, Change::Event);
            }
            let start = std::mem::replace(&mut self.time, end);
            let Some(state) = state.filter(|_| end > start) else { continue };
            let until = self.running_until.filter(|_| state == State::Running).unwrap_or_else(|| {
                let until = if state == State::Running {
                    end_of_running(timeline, schedule, events.range(rest.clone()))
                } else {
                    end
                };
                push(start, Change::Begin(state, until));
                until
            });
            self.running_until = (until > end).then_some(until);
            if until == end {
                push(end, Change::End);
            }
        }
        if !is_blocked {
            push(self.time, Change::Event);
        }
        self.items.front().map(|item| item.time)
    }
}

/// The end of the running slice that includes the work of the first of `events`. Events that take no time do not end it.
fn end_of_running(timeline: &Timeline, schedule: &Schedule, events: impl Iterator<Item = u32>) -> u64 {
    let mut end = 0;
    for event in events {
        end = schedule.start(event);
        if schedule.end(event) > end || timeline.event(event).kind == Kind::Blocked {
            break;
        }
    }
    end
}
