//! The records of a trace as text or JSON, for `relive dump`. Both formats are stable.
//!
//! Each record is one line and is written as soon as it is decoded, because the text of a large trace would not fit in
//! memory.

pub mod describe;
pub mod json;
mod kind;
pub mod library;
mod schedule;

pub use kind::RecordKind;
use relive_debuginfo::printable::printable_json;
use relive_store::process_tree;
use relive_trace::layout::stop;
use relive_trace::record::{Record, name_of};
use relive_trace::recording::{End, Recording};
use relive_trace::stream::{Entry, ThreadStream};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::io::{self, Write};
use std::path::Path;

/// The names and values of a record's fields, in the order of the text format.
type Fields = Vec<(&'static str, Value)>;

/// `value` as JSON, with the program's unprintable characters escaped.
fn json_text(value: &impl serde::Serialize) -> String {
    printable_json(&json!(value).to_string())
}

/// One line of the dump.
struct Line {
    event: u64,
    clock: u64,
    kind: RecordKind,
    fields: Fields,
}

impl Line {
    fn of(entry: &Entry) -> Self {
        let (kind, fields) = (RecordKind::of(&entry.record), record_fields(&entry.record));
        Self { event: entry.event, clock: time(entry), kind, fields }
    }
}

/// Which records a dump shows.
#[derive(Debug)]
pub struct Filter {
    /// The indices of the threads; `None` for all.
    pub threads: Option<BTreeSet<u32>>,
    /// The numbers of the events.
    pub events: std::ops::RangeInclusive<u64>,
    /// The kinds of record; empty for all.
    pub kinds: Vec<RecordKind>,
}

impl Filter {
    /// The wanted lines of a thread: its records and its schedule, merged by event number.
    fn lines<'a>(&'a self, thread: &'a ThreadStream) -> impl Iterator<Item = Line> + 'a {
        let wants =
            |event: u64, kind| self.events.contains(&event) && (self.kinds.is_empty() || self.kinds.contains(&kind));
        let records = thread.entries().filter(move |entry| wants(entry.event, RecordKind::of(&entry.record)));
        let mut records = records.map(|entry| Line::of(&entry)).peekable();
        let mut switches = schedule::lines(thread).filter(move |line| wants(line.event, line.kind)).peekable();
        std::iter::from_fn(move || {
            let next = records.peek().map_or(u64::MAX, |record| record.event);
            switches.next_if(|switch| switch.event <= next).or_else(|| records.next())
        })
    }

    fn threads<'a>(&self, recording: &'a Recording) -> impl Iterator<Item = &'a ThreadStream> {
        recording.threads().filter(|thread| self.threads.as_ref().is_none_or(|wanted| wanted.contains(&thread.index)))
    }
}

/// How the recording of a process ended, in a few words.
pub fn end(end: End) -> String {
    match end {
        End::Live => "live".to_owned(),
        End::Exited { code, .. } => format!("exited {code}"),
        End::Executed { .. } => "executed".to_owned(),
        End::Stopped { reason, .. } => match reason {
            stop::NO_SPACE => "stopped: no space".to_owned(),
            stop::NO_LAUNCHER => "stopped: no launcher".to_owned(),
            stop::CLOSED => "stopped: recording closed".to_owned(),
            stop::REFUSED => "stopped: refused".to_owned(),
            stop::LIMIT => "stopped: limit".to_owned(),
            stop::FILE_SIZE => "stopped: file size".to_owned(),
            stop::DESCRIPTORS => "stopped: descriptors".to_owned(),
            stop::NO_MEMORY => "stopped: no memory".to_owned(),
            stop::INTERNAL_ERROR => "stopped: internal error".to_owned(),
            stop::STALLED => "stopped: launcher stalled".to_owned(),
            other => format!("stopped: reason {other}"),
        },
    }
}

/// Writes a line for each process, and then each thread with its records.
///
/// # Errors
/// If `out` cannot be written.
pub fn write_text(out: &mut dyn Write, (recording, folder): (&Recording, &Path), filter: &Filter) -> io::Result<()> {
    for (process, member) in recording.processes().zip(process_tree::members(recording, folder)) {
        let (index, pid) = (process.index, process.pid);
        let (origin, threads, end) = (member.origin.to_string(), process.threads.len(), end(process.end));
        write!(out, "process {index} pid={pid} from={origin:?} threads={threads} end={end:?}")?;
        match member.program {
            Some(program) => writeln!(out, " program={:?}", program.to_string_lossy())?,
            None => writeln!(out)?,
        }
    }
    for thread in filter.threads(recording) {
        let name = recording.name(thread.index);
        writeln!(out, "{name} thread{}", text(&thread_fields(&describe_thread(recording, thread))))?;
        for line in filter.lines(thread) {
            writeln!(out, "{name} {} {} {}{}", line.event, line.clock, line.kind.name(), text(&line.fields))?;
        }
    }
    Ok(())
}

