//! What must hold for the timeline of any event log. The fuzz target and the tests both use this file.

use relive_eventlog::file::{self, CHUNK_HEADER_BYTES, PAGE};
use relive_timeline::export::{self, Format};
use relive_timeline::messages::{Buffers, Messages, Order};
use relive_timeline::source::{Process, Replay, Run, Thread};
use relive_timeline::{Scales, Schedule, Timeline, critical_path, locks, page};

/// A replay of one process whose threads have these records. A tick is a nanosecond.
pub(crate) fn replay(streams: &[&[u8]], rank: Option<u32>) -> Replay {
    let mut replay = Replay { rank, clock: Some("host".to_owned()), ..Replay::default() };
    let mut log = file::header(1_000_000).to_vec();
    replay.processes.insert(0, Process::default());
    for (index, stream) in (0u32..).zip(streams) {
        let bytes = (CHUNK_HEADER_BYTES + stream.len()).next_multiple_of(PAGE);
        let end = log.len() + bytes;
        log.extend([index, bytes as u32].into_iter().flat_map(u32::to_le_bytes).chain(stream.iter().copied()));
        log.resize(end, 0);
        replay.threads.insert(index, Thread { name: index.to_string(), ..Thread::default() });
    }
    Replay { log: log.into(), ..replay }
}

/// Makes every report. No arrow may point backwards, the slices of a track must follow each other, and the steps of the
/// critical path must add up to the length of the run.
pub(crate) fn check(timeline: &Timeline) {
    let schedule = Schedule::new(timeline, &Scales::default());
    let report = locks::Report::new(timeline, &schedule);
    assert!(report.text().ends_with(".\n") && report.sarif(None).ends_with('}'));
    let path = serde_json::to_value(critical_path::Report::new(timeline, &schedule, usize::MAX)).unwrap();
    let steps = path["steps"].as_array().unwrap().iter().map(|step| step["time_ns"].as_u64().unwrap());
    assert_eq!(steps.sum::<u64>(), schedule.length());
    let mut out = Vec::new();
    for format in [Format::Paje, Format::Perfetto, Format::Csv] {
        out.clear();
        export::write(timeline, &schedule, format, &mut out).unwrap();
    }
    let mut ends = std::collections::BTreeMap::new();
    for row in std::str::from_utf8(&out).unwrap().lines().skip(1).filter(|row| !row.contains('"')) {
        let fields: Vec<&str> = row.split(',').collect();
        let [start, end] = [1, 2].map(|at| fields[at].parse::<u64>().unwrap());
        assert!(start <= end, "{row}");
        if matches!(fields[0], "running" | "waiting" | "system call") && fields[4].starts_with("thread") {
            assert!(ends.insert((fields[3], fields[4]), end).is_none_or(|previous| previous <= start), "{row}");
        }
    }
    page::write(timeline, &schedule, None, "", &mut std::io::sink()).unwrap();
}

/// Orders the MPI steps, and follows some bytes of each receive to their senders.
fn follow(messages: &Messages, buffers: &[Buffers]) {
    let _ = Order::of(messages, 0);
    for origin in messages.origins(|_| true) {
        let own = &buffers[messages.calls[origin.call].rank as usize];
        for narrowed in [0, 9, 100].into_iter().filter_map(|address| messages.narrowed(&origin, own, address)) {
            for source in &narrowed.sources {
                let _ = messages.sent_address(&narrowed, source, |rank| buffers.get(rank as usize));
            }
        }
    }
}

/// Takes `input` as the records of two threads in each of two ranks, separated by pairs of 0xFF.
pub(crate) fn event_log(mut input: &[u8]) {
    let streams = [(); 4].map(|()| {
        let (stream, rest) = input.split_at(input.windows(2).position(|it| it == [0xFF; 2]).unwrap_or(input.len()));
        input = rest.get(2..).unwrap_or_default();
        stream
    });
    let replays =
        || -> Vec<Replay> { (0..).zip(streams.chunks(2)).map(|(rank, streams)| replay(streams, Some(rank))).collect() };
    let buffers: Result<Vec<_>, _> = replays().iter().map(|replay| Buffers::read(&replay.log)).collect();
    if let (Ok(messages), Ok(buffers)) =
        (Messages::build(Run { replays: replays(), ranks: 2, ..Run::default() }), buffers)
    {
        follow(&messages, &buffers);
    }
    if let Ok(timeline) = Timeline::build(Run { replays: replays(), ranks: 2, ..Run::default() }) {
        check(&timeline);
    }
}
