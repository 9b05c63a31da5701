//! `relive dump`: prints the records of a trace as text or JSON. Both formats are stable.
//!
//! Each record is one line and is written as soon as it is decoded, because the text of a large trace would not fit in
//! memory.

mod library;
mod schedule;

use crate::describe::end;
use crate::open::{self, Needs};
use crate::output;
use anyhow::{Result, bail};
use clap::{Args, ValueEnum};
use relive_store::process_tree;
use relive_trace::record::{Record, name_of};
use relive_trace::recording::Recording;
use relive_trace::stream::{Entry, ThreadStream};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

/// Arguments of `relive dump`.
#[derive(Debug, Args)]
#[command(
    after_help = "Each line is THREAD EVENT CLOCK RECORD FIELD=VALUE…: the thread's name, the number of the event \
that the record belongs to (counted from 0), and the thread's Lamport clock there (for a pair record, the event's \
timestamp). An event without a line has the timestamp of the thread's previous event plus one. Lines that describe \
processes and threads come before their records. At the library level each line is OWNER INDEX RECORD \
FIELD=VALUE…, and --thread also takes the name of an RPC processor."
)]
pub(crate) struct DumpArgs {
    /// The trace: a folder, a packed trace, or a name in the trace folder [default: the latest]
    trace: Option<PathBuf>,
    /// For an MPI job, the rank to print
    #[arg(long, value_name = "N")]
    rank: Option<u32>,
    /// Only this thread, by name such as 0.1; may be repeated
    #[arg(long, value_name = "NAME")]
    thread: Vec<String>,
    /// Only the records of this event number and later
    #[arg(long, value_name = "N")]
    from: Option<u64>,
    /// Only the records of this event number and earlier
    #[arg(long, value_name = "N")]
    to: Option<u64>,
    /// Only records of this kind; may be repeated
    #[arg(long, value_enum, value_name = "RECORD")]
    kind: Vec<RecordKind>,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

/// The kinds of record. The variant names are the values of `--kind`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
enum RecordKind {
    /// An event at which the clock jumped, because it followed another thread's event
    Pair,
    /// A hash of the events so far, which the replay checks
    Hash,
    /// A result that the order of events does not determine
    Value,
    /// Consecutive failed attempts, such as trylock calls
    Run,
    /// The thread ran a once routine or static initialiser
    Won,
    /// A signal handler ran
    Signal,
    /// The thread was cancelled
    Cancelled,
    /// A wait for another thread, in the derived order
    Wait,
    /// The previous event began an operation on a stdio stream
    Stream,
    /// The previous system call or event was on standard output or error
    Print,
    /// A lock depends on another thread's event that is too old to make the clock jump
    #[value(name = "behind")]
    Dependency,
    /// From here on, every new dependency of a lock on another thread is stored
    Own,
    /// From here on, dependencies of locks on old events of other threads may be omitted
    #[value(name = "untold")]
    DepsPartial,
    /// A lock's clock jumped further than its dependency requires
    Older,
    /// The number of events on objects of one kind
    Tally,
    /// The next events are ordered instructions or futex calls
    Atomics,
    /// A system call
    Call,
    /// The thread's process came under the serial scheduler
    Start,
    /// The serial scheduler let the thread run
    Resume,
    /// The serial scheduler switched the thread out inside a call
    Block,
    /// The serial scheduler switched the thread out before an instruction
    Preempt,
    /// The serial scheduler delivered a signal before an instruction
    Interrupt,
    /// A time at which the trace can be trimmed
    Mark,
    /// The first of the stores that stay in the store buffer during a preemption
    Buffer,
}

impl RecordKind {
    fn of(record: &Record) -> Self {
        match record {
            Record::ClockJump { .. } => Self::Pair,
            Record::Hash(_) => Self::Hash,
            Record::Value(_) => Self::Value,
            Record::Run { .. } => Self::Run,
            Record::Won { .. } => Self::Won,
            Record::Signal { .. } => Self::Signal,
            Record::Cancelled { .. } => Self::Cancelled,
            Record::Wait { .. } => Self::Wait,
            Record::Stream => Self::Stream,
            Record::Print(_) => Self::Print,
            Record::Dependency { .. } => Self::Dependency,
            Record::DepsComplete => Self::Own,
            Record::DepsPartial => Self::DepsPartial,
            Record::Older { .. } => Self::Older,
            Record::Tally { .. } => Self::Tally,
            Record::Atomics { .. } => Self::Atomics,
            Record::Call { .. } => Self::Call,
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Pair => "pair",
            Self::Hash => "hash",
            Self::Value => "value",
            Self::Run => "run",
            Self::Won => "won",
            Self::Signal => "signal",
            Self::Cancelled => "cancelled",
            Self::Wait => "wait",
            Self::Stream => "stream",
            Self::Print => "print",
            Self::Dependency => "behind",
            Self::Own => "own",
            Self::DepsPartial => "untold",
            Self::Older => "older",
            Self::Tally => "tally",
            Self::Atomics => "atomics",
            Self::Call => "call",
            Self::Start => "start",
            Self::Resume => "resume",
            Self::Block => "block",
            Self::Preempt => "preempt",
            Self::Interrupt => "interrupt",
            Self::Mark => "mark",
            Self::Buffer => "buffer",
        }
    }
}

/// The names and values of a record's fields, in the order of the text format.
type Fields = Vec<(&'static str, Value)>;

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

struct Filter {
    threads: Option<BTreeSet<u32>>,
    events: std::ops::RangeInclusive<u64>,
    kinds: Vec<RecordKind>,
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

/// Prints the records that match the options, and returns the exit status.
pub(super) fn run(options: &DumpArgs) -> Result<u8> {
    let folder = open::find(options.trace.as_deref())?;
    let events = options.from.unwrap_or(0)..=options.to.unwrap_or(u64::MAX);
    if options.rank.is_none() && relive_trace::library::is_library(&folder) {
        if !options.kind.is_empty() {
            bail!("dump {}: --kind does not work for a trace of --level library; filter with grep", folder.display());
        }
        return library::run(&folder, &options.thread, &events, options.json);
    }
    let folder = open::select(folder, options.rank, Needs::Recorded)?;
    let recording = Recording::open(&folder)?;
    let filter = Filter {
        threads: if options.thread.is_empty() { None } else { Some(named(&recording, &options.thread)?) },
        events,
        kinds: options.kind.clone(),
    };
    if options.json {
        let trace = folder.to_string_lossy().into_owned();
        output::print(|out| print_json(out, &trace, (&recording, &folder), &filter))?;
    } else {
        output::print(|out| print_text(out, (&recording, &folder), &filter))?;
    }
    Ok(0)
}

fn named(recording: &Recording, names: &[String]) -> Result<BTreeSet<u32>> {
    let mut found = BTreeSet::new();
    for name in names {
        match recording.threads().find(|thread| recording.name(thread.index) == *name) {
            Some(thread) => found.insert(thread.index),
            None => bail!("dump thread {name}: no such thread; `relive stats --all` lists them"),
        };
    }
    Ok(found)
}

fn print_text(out: &mut dyn Write, (recording, folder): (&Recording, &Path), filter: &Filter) -> io::Result<()> {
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
        writeln!(out, "{name} thread{}", text(&thread_fields(recording, thread)))?;
        for line in filter.lines(thread) {
            writeln!(out, "{name} {} {} {}{}", line.event, line.clock, line.kind.name(), text(&line.fields))?;
        }
    }
    Ok(())
}

fn print_json(
    out: &mut dyn Write,
    trace: &str,
    (recording, folder): (&Recording, &Path),
    filter: &Filter,
) -> io::Result<()> {
    let processes = recording.processes().zip(process_tree::members(recording, folder)).map(|(process, member)| {
        json!({
            "index": process.index,
            "pid": process.pid,
            "parent": member.origin.parent(),
            "origin": member.origin.to_string(),
            "program": member.program.map(|path| path.to_string_lossy().into_owned()),
            "threads": process.threads,
            "end": end(process.end),
        })
    });
    let processes: Vec<Value> = processes.collect();
    let threads: Vec<Value> = filter
        .threads(recording)
        .map(|thread| {
            let mut fields = vec![("name", recording.name(thread.index).into())];
            fields.extend(thread_fields(recording, thread));
            object(fields)
        })
        .collect();
    write!(out, "{{\"trace\":{},\"processes\":{},", json!(trace), json!(processes))?;
    write!(out, "\"threads\":{},\"records\":[", json!(threads))?;
    let mut separator = "\n";
    for thread in filter.threads(recording) {
        let name = recording.name(thread.index);
        for line in filter.lines(thread) {
            let mut fields = vec![
                ("thread", name.as_str().into()),
                ("event", line.event.into()),
                ("clock", line.clock.into()),
                ("record", line.kind.name().into()),
            ];
            fields.extend(line.fields);
            write!(out, "{separator}{}", object(fields))?;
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

fn thread_fields(recording: &Recording, thread: &ThreadStream) -> Fields {
    vec![
        ("index", thread.index.into()),
        ("process", recording.process_of(thread.index).map(|process| process.index).into()),
        ("events", thread.events.into()),
        ("start_clock", thread.start_clock.into()),
        ("end_clock", thread.clock.into()),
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

fn object(fields: Fields) -> Value {
    Value::Object(fields.into_iter().map(|(name, value)| (name.to_owned(), value)).collect())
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
