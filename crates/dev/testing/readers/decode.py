"""Prints the slices and arrows of an export as JSON, in the same form for all formats.

A slice is [track, start, end, name], and an arrow [from track, start, to track, end]. Times are in nanoseconds.
"""

import csv
import json
import subprocess
import sys


def read_csv(path):
    slices, arrows, tracks = [], [], set()
    with open(path, newline="", encoding="utf-8") as file:
        for row in csv.DictReader(file, strict=True):
            assert None not in row and None not in row.values(), row
            start, end = int(row["start_ns"]), int(row["end_ns"])
            if row["from_track"]:
                arrows.append([row["from_track"], start, row["track"], end])
            elif row["type"] not in ("event", "note"):
                slices.append([row["track"], start, end, row["name"]])
            tracks.add(row["track"])
    return tracks - {""}, slices, arrows


def read_paje(path):
    dump = subprocess.run(
        ["pj_dump", "--float-precision=9", path],
        capture_output=True,
        text=True,
        check=True,
    )
    assert not dump.stderr, dump.stderr
    slices, arrows, tracks = [], [], set()
    for line in dump.stdout.splitlines():
        kind, *fields = line.split(", ")
        if kind == "Container" and fields[1] == "Thread":
            tracks.add(fields[5])
        elif kind in ("State", "Link"):
            start, end = (round(float(time) * 1e9) for time in fields[2:4])
            if kind == "State":
                slices.append([fields[0], start, end, ", ".join(fields[6:])])
            else:
                arrows.append([fields[6], start, fields[7], end])
    return tracks, slices, arrows


def read_perfetto(path):
    from perfetto.protos.perfetto.trace.perfetto_trace_pb2 import Trace, TrackEvent

    with open(path, "rb") as file:
        trace = Trace.FromString(file.read())
    size = trace.ByteSize()
    trace.DiscardUnknownFields()
    assert trace.ByteSize() == size, "Perfetto does not know all fields"
    slices, arrows, tracks = [], [], set()
    names, track_names, places, begun, flows = {}, {}, {0}, {}, {}
    for packet in trace.packet:
        names.update({it.iid: it.name for it in packet.interned_data.event_names})
        places.update(it.iid for it in packet.interned_data.source_locations)
        if packet.HasField("track_descriptor"):
            track_names[packet.track_descriptor.uuid] = packet.track_descriptor.name
        event, time = packet.track_event, packet.timestamp
        if not packet.HasField("track_event") or event.name:
            continue
        track = track_names[event.track_uuid]
        tracks.add(track)
        assert event.source_location_iid in places
        if event.type == TrackEvent.TYPE_SLICE_BEGIN:
            assert event.track_uuid not in begun, "slices overlap"
            begun[event.track_uuid] = time, names[event.name_iid]
        elif event.type == TrackEvent.TYPE_SLICE_END:
            start, name = begun.pop(event.track_uuid)
            slices.append([track, start, time, name])
        flows.update({flow: [track, time] for flow in event.flow_ids})
        arrows += [[*flows.pop(it), track, time] for it in event.terminating_flow_ids]
    assert not begun and not flows, "a slice or a flow does not end"
    return tracks, slices, arrows


path = sys.argv[1]
readers = {"csv": read_csv, "paje": read_paje}
parts = readers.get(path.rpartition(".")[2], read_perfetto)(path)
print(json.dumps(dict(zip(["tracks", "slices", "arrows"], map(sorted, parts)))))
