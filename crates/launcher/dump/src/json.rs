//! The types of `relive dump --json`. Their doc comments are the descriptions in `docs/dump.schema.json` and
//! `docs/dump-library.schema.json`.
//!
//! A dump may not fit in memory, so [`Dump`], [`LibraryDump`] and their tapes are never built: the writers print those
//! keys themselves, and serialise one part at a time.

use crate::RecordKind;
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::Value;
use std::collections::BTreeMap;

/// The records of a program's trace, or of one rank's.
#[derive(Debug, Serialize, JsonSchema)]
pub struct Dump<'a> {
    /// The trace's folder.
    trace: &'a str,
    /// All process images.
    processes: Vec<Process<'a>>,
    /// The threads that were asked for.
    threads: Vec<Thread>,
    /// Their records, one thread after the other.
    records: Vec<Record<'a>>,
}

/// A process image.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Process<'a> {
    /// Its number, as `--process` takes it.
    pub(crate) index: u32,
    /// Its process id in the recording.
    pub(crate) pid: u32,
    /// The process image that created it.
    pub(crate) parent: Option<u32>,
    /// How: `start`, `fork of N`, `spawn of N`, `child of N` or `exec of N`.
    pub(crate) origin: String,
    /// The path of its program, if that is known.
    pub(crate) program: Option<String>,
    /// The indices of its threads.
    pub(crate) threads: &'a [u32],
    /// How its recording ended: `live`, `exited N`, `executed` or `stopped: REASON`.
    pub(crate) end: String,
}

/// A thread.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Thread {
    /// Its name, such as `0.1`.
    pub(crate) name: String,
    /// Its index in the recording.
    pub(crate) index: u32,
    /// The number of its process.
    pub(crate) process: Option<u32>,
    /// The number of its events.
    pub(crate) events: u64,
    /// Its Lamport clock at its start.
    pub(crate) start_clock: u64,
    /// Its clock at the end of its records.
    pub(crate) end_clock: u64,
    /// It has finished.
    pub(crate) finished: bool,
}

/// A record of a thread. It has further keys, which depend on its kind, and are those of the text format.
#[derive(Debug, Serialize, JsonSchema)]
#[expect(clippy::struct_field_names, reason = "they are the keys")]
pub(crate) struct Record<'a> {
    /// The thread's name.
    pub(crate) thread: &'a str,
    /// The number of the event at which it lies.
    pub(crate) event: u64,
    /// The timestamp of a `pair`; for any other record, the thread's clock at that point.
    pub(crate) clock: u64,
    /// Its kind.
    pub(crate) record: RecordKind,
    #[serde(flatten)]
    pub(crate) fields: BTreeMap<&'static str, Value>,
}

/// The records of a trace of the library level.
#[derive(Debug, Serialize, JsonSchema)]
pub struct LibraryDump {
    /// The trace's folder.
    trace: String,
    /// Tells this output from that for other traces.
    #[schemars(extend("const" = "library"))]
    level: String,
    /// The tapes that were asked for.
    tapes: Vec<Tape>,
}

/// The tape of a process, a thread or an RPC processor.
#[derive(Debug, Serialize, JsonSchema)]
struct Tape {
    /// Whose tape it is.
    #[schemars(extend("enum" = ["process", "thread", "processor"]))]
    kind: String,
    /// Its name.
    name: String,
    /// The number of its process.
    process: usize,
    /// Its records. The tape of a process has none.
    records: Vec<TapeRecord>,
}

/// A record of a tape. It has further keys, which depend on its kind, and are those of the text format.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct TapeRecord {
    /// Its position on the tape, from 0.
    pub(crate) index: u64,
    /// Its kind, such as `read`, `write` or `admitted`.
    pub(crate) record: &'static str,
    #[serde(flatten)]
    pub(crate) fields: BTreeMap<&'static str, Value>,
}
