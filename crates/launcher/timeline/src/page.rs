//! The page of `relive view`: one HTML file with its data, style and script, which needs no network.
//!
//! The program's text appears only in the data, which is JSON without a `<`, and the script inserts it as text. The page
//! has at most [`DETAILED_MAX`] single events. A longer run also gets bins, which sum up each track over its whole length.

mod tracks;

use crate::critical_path;
use crate::locks::blocked;
use crate::model::{Kind, NONE, Timeline};
use crate::schedule::Schedule;
use crate::slices::end_of_picture;
use crate::text::TIMES;
use rustc_hash::FxHashMap;
use serde_json::{Value, json};
use std::io::{self, Write};
use tracks::Tracks;

/// The most events that a page shows one by one.
pub const DETAILED_MAX: usize = 200_000;
/// The most tracks, and the most marks of one type.
pub const TRACKS_MAX: usize = 2000;
const MARKS_MAX: usize = 200;

const TEMPLATE: &str = include_str!("../page/page.html");
const STYLE: &str = include_str!("../page/page.css");
/// The modules of the script, each after those that it imports.
const SCRIPTS: [&str; 4] = [
    include_str!("../page/data.js"),
    include_str!("../page/draw.js"),
    include_str!("../page/details.js"),
    include_str!("../page/main.js"),
];

/// Numbers the objects or places that the page uses, so that it need not list the others.
#[derive(Default)]
struct Used {
    all: Vec<u32>,
    numbers: FxHashMap<u32, i64>,
}

impl Used {
    /// The number of `index` in the page; -1 for [`NONE`].
    fn number(&mut self, index: u32) -> i64 {
        if index == NONE {
            return -1;
        }
        *self.numbers.entry(index).or_insert_with(|| {
            self.all.push(index);
            self.all.len() as i64 - 1
        })
    }
}

/// The deadlock, the crash, the decisive switch and the races.
fn marks(timeline: &Timeline, schedule: &Schedule, places: &mut Used) -> Vec<Value> {
    let mut mark = |kind: &str, index: u32, text: String, awaited: Option<u32>| {
        let event = timeline.event(index);
        let place = places.number(timeline.names.place_index(event.site));
        let text = format!("{} {text}", timeline.track_name(event.track));
        json!({ "type": kind, "track": event.track, "time": schedule.start(index), "text": text, "place": place, "awaited": awaited })
    };
    let mut all = Vec::new();
    for stuck in blocked::stuck(timeline, MARKS_MAX) {
        let mut marked = mark("deadlock", stuck.event, String::new(), stuck.awaited);
        marked["text"] = json!(stuck.text);
        if !stuck.is_native {
            marked["place"] = json!(-1);
        }
        all.push(marked);
    }
    for (index, event) in
        (0..).zip(timeline.events.iter()).filter(|(_, event)| event.kind == Kind::Crash).take(MARKS_MAX)
    {
        all.push(mark("crash", index, format!("crashes with {}", timeline.object_name(event.object)), None));
    }
    // The access lies somewhere in the work before the event, whose line is not that of the access.
    let (switches, races): (Vec<_>, Vec<_>) = timeline.marks.iter().partition(|(_, moment)| moment.is_switch);
    for (index, moment) in switches.into_iter().chain(races).take(MARKS_MAX) {
        let mut marked = mark(if moment.is_switch { "switch" } else { "race" }, *index, moment.text.clone(), None);
        marked["place"] = json!(-1);
        all.push(marked);
    }
    all
}

/// `command` exports the same run for Perfetto. A long run has its single events from the time `from` on, and otherwise
/// at its end.
fn data(timeline: &Timeline, schedule: &Schedule, from: Option<u64>, command: &str) -> Value {
    let on_path = critical_path::marks(timeline, schedule);
    let mut tracks = Tracks::new(timeline, schedule, &on_path, from);
    let shown = timeline.tracks.len().min(TRACKS_MAX);
    let encoded: Vec<Value> = (0..shown as u32).map(|track| tracks.encode(track)).collect();
    let marks = marks(timeline, schedule, &mut tracks.places);
    let object =
        |&index: &u32| json!({ "name": timeline.object_name(index), "type": timeline.object(index).class.name() });
    let place = |&index: &u32| {
        let place = &timeline.names.places[index as usize];
        json!({ "text": place.text, "file": place.frame.file, "line": place.frame.line, "source": place.source() })
    };
    let kind = |kind: &Kind| json!({ "name": kind.name(), "takes": kind.takes(), "givesUp": kind.gives_up() });
    let mut notes = timeline.notes.clone();
    if shown < timeline.tracks.len() {
        notes.push(format!("the page shows the first {shown} of {} tracks", timeline.tracks.len()));
    }
    json!({
        "title": timeline.title,
        "command": command,
        "method": TIMES,
        "partial": timeline.partial,
        "notes": notes,
        "eventCount": timeline.events.len(),
        "length": schedule.length,
        "end": end_of_picture(schedule),
        "window": tracks.window,
        "binWidth": tracks.bin_width,
        "kinds": Kind::ALL.iter().map(kind).collect::<Vec<_>>(),
        "groups": timeline.groups.iter().map(|group| &group.name).collect::<Vec<_>>(),
        "objects": tracks.objects.all.iter().map(object).collect::<Vec<_>>(),
        "places": tracks.places.all.iter().map(place).collect::<Vec<_>>(),
        "marks": marks,
        "tracks": encoded,
    })
}

/// Writes the page. `export_command` makes the Perfetto export, to which the page refers. If the run has more than
/// [`DETAILED_MAX`] events, those from the time `from` on are shown one by one, or else the last.
///
/// # Errors
/// Any error of `out`.
pub fn write(
    timeline: &Timeline,
    schedule: &Schedule,
    from: Option<u64>,
    export_command: &str,
    out: &mut impl Write,
) -> io::Result<()> {
    schedule.keep_in_memory(timeline);
    let lines = SCRIPTS.iter().flat_map(|script| script.split_inclusive('\n'));
    let script: String = lines.filter(|line| !line.starts_with("import ")).collect();
    // A `<` can occur only inside a JSON string, where this escape means the same.
    let data = data(timeline, schedule, from, export_command).to_string().replace('<', "\\u003c");
    // The data goes in last, so that nothing in it is taken for a placeholder.
    let page = TEMPLATE.replacen("/* style */", STYLE, 1).replacen("/* script */", &script, 1);
    out.write_all(page.replacen("/* data */", &data, 1).as_bytes())
}
