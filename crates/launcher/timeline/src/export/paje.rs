//! The Pajé export, which `pj_dump` and other tools read.
//!
//! The run contains processes, and those contain threads. Slices are states, arrows are links, and times are in seconds.

use super::{Arrows, Labels, arrow_name, remarks};
use crate::model::Timeline;
use crate::schedule::Schedule;
use crate::slices::{Change, Items, State, end_of_picture};
use std::io::{self, Write};

/// The kinds of line, numbered from 0, and their fields.
const DEFINITIONS: [(&str, &[&str]); 12] = [
    ("DefineContainerType", &["Alias", "Type", "Name"]),
    ("DefineStateType", &["Alias", "Type", "Name"]),
    ("DefineEventType", &["Alias", "Type", "Name"]),
    ("DefineLinkType", &["Alias", "Type", "StartContainerType", "EndContainerType", "Name"]),
    ("DefineEntityValue", &["Alias", "Type", "Name", "Color"]),
    ("CreateContainer", &["Time", "Alias", "Type", "Container", "Name"]),
    ("DestroyContainer", &["Time", "Type", "Name"]),
    ("PushState", &["Time", "Type", "Container", "Value"]),
    ("PopState", &["Time", "Type", "Container"]),
    ("NewEvent", &["Time", "Type", "Container", "Value"]),
    ("StartLink", &["Time", "Type", "Container", "Value", "StartContainer", "Key"]),
    ("EndLink", &["Time", "Type", "Container", "Value", "EndContainer", "Key"]),
];
const TYPES: &str = "0 R 0 Run\n0 P R Process\n0 T P Thread\n1 S T State\n2 E T Event\n3 L R T T Arrow\n";

/// The format has no way to escape a double quote.
fn quoted(text: &str) -> String {
    format!("\"{}\"", if text.is_empty() { "?" } else { text }.replace('"', "'"))
}

fn header(timeline: &Timeline, out: &mut impl Write) -> io::Result<()> {
    remarks(timeline).try_for_each(|remark| writeln!(out, "# {remark}"))?;
    for (number, (name, fields)) in DEFINITIONS.into_iter().enumerate() {
        writeln!(out, "%EventDef Paje{name} {number}")?;
        for &field in fields {
            let kind = [("Time", "date"), ("Color", "color")].into_iter().find(|it| it.0 == field);
            writeln!(out, "%  {field} {}", kind.map_or("string", |it| it.1))?;
        }
        writeln!(out, "%EndEventDef")?;
    }
    let partial = if timeline.partial.is_empty() { "" } else { " (partial)" };
    writeln!(out, "{TYPES}5 0 r R 0 {}", quoted(&format!("run of {}{partial}", timeline.title)))?;
    for (index, group) in timeline.groups.iter().enumerate() {
        writeln!(out, "5 0 p{index} P r {}", quoted(&group.name.replace(", ", " ")))?;
    }
    // Tools identify a container by its name, which must therefore be unique. `pj_dump` separates with commas.
    for (index, track) in (0..).zip(&timeline.tracks) {
        writeln!(out, "5 0 t{index} T p{} {}", track.group, quoted(&timeline.track_name(index).replace(", ", " ")))?;
    }
    Ok(())
}

/// Writes a line of the kind `number` with a time, the fields, and a link's key.
fn line(out: &mut impl Write, number: &str, time: u64, fields: &[&str], key: Option<u32>) -> io::Result<()> {
    let mut digits = itoa::Buffer::new();
    out.write_all(number.as_bytes())?;
    out.write_all(digits.format(time).as_bytes())?;
    out.write_all(b"e-9")?;
    for field in fields.iter().copied().chain(key.map(|key| digits.format(key))) {
        out.write_all(b" ")?;
        out.write_all(field.as_bytes())?;
    }
    out.write_all(b"\n")
}

pub(super) fn write(timeline: &Timeline, schedule: &Schedule, out: &mut impl Write) -> io::Result<()> {
    header(timeline, out)?;
    let (arrows, mut labels) = (Arrows::new(timeline, schedule), Labels::new());
    let tracks: Vec<String> = (0..timeline.tracks.len()).map(|index| format!("t{index}")).collect();
    for item in Items::new(timeline, schedule) {
        let (event, track) = (timeline.event(item.event), tracks[item.track as usize].as_str());
        let state = match item.change {
            Change::End => {
                line(out, "8 ", item.time, &["S", track], None)?;
                continue;
            }
            Change::Begin(state, _) => Some(state),
            Change::Event => None,
        };
        let mut definition = String::new();
        let value = labels.of(timeline, state, event, |name, number| {
            let (kind, colour) = match state {
                Some(State::Running) => ("S", "0.2 0.6 0.4"),
                Some(State::Waiting) => ("S", "0.9 0.6 0.2"),
                Some(State::Call) => ("S", "0.3 0.5 0.9"),
                None => ("E", "0 0 0"),
            };
            definition = format!("4 v{number} {kind} {} \"{colour}\"\n", quoted(&name));
            format!("v{number}")
        });
        out.write_all(definition.as_bytes())?;
        if state.is_some() {
            line(out, "7 ", item.time, &["S", track, value], None)?;
            continue;
        }
        line(out, "9 ", item.time, &["E", track, value], None)?;
        if schedule.cause(timeline, item.event).is_some() {
            line(out, "11 ", item.time, &["L r", arrow_name(event.kind), track], Some(item.event))?;
        }
        for &end in arrows.starting_at(item.event) {
            line(out, "10 ", item.time, &["L r", arrow_name(timeline.event(end).kind), track], Some(end))?;
        }
    }
    line(out, "6 ", end_of_picture(schedule), &["R r"], None)
}
