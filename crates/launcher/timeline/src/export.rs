//! Writes a timeline for other tools.
//!
//! Every format has a track for each thread, slices for running, waiting and system calls, the events themselves, and an
//! arrow from each event to those of other tracks that depend on it. The output is streamed in the order of time.

mod csv;
mod paje;
mod perfetto;

use crate::model::{Event, Kind, Timeline};
use crate::schedule::Schedule;
use crate::slices::State;
use crate::text::TIMES;
use std::io::{self, Write};

/// A file format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// Perfetto's protocol buffers.
    Perfetto,
    /// The Pajé format, which ATHAPASCAN-0 used.
    Paje,
    /// Comma-separated values.
    Csv,
}

/// Writes the timeline to `out`, which should be buffered.
///
/// # Errors
/// Any error of `out`.
pub fn write(timeline: &Timeline, schedule: &Schedule, format: Format, out: &mut impl Write) -> io::Result<()> {
    schedule.keep_in_memory(timeline);
    match format {
        Format::Perfetto => perfetto::write(timeline, schedule, out),
        Format::Paje => paje::write(timeline, schedule, out),
        Format::Csv => csv::write(timeline, schedule, out),
    }
}

/// Whether a file that begins with `head` is an export, or a page of [`crate::page`].
pub fn is_own(head: &[u8]) -> bool {
    let text = String::from_utf8_lossy(head);
    text.starts_with(csv::HEADER)
        || text.starts_with(&format!("# {TIMES}\n"))
        || text.starts_with("<!DOCTYPE html>\n") && text.contains("\n<title>relive view</title>\n")
        || perfetto::is_own(head)
}

/// What the reader of an export should know, one sentence each.
fn remarks(timeline: &Timeline) -> impl Iterator<Item = String> {
    let lines = crate::text::remarks(&timeline.partial, &timeline.notes);
    std::iter::once(TIMES).chain(lines.lines()).map(str::to_owned).collect::<Vec<_>>().into_iter()
}

/// The name of a slice that belongs to `event`: `running`, `wait: lock A`, `read` or `MPI_Init`.
fn slice_name(timeline: &Timeline, state: State, event: Event) -> String {
    match state {
        State::Running => state.name().to_owned(),
        State::Waiting => format!("wait: {}", timeline.describe(event)),
        State::Call => timeline.object_name(event.object),
    }
}

/// What an arrow that ends at an event of this kind stands for.
fn arrow_name(kind: Kind) -> &'static str {
    match kind {
        Kind::Receive => "message",
        Kind::Admit => "request",
        Kind::Result => "reply",
        _ => "hand-over",
    }
}

/// The arrows, sorted by the event at which they start. An arrow is identified by the event at which it ends.
struct Arrows {
    /// By event: where its arrows begin in `ends`.
    offsets: Vec<u32>,
    ends: Vec<u32>,
}

impl Arrows {
    fn new(timeline: &Timeline, schedule: &Schedule) -> Self {
        let count = timeline.events.len();
        let all = || (0..count as u32).filter_map(|end| Some((schedule.cause(timeline, end)? as usize, end)));
        let mut offsets = vec![0u32; count + 1];
        all().for_each(|(start, _)| offsets[start] += 1);
        (0..count).for_each(|index| offsets[index + 1] += offsets[index]);
        let mut ends = vec![0; offsets[count] as usize];
        for (start, end) in all() {
            offsets[start] -= 1;
            ends[offsets[start] as usize] = end;
        }
        Self { offsets, ends }
    }

    fn starting_at(&self, event: u32) -> &[u32] {
        &self.ends[self.offsets[event as usize] as usize..self.offsets[event as usize + 1] as usize]
    }
}

/// Caches what a format makes of the few distinct names among many events.
struct Labels<T>(rustc_hash::FxHashMap<(Option<State>, Kind, u32), T>);

impl<T> Labels<T> {
    fn new() -> Self {
        Self(rustc_hash::FxHashMap::default())
    }

    /// The label of a slice in `state`, or of the event itself. `make` gets the name and the number of earlier labels.
    fn of(
        &mut self,
        timeline: &Timeline,
        state: Option<State>,
        event: Event,
        make: impl FnOnce(String, usize) -> T,
    ) -> &T {
        let key =
            if state == Some(State::Running) { (state, Kind::Start, 0) } else { (state, event.kind, event.object) };
        let count = self.0.len();
        let name = || state.map_or_else(|| timeline.describe(event), |state| slice_name(timeline, state, event));
        self.0.entry(key).or_insert_with(|| make(name(), count))
    }
}