/// Writes the same as one JSON object, in which `trace` names the trace.
///
/// # Errors
/// If `out` cannot be written.
pub fn write_json(
    out: &mut dyn Write,
    trace: &str,
    (recording, folder): (&Recording, &Path),
    filter: &Filter,
) -> io::Result<()> {
    let processes =
        recording.processes().zip(process_tree::members(recording, folder)).map(|(process, member)| json::Process {
            index: process.index,
            pid: process.pid,
            parent: member.origin.parent(),
            origin: member.origin.to_string(),
            program: member.program.map(|path| path.to_string_lossy().into_owned()),
            threads: &process.threads,
            end: end(process.end),
        });
    let processes: Vec<_> = processes.collect();
    let threads: Vec<_> = filter.threads(recording).map(|thread| describe_thread(recording, thread)).collect();
    write!(out, "{{\"trace\":{},\"processes\":{},", json_text(&trace), json_text(&processes))?;
    write!(out, "\"threads\":{},\"records\":[", json!(threads))?;
    let mut separator = "\n";
    for thread in filter.threads(recording) {
        let name = recording.name(thread.index);
        for Line { event, clock, kind, fields } in filter.lines(thread) {
            let record =
                json::Record { thread: &name, event, clock, record: kind, fields: fields.into_iter().collect() };
            write!(out, "{separator}{}", json_text(&record))?;
            separator = ",\n";
        }
    }
    writeln!(out, "\n]}}")
}

/// The CLOCK column. A `Record::Pair` is an event, so this is its timestamp. Any other record lies between two events,
/// so this is the thread's clock at that point.
fn time(entry: &Entry) -> u64 {
    match entry.record {
        Record::ClockJump { extra } => entry.clock.saturating_add(extra).saturating_add(1),
        _ => entry.clock,
    }
}

fn describe_thread(recording: &Recording, thread: &ThreadStream) -> json::Thread {
    json::Thread {
        name: recording.name(thread.index),
        index: thread.index,
        process: recording.process_of(thread.index).map(|process| process.index),
        events: thread.events,
        start_clock: thread.start_clock,
        end_clock: thread.clock,
        finished: thread.finished,
    }
}

fn thread_fields(thread: &json::Thread) -> Fields {
    vec![
        ("index", thread.index.into()),
        ("process", thread.process.into()),
        ("events", thread.events.into()),
        ("start_clock", thread.start_clock.into()),
        ("end_clock", thread.end_clock.into()),
        ("finished", thread.finished.into()),
    ]
}

fn record_fields(record: &Record) -> Fields {
    match *record {
        Record::ClockJump { extra } => vec![("extra", extra.into())],
        Record::Hash(hash) => vec![("hash", format!("{hash:08x}").into())],
        Record::Value(value) => vec![("value", value.into())],
        Record::Run { kind, result, count } => {
            vec![("kind", kind.name().into()), ("result", result.into()), ("count", count.into())]
        }
        Record::Won { key, attempt } => vec![("key", format!("{key:#x}").into()), ("attempt", attempt.into())],
        Record::Signal { number, calls } => vec![("number", number.into()), ("calls", calls.into())],
        Record::Cancelled { calls } => vec![("calls", calls.into())],
        Record::Wait { thread, events } => vec![("for_thread", thread.into()), ("for_events", events.into())],
        Record::Stream | Record::DepsComplete | Record::DepsPartial => Vec::new(),
        Record::Print(print) => vec![("which", print.name().into())],
        Record::Dependency { gap } | Record::Older { gap } => vec![("gap", gap.into())],
        Record::Atomics { count } => vec![("count", count.into())],
        Record::Tally { family, count } => vec![("family", family.name().into()), ("count", count.into())],
        Record::Call { number, result, bytes, .. } => {
            let known = relive_syscall_table::find(number.into()).map(|call| call.name).or_else(|| name_of(number));
            let name = known.map_or_else(|| number.to_string(), str::to_owned);
            vec![("name", name.into()), ("result", result.into()), ("bytes", bytes.into())]
        }
    }
}

/// Formats each field as ` name=value`. Strings are not quoted.
fn text(fields: &Fields) -> String {
    let mut text = String::new();
    for (name, value) in fields {
        let _ = match value {
            Value::String(value) => write!(text, " {name}={value}"),
            other => write!(text, " {name}={other}"),
        };
    }
    text
}
