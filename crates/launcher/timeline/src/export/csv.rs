//! The CSV export (RFC 4180): a row for each slice, event, arrow and remark.

use super::{Labels, arrow_name, remarks};
use crate::model::Timeline;
use crate::names::Place;
use crate::schedule::Schedule;
use crate::slices::{Change, Items, State};
use relive_debuginfo::frames;
use std::io::{self, Write};

pub(super) const HEADER: &str =
    "type,start_ns,end_ns,process,track,name,function,file,line,from_process,from_track\r\n";

/// Quotes a field if necessary. A spreadsheet would evaluate one that starts like a formula, so that gets an apostrophe.
fn field(text: &str) -> String {
    let text = if text.trim_start().starts_with(['=', '+', '-', '@']) { format!("'{text}") } else { text.to_owned() };
    if text.contains([',', '"', ';']) { format!("\"{}\"", text.replace('"', "\"\"")) } else { text }
}

/// The function, file and line. Code without lines has its module and offset as the file.
fn location(Place { frame, .. }: &Place) -> String {
    let function = frame.function.as_deref().map_or_default(frames::short);
    let file = frame.file.clone().unwrap_or_else(|| frames::module_offset(frame));
    [field(&function), field(&file), frame.line.map_or_default(|line| line.to_string())].join(",")
}

fn row(out: &mut impl Write, kind: &str, times: [u64; 2], rest: [&str; 4]) -> io::Result<()> {
    let mut digits = itoa::Buffer::new();
    out.write_all(kind.as_bytes())?;
    for time in times {
        out.write_all(b",")?;
        out.write_all(digits.format(time).as_bytes())?;
    }
    for fields in rest {
        out.write_all(b",")?;
        out.write_all(fields.as_bytes())?;
    }
    out.write_all(b"\r\n")
}

pub(super) fn write(timeline: &Timeline, schedule: &Schedule, out: &mut impl Write) -> io::Result<()> {
    const NO_TRACK: &str = ",";
    const NO_PLACE: &str = ",,";
    out.write_all(HEADER.as_bytes())?;
    for remark in remarks(timeline) {
        row(out, "note", [0; 2], [NO_TRACK, &field(&remark), NO_PLACE, NO_TRACK])?;
    }
    let track = |it: &crate::model::Track| [field(&timeline.groups[it.group as usize].name), field(&it.name)].join(",");
    let tracks: Vec<String> = timeline.tracks.iter().map(track).collect();
    let places: Vec<String> = timeline.names.places.iter().map(location).collect();
    let mut labels = Labels::new();
    for item in Items::new(timeline, schedule) {
        let (event, track) = (timeline.event(item.event), tracks[item.track as usize].as_str());
        let place = places.get(timeline.names.place_index(event.site) as usize).map_or(NO_PLACE, String::as_str);
        let (state, end) = match item.change {
            Change::End => continue,
            Change::Begin(state, end) => (Some(state), end),
            Change::Event => (None, item.time),
        };
        let name = labels.of(timeline, state, event, |name, _| field(&name));
        let place = if state == Some(State::Running) { NO_PLACE } else { place };
        row(out, state.map_or("event", State::name), [item.time, end], [track, name, place, NO_TRACK])?;
        if let Some(cause) = schedule.cause(timeline, item.event).filter(|_| state.is_none()) {
            let from = &tracks[timeline.event(cause).track as usize];
            row(out, arrow_name(event.kind), [schedule.end(cause), end], [track, name, place, from])?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::field;

    #[test]
    fn text_stays_text_in_a_spreadsheet() {
        let fields = ["plain", "=1+1", " @x", "a,\"b\"", "=a;b"].map(field);
        assert_eq!(fields, ["plain", "'=1+1", "' @x", "\"a,\"\"b\"\"\"", "\"'=a;b\""]);
    }
}
