//! `relive stats` of a trace of the library level.

use crate::output::{self, Align};
use anyhow::Result;
use relive_dump::describe::status_of_part;
use relive_dump::library::command_of;
use relive_json::stats::library::{PartStats, ProcessStats, ProcessorStats, Stats, ThreadStats};
use relive_library_session::{LibraryTrace, Tape};
use relive_tape::header::Kind;
use relive_tape::{access, part_id, rpc};
use relive_trace::manifest::Text;
use std::io::{self, Write};
use std::path::Path;

/// Prints the statistics. The table of threads has at most `shown` rows.
pub(super) fn run(folder: &Path, is_json: bool, shown: usize) -> Result<u8> {
    let stats = gather(&LibraryTrace::open(folder)?);
    if is_json { output::json(&stats) } else { output::print(|out| print(out, &stats, shown)) }?;
    Ok(0)
}

#[expect(clippy::cast_precision_loss, reason = "the ratio is shown with two digits")]
fn gather(trace: &LibraryTrace) -> Stats {
    let threads: Vec<_> = trace.of_kind(Kind::Thread).map(|tape| of_thread(trace, tape)).collect();
    let processors: Vec<_> = trace.of_kind(Kind::Processor).map(|tape| of_processor(trace, tape)).collect();
    let accesses = threads.iter().map(|thread| thread.reads + thread.writes).sum();
    let requests = processors.iter().flat_map(|processor| processor.entry_points.values()).sum();
    let ratio = |bytes: u64, count: u64| if count == 0 { 0.0 } else { bytes as f64 / count as f64 };
    let part_of = |tape: &Tape| trace.parts().iter().find(|part| part_id(&part.name) == tape.header.part);
    let processes = trace.of_kind(Kind::Process).map(|tape| ProcessStats {
        process: trace.process_number(tape),
        part: part_of(tape).map_or_default(|part| part.name.clone()),
        status: tape.header.ending.to_string(),
        command: command_of(tape),
    });
    let parts = trace.parts().iter().map(|part| PartStats {
        name: part.name.clone(),
        host: part.host.clone(),
        command: output::command(part.command.iter().map(Text::as_os_str)),
        status: status_of_part(part),
    });
    Stats {
        trace: trace.folder().to_string_lossy().into_owned(),
        level: "library",
        parts: parts.collect(),
        accesses,
        bytes_per_access: ratio(threads.iter().map(|thread| thread.bytes).sum(), accesses),
        requests,
        bytes_per_request: ratio(processors.iter().map(|processor| processor.bytes).sum(), requests),
        processes: processes.collect(),
        threads,
        processors,
    }
}

fn of_thread(trace: &LibraryTrace, tape: &Tape) -> ThreadStats {
    let (name, process) = (tape.header.name().to_owned(), trace.process_number(tape));
    let mut stats = ThreadStats { name, process, bytes: tape.header.length, ..ThreadStats::default() };
    for record in access::records(&tape.records).flatten() {
        match record {
            access::Record::Access(access) => {
                *if access.readers.is_some() { &mut stats.writes } else { &mut stats.reads } += 1;
                stats.polls += u64::from(access.polled.is_some());
            }
            access::Record::Value(_) => stats.values += 1,
        }
    }
    stats
}

fn of_processor(trace: &LibraryTrace, tape: &Tape) -> ProcessorStats {
    let (name, process) = (tape.header.name().to_owned(), trace.process_number(tape));
    let mut stats = ProcessorStats { name, process, bytes: tape.header.length, ..ProcessorStats::default() };
    for record in rpc::decode(&tape.records).flatten() {
        match record {
            rpc::Record::Admitted { entry, .. } => *stats.entry_points.entry(entry).or_default() += 1,
            rpc::Record::Unrecorded(_) => stats.unrecorded += 1,
            rpc::Record::Note(_, note) => *stats.notes.entry(note.names().0).or_default() += 1,
            rpc::Record::Peer(_) | rpc::Record::Answered { .. } | rpc::Record::Check(_) | rpc::Record::Details(..) => {}
        }
    }
    stats
}

fn print(out: &mut dyn Write, stats: &Stats, shown: usize) -> io::Result<()> {
    use Align::{Left, Right};
    let text = |text: &str| text.escape_debug().to_string();
    writeln!(out, "{}, recorded at the library level", relive_timeline::printable(stats.trace.clone()))?;
    if !stats.threads.is_empty() {
        writeln!(out, "{} accesses to shared objects, {:.2} bytes each", stats.accesses, stats.bytes_per_access)?;
    }
    if !stats.processors.is_empty() {
        writeln!(out, "{}, {:.2} bytes each", output::counted(stats.requests, "request"), stats.bytes_per_request)?;
    }
    let rows = stats.parts.iter().map(|it| [text(&it.name), text(&it.host), it.status.clone(), it.command.clone()]);
    table(out, [("PART", Left), ("HOST", Left), ("STATUS", Left), ("COMMAND", Left)], rows)?;
    let rows = stats.processes.iter().map(|it| {
        [it.process.to_string(), text(&it.part), it.status.clone(), it.command.clone().unwrap_or("(forked)".to_owned())]
    });
    table(out, [("PROCESS", Right), ("PART", Left), ("STATUS", Left), ("COMMAND", Left)], rows)?;
    let rows = stats.threads.iter().take(shown).map(|it| {
        let [reads, writes, polls, values, bytes] =
            [it.reads, it.writes, it.polls, it.values, it.bytes].map(|n| n.to_string());
        [it.process.to_string(), text(&it.name), reads, writes, polls, values, bytes]
    });
    let counts = ["READS", "WRITES", "POLLS", "VALUES", "BYTES"].map(|name| (name, Right));
    table(out, [("PROCESS", Right), ("THREAD", Left), counts[0], counts[1], counts[2], counts[3], counts[4]], rows)?;
    if stats.threads.len() > shown {
        writeln!(out, "and {} more threads; --all lists them", stats.threads.len() - shown)?;
    }
    let rows = stats.processors.iter().map(|it| {
        let entries = it.entry_points.iter().map(|(entry, count)| format!("{} {count}", text(entry)));
        let entries = entries.collect::<Vec<_>>().join(", ");
        let [unrecorded, notes, bytes] = [it.unrecorded, it.notes.values().sum(), it.bytes].map(|n| n.to_string());
        [it.process.to_string(), text(&it.name), unrecorded, notes, bytes, entries]
    });
    let counts = ["UNRECORDED", "NOTES", "BYTES"].map(|name| (name, Right));
    table(out, [("PROCESS", Right), ("PROCESSOR", Left), counts[0], counts[1], counts[2], ("REQUESTS", Left)], rows)
}

/// Prints a blank line and a table, or nothing if there are no rows.
fn table<const N: usize>(
    out: &mut dyn Write,
    head: [(&str, Align); N],
    rows: impl Iterator<Item = [String; N]>,
) -> io::Result<()> {
    let rows: Vec<_> = rows.collect();
    if rows.is_empty() {
        return Ok(());
    }
    writeln!(out)?;
    output::columns(out, head, &rows)
}
