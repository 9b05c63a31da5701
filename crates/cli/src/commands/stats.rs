//! `relive stats`: the operations, bytes and contention of a recording, by thread and by process.

mod job;
mod library;

use crate::open::{self, Needs};
use crate::output::{self, Align};
use anyhow::Result;
use clap::Args;
use relive_dump::describe::status;
use relive_dump::end;
use relive_json::stats::{ProcessStats, Stats, ThreadStats};
use relive_order::kind::Family;
use relive_store::process_tree;
use relive_timeline::share;
use relive_trace::job::is_job;
use relive_trace::layout::CHUNK_HEADER_BYTES;
use relive_trace::manifest::Text;
use relive_trace::record::Record;
use relive_trace::recording::Recording;
use relive_trace::schedule::Entry as Scheduled;
use relive_trace::stream::ThreadStream;
use std::collections::BTreeMap;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

/// The number of threads listed without `--all`.
const THREADS_SHOWN: usize = 32;

/// Arguments of `relive stats`.
#[derive(Debug, Args)]
#[command(after_help = "Contention is the share of a thread's operations at which its Lamport clock jumped, because \
another thread had used the object in the meantime. RESULTS counts the stored results of such operations, and FAILED \
the attempts that failed, such as a trylock of a held lock. The process numbers are \
those that `relive replay --process` takes.")]
pub(crate) struct StatsArgs {
    /// The trace: a folder, a packed trace, or a name in the trace folder [default: the latest]
    trace: Option<PathBuf>,
    /// For an MPI job, show the threads of this rank instead of the list of ranks
    #[arg(long, value_name = "N")]
    rank: Option<u32>,
    /// List every thread, not only those with the most operations
    #[arg(long)]
    all: bool,
    /// Print one JSON object, which always lists every thread
    #[arg(long)]
    json: bool,
}

/// Prints the statistics of the trace and returns the exit status.
pub(super) fn run(options: &StatsArgs) -> Result<u8> {
    let folder = open::find(options.trace.as_deref())?;
    if options.rank.is_none() && is_job(&folder) {
        return job::run(&folder, options.json);
    }
    if options.rank.is_none() && relive_trace::library::is_library(&folder) {
        return library::run(&folder, options.json, if options.all { usize::MAX } else { THREADS_SHOWN });
    }
    let folder = open::select(folder, options.rank, Needs::Recorded)?;
    let recording = Recording::open(&folder)?;
    let stats = gather(&folder, &recording);
    if options.json {
        output::json(&stats)?;
    } else {
        let shown = if options.all { usize::MAX } else { THREADS_SHOWN };
        output::print(|out| print(out, &stats, shown))?;
    }
    Ok(0)
}

fn gather(folder: &Path, recording: &Recording) -> Stats {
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
        command: output::command(recording.manifest.command.iter().map(Text::as_os_str)),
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
    format!("{how}, {} the inputs", if recording.manifest.environment_recorded { "with" } else { "without" })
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

fn print(out: &mut dyn Write, stats: &Stats, shown: usize) -> io::Result<()> {
    writeln!(out, "trace       {}", relive_timeline::printable(stats.trace.clone()))?;
    writeln!(out, "command     {}", stats.command)?;
    writeln!(out, "status      {}", stats.status)?;
    writeln!(out, "recorded    {}", stats.recorded)?;
    let mut kinds: Vec<String> = stats.objects.iter().map(|(object, count)| format!("{count} {object}")).collect();
    if stats.objects_unknown > 0 || kinds.is_empty() {
        kinds.push(format!("{} not counted by kind", stats.objects_unknown));
    }
    writeln!(out, "operations  {} that order threads: {}", stats.operations, kinds.join(", "))?;
    writeln!(out, "contention  {:.1} % of them followed an operation of another thread", stats.contention * 100.0)?;
    writeln!(
        out,
        "bytes       {} in the threads' records ({:.3} per operation)",
        stats.bytes, stats.bytes_per_operation
    )?;
    writeln!(out, "on disk     {}, with any copies of programs and libraries", output::bytes(stats.disk_bytes))?;
    if let Some(switches) = stats.threads.iter().filter_map(|thread| thread.switches).reduce(|sum, more| sum + more) {
        writeln!(out, "switches    {switches}")?;
    }
    for (kind, count) in &stats.failures {
        writeln!(out, "failed      {} of {kind}", output::counted(*count, "attempt"))?;
    }
    if let Some(cut) = stats.cut {
        writeln!(out, "cut         at clock {cut}, where a process had to stop recording")?;
    }
    writeln!(out)?;
    print_threads(out, &stats.threads, shown)?;
    if stats.processes.len() > 1 {
        writeln!(out)?;
    }
    print_processes(out, &stats.processes)
}

fn print_threads(out: &mut dyn Write, threads: &[ThreadStats], shown: usize) -> io::Result<()> {
    let mut listed: Vec<_> = threads.iter().collect();
    if listed.len() > shown {
        listed.sort_by_key(|thread| (std::cmp::Reverse(thread.events), thread.index));
        listed.truncate(shown);
    }
    let rows: Vec<_> = listed
        .iter()
        .map(|thread| {
            [
                thread.name.clone(),
                thread.process.to_string(),
                thread.events.to_string(),
                thread.bytes.to_string(),
                format!("{:.1} %", thread.contention * 100.0),
                thread.results.to_string(),
                thread.failures.to_string(),
            ]
        })
        .collect();
    let right = |name| (name, Align::Right);
    let head = [
        ("THREAD", Align::Left),
        right("PROCESS"),
        right("OPERATIONS"),
        right("BYTES"),
        right("CONTENTION"),
        right("RESULTS"),
        right("FAILED"),
    ];
    output::columns(out, head, &rows)?;
    if threads.len() > listed.len() {
        writeln!(out, "and {} more; --all lists them", threads.len() - listed.len())?;
    }
    Ok(())
}

fn print_processes(out: &mut dyn Write, processes: &[ProcessStats]) -> io::Result<()> {
    // With a single process, the table would only repeat the summary.
    if processes.len() < 2 {
        return Ok(());
    }
    let rows: Vec<_> = processes
        .iter()
        .map(|process| {
            [
                process.index.to_string(),
                process.pid.to_string(),
                process.origin.clone(),
                process.threads.to_string(),
                process.operations.to_string(),
                process.bytes.to_string(),
                process.end.clone(),
                process.program.clone().unwrap_or_default(),
            ]
        })
        .collect();
    let right = |name| (name, Align::Right);
    let head = [
        right("PROCESS"),
        right("PID"),
        ("FROM", Align::Left),
        right("THREADS"),
        right("OPERATIONS"),
        right("BYTES"),
        ("END", Align::Left),
        ("PROGRAM", Align::Left),
    ];
    output::columns(out, head, &rows)
}
