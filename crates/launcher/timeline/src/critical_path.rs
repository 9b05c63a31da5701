//! The critical path: the chain of events that decided the length of the run, and predictions for other costs.
//!
//! The path starts at the event that ends last. From an event that had to wait it goes to the event that ended the wait,
//! and otherwise to the previous event of the same track.

mod scales;
mod text;

use crate::holds::Holds;
use crate::json::{FrameJson, frame_json};
use crate::model::{Kind, NONE, Timeline};
use crate::schedule::Schedule;
use crate::text::{TIMES, share};
use rustc_hash::FxHashMap;
pub use scales::{Change, UnknownObject};
use schemars::JsonSchema;
use serde::Serialize;

/// How many locks, lines and calls a report lists.
const SHARES_MAX: usize = 10;

/// What of an event lies on the path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OnPath {
    Nothing = 0,
    /// The time from the end of its cause on.
    FromCause = 1,
    /// Its work, and the event itself.
    Whole = 2,
}

/// The events of the path, from the last to the first.
pub(crate) fn walk<'a>(timeline: &'a Timeline, schedule: &'a Schedule) -> impl Iterator<Item = (u32, OnPath)> + 'a {
    let mut next = Some(schedule.last).filter(|&last| last != NONE);
    // The path only goes back, so each track is searched once in all.
    let mut earlier: Vec<_> = timeline.tracks.iter().map(|track| track.events.iter()).collect();
    std::iter::from_fn(move || {
        let event = next?;
        let cause = schedule.delayed_by(timeline, event);
        next = cause.or_else(|| earlier[timeline.event(event).track as usize].rfind(|&it| it < event));
        Some((event, if cause.is_some() { OnPath::FromCause } else { OnPath::Whole }))
    })
}

/// What of each event lies on the path.
pub(crate) fn marks(timeline: &Timeline, schedule: &Schedule) -> Vec<OnPath> {
    let mut marks = vec![OnPath::Nothing; timeline.events.len()];
    walk(timeline, schedule).for_each(|(event, part)| marks[event as usize] = part);
    marks
}

/// The report of `relive critical-path`.
#[derive(Debug, Serialize, JsonSchema)]
pub struct Report {
    /// Why the report covers only a part of the run.
    partial: Vec<String>,
    /// Remarks for people, such as advice on missing debug information.
    notes: Vec<String>,
    /// How the times were obtained, for people.
    method: &'static str,
    /// The length of the path.
    length_ns: u64,
    /// The time that all threads together have run.
    work_ns: u64,
    /// The parts of the length: running, system calls and so on.
    activities: Vec<Share>,
    /// The time on the path during which each lock or entry point is held.
    locks: Vec<Share>,
    /// The time on the path in each system call, MPI function and request.
    calls: Vec<Share>,
    /// The time on the path between source lines.
    lines: Vec<Stretch>,
    /// The number of steps of the path.
    step_count: usize,
    /// The longest steps, in their order.
    steps: Vec<Step>,
    /// Null without `--scale`.
    prediction: Option<Prediction>,
}

/// A part of the path's length.
#[derive(Debug, Serialize, JsonSchema)]
struct Share {
    /// What the time is spent on.
    name: String,
    /// The time.
    time_ns: u64,
    /// Its share of the length, from 0 to 1.
    #[serde(rename = "share")]
    fraction: f64,
}

/// The time on the path that threads run from one event's line to the next one's.
#[derive(Debug, Serialize, JsonSchema)]
struct Stretch {
    #[serde(flatten)]
    share: Share,
    /// The first event's place, if it has one.
    from: Option<FrameJson>,
    /// The next event's place, if it has one.
    to: Option<FrameJson>,
}

/// A part of the path that stays on one track.
#[derive(Debug, Serialize, JsonSchema)]
struct Step {
    /// The track's name.
    thread: String,
    /// When the step starts.
    start_ns: u64,
    /// How long it takes.
    time_ns: u64,
    /// The event at which the path reaches the track.
    from: String,
    /// The event at which it leaves.
    to: String,
}

/// The same execution after the changes of `--scale`.
#[derive(Debug, Serialize, JsonSchema)]
struct Prediction {
    /// The changes.
    changes: Vec<String>,
    /// The length of its critical path.
    length_ns: u64,
    /// The present length divided by that.
    speedup: f64,
}

/// Nanoseconds on the path, by what they were spent on.
#[derive(Default)]
struct Sums {
    work_of_all: u64,
    activities: FxHashMap<&'static str, u64>,
    locks: FxHashMap<u32, u64>,
    calls: FxHashMap<u32, u64>,
    /// By the events before and after.
    lines: FxHashMap<(Boundary, Boundary), u64>,
}

/// The place of an event or, if it has none, what the event does.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Boundary {
    Place(u32),
    Kind(Kind),
}

