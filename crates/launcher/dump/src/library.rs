//! `relive dump` of a trace of the library level: each tape, and then its records.

use crate::json::TapeRecord;
use crate::json_text;
use relive_library_session::{LibraryTrace, Tape};
use relive_processes::shell;
use relive_tape::header::Kind;
use relive_tape::rpc::{Check, Note};
use relive_tape::{access, rpc};
use serde_json::Value;
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fmt::Write as _;
use std::io::{self, Write};
use std::ops::RangeInclusive;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

/// A record's name and fields.
type Line = (&'static str, Vec<(&'static str, Value)>);

/// Whether `tape` belongs to the thread or processor `name`.
pub fn has_name(tape: &Tape, name: &str) -> bool {
    tape.header.kind != Kind::Process && tape.header.name() == name
}

/// The command line on a process tape; `None` for a forked child.
pub fn command_of(tape: &Tape) -> Option<String> {
    let words = tape.records.strip_suffix(b"\0").unwrap_or(&tape.records).split(|&byte| byte == 0);
    (tape.header.parent == 0).then(|| shell::command(words.map(OsStr::from_bytes)))
}

/// Writes the records with an index in `range`, of the threads and processors in `names`, or of all if that is empty.
///
/// # Errors
/// If `out` cannot be written.
pub fn write(
    out: &mut dyn Write,
    (trace, folder): (&LibraryTrace, &Path),
    names: &[String],
    range: &RangeInclusive<u64>,
    is_json: bool,
) -> io::Result<()> {
    let tapes = trace.tapes().iter().filter(|tape| names.is_empty() || names.iter().any(|name| has_name(tape, name)));
    if is_json {
        write!(out, "{{\"trace\":{},\"level\":\"library\",\"tapes\":[", json_text(&folder.to_string_lossy()))?;
    }
    for (position, tape) in tapes.enumerate() {
        let records = (0..).zip(lines(tape)).filter(|(index, _)| range.contains(index));
        if is_json {
            write!(out, "{}", if position == 0 { "\n" } else { ",\n" })?;
            write_json(out, trace, tape, records)?;
        } else {
            write_text(out, trace, tape, records)?;
        }
    }
    write!(out, "{}", if is_json { "]}\n" } else { "" })
}

fn write_text(
    out: &mut dyn Write,
    trace: &LibraryTrace,
    tape: &Tape,
    records: impl Iterator<Item = (u64, Line)>,
) -> io::Result<()> {
    match (tape.header.kind, command_of(tape)) {
        (Kind::Process, Some(command)) => {
            writeln!(out, "{} ({}): {command}", trace.describe(tape), tape.header.ending)?;
        }
        (Kind::Process, None) => writeln!(out, "{} ({}): forked", trace.describe(tape), tape.header.ending)?,
        _ => writeln!(out, "{}", trace.describe(tape))?,
    }
    for (index, (record, fields)) in records {
        write!(out, "{} {index} {record}", tape.header.name().escape_debug())?;
        for (name, value) in fields {
            match value {
                Value::String(text) => write!(out, " {name}={}", shell::word(text.as_ref()))?,
                number => write!(out, " {name}={number}")?,
            }
        }
        writeln!(out)?;
    }
    Ok(())
}

fn write_json(
    out: &mut dyn Write,
    trace: &LibraryTrace,
    tape: &Tape,
    records: impl Iterator<Item = (u64, Line)>,
) -> io::Result<()> {
    let kind = format!("{:?}", tape.header.kind).to_lowercase();
    let (name, process) = (json_text(&tape.header.name()), trace.process_number(tape));
    write!(out, "{{\"kind\":\"{kind}\",\"name\":{name},\"process\":{process},\"records\":[")?;
    for (position, (index, (record, fields))) in records.enumerate() {
        let record = TapeRecord { index, record, fields: fields.into_iter().collect() };
        write!(out, "{}{}", if position == 0 { "\n" } else { ",\n" }, json_text(&record))?;
    }
    write!(out, "]}}")
}

fn lines(tape: &Tape) -> Box<dyn Iterator<Item = Line> + '_> {
    let mut handlers = BTreeMap::new();
    match tape.header.kind {
        Kind::Process => Box::new(std::iter::empty()),
        Kind::Thread => Box::new(access::records(&tape.records).flatten().map(of_thread)),
        Kind::Processor => {
            Box::new(rpc::decode(&tape.records).flatten().map(move |it| of_processor(it, &mut handlers)))
        }
    }
}

fn hexadecimal(bytes: &[u8]) -> Value {
    let mut text = String::new();
    for byte in bytes {
        let _ = write!(text, "{byte:02x}");
    }
    text.into()
}

fn of_thread(record: access::Record<'_>) -> Line {
    match record {
        access::Record::Access(access::Access { version, readers, polled }) => {
            let fields = [("version", Some(version)), ("readers", readers), ("polled", polled)];
            let fields = fields.into_iter().filter_map(|(name, number)| Some((name, number?.into())));
            (if readers.is_some() { "write" } else { "read" }, fields.collect())
        }
        access::Record::Value(value) => ("value", vec![("bytes", hexadecimal(value.bytes()))]),
    }
}

fn of_check(check: Check) -> Line {
    match check {
        Check::Begin => ("checked", vec![]),
        Check::Bodies([request, reply]) => {
            ("checksums", vec![("of_request", request.into()), ("of_reply", reply.into())])
        }
        Check::Totals([requests, replies]) => {
            ("totals", vec![("of_requests", requests.content.into()), ("of_replies", replies.content.into())])
        }
        Check::Open(body, prefix) => (
            "open",
            vec![("body", body.into()), ("messages", prefix.messages.into()), ("checksum", prefix.content.into())],
        ),
    }
}

/// `handlers` counts the admissions of each entry point.
fn of_processor(record: rpc::Record, handlers: &mut BTreeMap<String, u64>) -> Line {
    match record {
        rpc::Record::Admitted { entry, method, request } => {
            let handler = *handlers.entry(entry.clone()).and_modify(|count| *count += 1).or_insert(1);
            let (entry, method, request) = (entry.into(), method.into(), request.to_string().into());
            ("admitted", vec![("entry", entry), ("handler", handler.into()), ("request", request), ("method", method)])
        }
        rpc::Record::Unrecorded(method) => ("unrecorded", vec![("method", method.into())]),
        rpc::Record::Peer(name) => ("peer", vec![("processor", name.into())]),
        rpc::Record::Answered { method, request } => {
            ("answered", vec![("request", request.to_string().into()), ("method", method.into())])
        }
        rpc::Record::Check(check) => of_check(check),
        rpc::Record::Details(task, details) => {
            let names: Vec<&str> = details.metadata.iter().map(|(name, _)| name.as_str()).collect();
            let fields = vec![
                ("task", task.to_string().into()),
                ("request", details.request.into()),
                ("bytes", hexadecimal(&details.bytes)),
                ("metadata", names.join(",").into()),
            ];
            ("details", fields)
        }
        rpc::Record::Note(task, note) => {
            let ((record, names), (_, numbers, bytes)) = (note.names(), note.parts());
            let mut fields = vec![("task", task.to_string().into())];
            fields.extend(names.iter().copied().zip(numbers.into_iter().map(Value::from)));
            match note {
                Note::Value(_) => fields.push(("bytes", hexadecimal(bytes))),
                _ if !bytes.is_empty() => fields.push(("message", String::from_utf8_lossy(bytes).into())),
                _ => {}
            }
            (record, fields)
        }
    }
}
