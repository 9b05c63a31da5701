//! Counts the operations, bytes and failed attempts of a recording.

use super::{ProcessStats, Stats, ThreadStats};
use relive_dump::describe::status;
use relive_dump::end;
use relive_order::kind::Family;
use relive_processes::shell;
use relive_store::process_tree;
use relive_timeline::share;
use relive_trace::layout::CHUNK_HEADER_BYTES;
use relive_trace::manifest::Text;
use relive_trace::record::Record;
use relive_trace::recording::Recording;
use relive_trace::schedule::Entry as Scheduled;
use relive_trace::stream::ThreadStream;
use std::collections::BTreeMap;
use std::path::Path;

/// The statistics of the trace in `folder`.
pub fn gather(folder: &Path, recording: &Recording) -> Stats {
    let mut failures = BTreeMap::new();
    let mut objects = BTreeMap::new();
    let mut counted = 0;
    let mut threads = Vec::new();
    for process in recording.processes() {
        for stream in process.threads.iter().filter_map(|&index| recording.thread(index)) {
            threads.push(thread(recording.name(stream.index), process.index, stream, &mut failures));
            counted += tally(stream, &mut objects);
        }
    }
    threads.sort_by_key(|thread| thread.index);
    let operations: u64 = threads.iter().map(|thread| thread.events).sum();
    let bytes = threads.iter().map(|thread| thread.bytes).sum();
    let jumps: u64 = threads.iter().map(|thread| thread.jumps).sum();
    let processes = recording.processes().zip(process_tree::members(recording, folder)).map(|(process, member)| {
        let own = || threads.iter().filter(|thread| thread.process == process.index);
        ProcessStats {
            index: process.index,
            pid: process.pid,
            parent: member.origin.parent(),
            origin: member.origin.to_string(),
            program: member.program.map(|path| path.to_string_lossy().into_owned()),
            threads: process.threads.len(),
            operations: own().map(|thread| thread.events).sum(),
            bytes: own().map(|thread| thread.bytes).sum(),
            end: end(process.end),
        }
    });
    Stats {
        trace: folder.to_string_lossy().into_owned(),
        command: shell::command(recording.manifest.command.iter().map(Text::as_os_str)),
        status: status(&recording.manifest),
        recorded: how_recorded(recording, &threads),
        operations,
        bytes,
        bytes_per_operation: share(bytes, operations),
        contention: share(jumps, operations),
        disk_bytes: disk_bytes(folder),
        processes: processes.collect(),
        threads,
        objects,
        objects_unknown: operations - counted,
        failures,
        cut: recording.cut(),
    }
}

fn how_recorded(recording: &Recording, threads: &[ThreadStats]) -> String {
    let how = match threads.iter().filter(|thread| thread.switches.is_some()).count() {
        0 => "in parallel",
        serial if serial == threads.len() => "one thread at a time",
        _ => "one thread at a time in some processes",
    };
    let with = if recording.manifest.environment_recorded { "with" } else { "without" };
    let blanked = if recording.manifest.scrubbed { ", and packed with letters x in place of secrets" } else { "" };
    format!("{how}, {with} the inputs{blanked}")
}

fn thread(
    name: String,
    process: u32,
    stream: &ThreadStream,
    failures: &mut BTreeMap<&'static str, u64>,
) -> ThreadStats {
    let bytes =
        (stream.stream.len() + stream.schedule.len()) as u64 + u64::from(stream.chunks) * u64::from(CHUNK_HEADER_BYTES);
    let (index, events, finished) = (stream.index, stream.stored_events(), stream.finished);
    let mut stats = ThreadStats { name, index, process, events, bytes, finished, ..ThreadStats::default() };
    for entry in stream.entries() {
        match entry.record {
            Record::ClockJump { .. } => stats.jumps += 1,
            Record::Value(_) => stats.results += 1,
            Record::Run { kind, count, .. } => {
                stats.runs += 1;
                stats.failures += u64::from(count);
                *failures.entry(kind.name()).or_default() += u64::from(count);
            }
            Record::Won { .. } => stats.once += 1,
            Record::Signal { .. } | Record::Cancelled { .. } => stats.signals += 1,
            Record::Hash(_)
            | Record::Wait { .. }
            | Record::Stream
            | Record::Print(_)
            | Record::Dependency { .. }
            | Record::DepsComplete
            | Record::DepsPartial
            | Record::Older { .. }
            | Record::Tally { .. }
            | Record::Atomics { .. }
            | Record::Call { .. } => {}
        }
    }
    let count = |is_wanted: fn(&Scheduled) -> bool| stream.schedule().filter(is_wanted).count() as u64;
    stats.signals += count(|entry| matches!(entry, Scheduled::Signal(..)));
    let switches = count(|entry| matches!(entry, Scheduled::Wait(_) | Scheduled::Preempt(..)));
    stats.switches = (!stream.schedule.is_empty()).then_some(switches);
    stats.contention = share(stats.jumps, events);
    stats
}

/// Adds a thread's operations to `objects`, by kind of object. Returns how many were classified: those up to the last
/// tally record.
fn tally(stream: &ThreadStream, objects: &mut BTreeMap<&'static str, u64>) -> u64 {
    // The tally of a restored thread includes events from before the trace.
    if stream.restored_at().is_some() {
        return 0;
    }
    let (mut up_to, mut others) = (0, 0);
    for entry in stream.entries() {
        if let Record::Tally { family, count } = entry.record {
            *objects.entry(family.name()).or_default() += u64::from(count);
            others += u64::from(count);
            up_to = entry.event;
        }
    }
    // A thread that used only mutexes writes no tally record.
    if others == 0 && stream.finished {
        up_to = stream.events;
    }

    let mutexes = up_to.saturating_sub(others);
    if mutexes > 0 {
        *objects.entry(Family::Mutex.name()).or_default() += mutexes;
    }
    up_to
}

fn disk_bytes(folder: &Path) -> u64 {
    let files = std::fs::read_dir(folder).into_iter().flatten().flatten();
    files.filter_map(|file| file.metadata().ok()).map(|metadata| metadata.len()).sum()
}