impl Sums {
    fn of(timeline: &Timeline, schedule: &Schedule) -> Self {
        let (marks, mut sums) = (marks(timeline, schedule), Self::default());
        for track in &timeline.tracks {
            let (mut holds, mut time, mut from) = (Holds::default(), 0, Boundary::Kind(Kind::Start));
            for index in track.events.iter() {
                let (event, start, end) = (timeline.event(index), schedule.start(index), schedule.end(index));
                let to = match timeline.names.place_index(event.site) {
                    NONE => Boundary::Kind(event.kind),
                    place => Boundary::Place(place),
                };
                sums.work_of_all = sums.work_of_all.saturating_add(start - time);
                let (work, cost) = match marks[index as usize] {
                    OnPath::Nothing => (0, 0),
                    OnPath::FromCause => (0, end - schedule.cause(timeline, index).map_or(end, |it| schedule.end(it))),
                    OnPath::Whole => (start - time, end - start),
                };
                if work > 0 {
                    *sums.activities.entry("running").or_default() += work;
                    *sums.lines.entry((from, to)).or_default() += work;
                }
                if let Some(activity) = activity(event.kind).filter(|_| cost > 0) {
                    *sums.activities.entry(activity).or_default() += cost;
                    if event.object != NONE {
                        *sums.calls.entry(event.object).or_default() += cost;
                    }
                }
                if work + cost > 0 {
                    holds.objects().for_each(|lock| *sums.locks.entry(lock).or_default() += work + cost);
                }
                holds.apply(timeline, index);
                (time, from) = (end, to);
            }
        }
        sums
    }
}

/// What the cost of an event is. `None` for a mere hand-over.
fn activity(kind: Kind) -> Option<&'static str> {
    match kind {
        Kind::Syscall => Some("system calls and sleeps"),
        Kind::MpiCall => Some("MPI calls"),
        Kind::Timeout => Some("timeouts"),
        Kind::Start => Some("starting"),
        kind => kind.has_latency().then_some("communication"),
    }
}

/// The largest entries, without those that would show as 0.0 %.
fn largest<K: Ord>(sums: FxHashMap<K, u64>, length: u64) -> impl Iterator<Item = (K, u64)> {
    let mut all: Vec<(K, u64)> = sums.into_iter().filter(|&(_, time)| time > length / 2000).collect();
    all.sort_by(|one, other| (other.1, &one.0).cmp(&(one.1, &other.0)));
    all.into_iter().take(SHARES_MAX)
}

/// The number of steps, and the `shown` longest.
fn steps(timeline: &Timeline, schedule: &Schedule, shown: usize) -> (usize, Vec<Step>) {
    // The start, the first event and the last event of each step, from the end of the path.
    let (mut all, mut last): (Vec<(u64, u32, u32)>, _) = (Vec::new(), None);
    let mut path = walk(timeline, schedule).peekable();
    while let Some((event, part)) = path.next() {
        last.get_or_insert(event);
        if part == OnPath::FromCause || path.peek().is_none() {
            let start = path.peek().map_or(0, |&(cause, _)| schedule.end(cause));
            all.extend(last.take().map(|last| (start, event, last)));
        }
    }
    let (count, time) = (all.len(), |&(start, _, last): &(u64, u32, u32)| schedule.end(last) - start);
    if shown < count {
        all.select_nth_unstable_by_key(shown, |step| std::cmp::Reverse(time(step)));
        all.truncate(shown);
    }
    all.sort_unstable();
    let describe = |index: u32| {
        let event = timeline.event(index);
        // The site of an RPC event is its method, which says nothing new.
        let place = timeline
            .names
            .place(event.site)
            .filter(|place| place.frame.module.is_some())
            .map(|place| format!(" at {}", place.text));
        timeline.describe(event) + &place.unwrap_or_default()
    };
    let step = |found @ &(start_ns, first, last): &(u64, u32, u32)| {
        let thread = timeline.track_name(timeline.event(first).track);
        Step { thread, start_ns, time_ns: time(found), from: describe(first), to: describe(last) }
    };
    (count, all.iter().map(step).collect())
}

impl Report {
    /// Reports the critical path of `schedule`, with its `steps_shown` longest steps.
    pub fn new(timeline: &Timeline, schedule: &Schedule, steps_shown: usize) -> Self {
        schedule.keep_in_memory(timeline);
        let (sums, length) = (Sums::of(timeline, schedule), schedule.length);
        let part = |name: &str, time_ns| Share { name: name.to_owned(), time_ns, fraction: share(time_ns, length) };
        let objects =
            |sums| largest(sums, length).map(|(object, time)| part(&timeline.object_name(object), time)).collect();
        let describe = |boundary| match boundary {
            Boundary::Place(place) => {
                let place = &timeline.names.places[place as usize];
                (place.text.as_str(), Some(frame_json(&place.frame)))
            }
            Boundary::Kind(kind) => (kind.name(), None),
        };
        let stretch = |((from, to), time)| {
            let (from, to) = (describe(from), describe(to));
            Stretch { share: part(&format!("{} -> {}", from.0, to.0), time), from: from.1, to: to.1 }
        };
        let (step_count, steps) = steps(timeline, schedule, steps_shown);
        Self {
            partial: timeline.partial.clone(),
            notes: timeline.notes.clone(),
            method: TIMES,
            length_ns: length,
            work_ns: sums.work_of_all,
            activities: largest(sums.activities, length).map(|(name, time)| part(name, time)).collect(),
            locks: objects(sums.locks),
            calls: objects(sums.calls),
            lines: largest(sums.lines, length).map(stretch).collect(),
            step_count,
            steps,
            prediction: None,
        }
    }

    /// Adds the length that the same execution would have after `changes`.
    ///
    /// # Errors
    /// [`UnknownObject`] if a change names nothing in the timeline.
    pub fn predict(&mut self, timeline: &Timeline, changes: &[Change]) -> Result<(), UnknownObject> {
        let length_ns = Schedule::new(timeline, &scales::of(timeline, changes)?).length;
        let changes = changes.iter().map(Change::to_string).collect();
        self.prediction = Some(Prediction { changes, length_ns, speedup: share(self.length_ns, length_ns) });
        Ok(())
    }
}
