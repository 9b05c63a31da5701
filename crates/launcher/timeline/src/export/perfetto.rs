//! The Perfetto export: track events with interned names, on one sequence of packets.
//!
//! A slice's category is its state. Events are instants, and flows connect those.

mod messages;

use super::{Arrows, Labels, remarks};
use crate::model::{NONE, Timeline};
use crate::names::Place;
use crate::schedule::Schedule;
use crate::slices::{Change, Items, State};
use messages::{
    EXPLICIT_ORDER, INCREMENTAL_STATE_CLEARED, INSTANT, InternedData, InternedName, NEEDS_INCREMENTAL_STATE,
    PACKET_KEY, SLICE_BEGIN, SLICE_END, SourceLocation, TracePacket, TrackDescriptor, TrackEvent,
};
use prost::Message;
use relive_debuginfo::frames;
use std::io::{self, Write};

/// The categories. The id of each is its position plus one, because Perfetto takes 0 for none.
const CATEGORIES: [&str; 4] = [State::Running.name(), State::Waiting.name(), State::Call.name(), "event"];

fn categories() -> Vec<InternedName> {
    (1..).zip(CATEGORIES).map(|(iid, name)| InternedName { iid, name: name.to_owned() }).collect()
}

/// Whether `head` is the start of an export. Its first packet has only a few keys and lengths before the categories.
pub(super) fn is_own(head: &[u8]) -> bool {
    let wanted = InternedData { event_categories: categories(), ..InternedData::default() }.encode_to_vec();
    head.first() == Some(&PACKET_KEY) && head.windows(wanted.len()).take(16).any(|bytes| bytes == wanted)
}

struct Output<'a, W> {
    out: &'a mut W,
    bytes: Vec<u8>,
}

impl<W: Write> Output<'_, W> {
    fn write(&mut self, packet: &mut TracePacket) -> io::Result<()> {
        packet.trusted_packet_sequence_id = 1;
        self.bytes.clear();
        self.bytes.push(PACKET_KEY);
        packet.encode_length_delimited(&mut self.bytes).map_err(io::Error::other)?;
        self.out.write_all(&self.bytes)
    }

    fn add_track(&mut self, track: TrackDescriptor) -> io::Result<()> {
        self.write(&mut TracePacket { track_descriptor: Some(Box::new(track)), ..TracePacket::default() })
    }

    /// Writes the places, the tracks and the remarks. A thread's track has the thread's index plus one as its id.
    fn header(&mut self, timeline: &Timeline) -> io::Result<()> {
        let location = |(iid, Place { frame, .. }): (u64, &Place)| SourceLocation {
            iid,
            file_name: frame.file.clone().unwrap_or_else(|| frames::module_offset(frame)),
            function_name: frame.function.as_deref().map_or_default(frames::short),
            line_number: frame.line.unwrap_or(0),
        };
        let interned_data = Some(Box::new(InternedData {
            event_categories: categories(),
            event_names: Vec::new(),
            source_locations: (1..).zip(&timeline.names.places).map(location).collect(),
        }));
        self.write(&mut TracePacket {
            interned_data,
            sequence_flags: INCREMENTAL_STATE_CLEARED,
            ..TracePacket::default()
        })?;
        let root = timeline.tracks.len() as u64 + 1;
        let track = |uuid: u64, parent_uuid, name: &str| {
            let (name, sibling_order_rank) = (name.to_owned(), uuid as i32);
            TrackDescriptor { uuid, name, parent_uuid, child_ordering: EXPLICIT_ORDER, sibling_order_rank }
        };
        let partial = if timeline.partial.is_empty() { "" } else { " (partial)" };
        self.add_track(track(root, 0, &format!("{}{partial}", timeline.title)))?;
        for (uuid, group) in (root + 1..).zip(&timeline.groups) {
            self.add_track(track(uuid, root, &group.name))?;
        }
        for (uuid, thread) in (1..).zip(&timeline.tracks) {
            self.add_track(track(uuid, root + 1 + u64::from(thread.group), &thread.name))?;
        }
        remarks(timeline).try_for_each(|name| {
            let track_event = Some(TrackEvent { kind: INSTANT, track_uuid: root, name, ..TrackEvent::default() });
            self.write(&mut TracePacket { timestamp: Some(0), track_event, ..TracePacket::default() })
        })
    }
}

pub(super) fn write(timeline: &Timeline, schedule: &Schedule, out: &mut impl Write) -> io::Result<()> {
    let mut output = Output { out, bytes: Vec::new() };
    output.header(timeline)?;
    let (arrows, mut labels) = (Arrows::new(timeline, schedule), Labels::new());
    let flow = |end: u32| u64::from(end) + 1;
    // One packet is reused, so that its vectors are allocated once.
    let mut packet = TracePacket { sequence_flags: NEEDS_INCREMENTAL_STATE, ..TracePacket::default() };
    for item in Items::new(timeline, schedule) {
        let (event, encoded) = (timeline.event(item.event), packet.track_event.get_or_insert_default());
        encoded.clear();
        (packet.timestamp, packet.interned_data, encoded.track_uuid) =
            (Some(item.time), None, u64::from(item.track) + 1);
        let state;
        (encoded.kind, state) = match item.change {
            Change::Begin(state, _) => (SLICE_BEGIN, Some(state)),
            Change::End => (SLICE_END, None),
            Change::Event => (INSTANT, None),
        };
        if item.change != Change::End {
            encoded.category_iids.push(state.map_or(CATEGORIES.len(), |state| state as usize + 1) as u64);
            encoded.name_iid = *labels.of(timeline, state, event, |name, number| {
                let event_names = vec![InternedName { iid: number as u64 + 1, name }];
                packet.interned_data = Some(Box::new(InternedData { event_names, ..InternedData::default() }));
                number as u64 + 1
            });
            let place = timeline.names.place_index(event.site);
            if place != NONE && state != Some(State::Running) {
                encoded.source_location_iid = u64::from(place) + 1;
            }
        }
        if item.change == Change::Event {
            encoded.flow_ids.extend(arrows.starting_at(item.event).iter().map(|&end| flow(end)));
            encoded.terminating_flow_ids.extend(schedule.cause(timeline, item.event).map(|_| flow(item.event)));
        }
        output.write(&mut packet)?;
    }
    Ok(())
}
