//! The output of `relive stats --json` for a trace of the library level.

use schemars::JsonSchema;
use serde::Serialize;
use std::collections::BTreeMap;

/// The accesses and requests of a trace of the library level.
#[derive(Debug, Serialize, JsonSchema)]
pub struct Stats {
    /// The trace's folder.
    pub trace: String,
    /// Tells this output from that for other traces.
    #[schemars(extend("const" = "library"))]
    pub level: &'static str,
    /// One part for each `relive record`.
    pub parts: Vec<PartStats>,
    /// The number of accesses to shared objects.
    pub accesses: u64,
    /// Bytes of the threads' records for each access.
    pub bytes_per_access: f64,
    /// The number of admitted requests.
    pub requests: u64,
    /// Bytes of the processors' records for each request.
    pub bytes_per_request: f64,
    /// All processes.
    pub processes: Vec<ProcessStats>,
    /// The threads that have a tape.
    pub threads: Vec<ThreadStats>,
    /// The RPC processors.
    pub processors: Vec<ProcessorStats>,
}

/// What one `relive record` has recorded.
#[derive(Debug, Serialize, JsonSchema)]
pub struct PartStats {
    /// The part's name.
    pub name: String,
    /// The name of its host.
    pub host: String,
    /// The recorded command, quoted for a shell.
    pub command: String,
    /// How it ended, such as `exited N`, `killed by SIGNAL` or `unfinished`.
    pub status: String,
}

/// One process.
#[derive(Debug, Serialize, JsonSchema)]
pub struct ProcessStats {
    /// Its number.
    pub process: usize,
    /// The name of its part.
    pub part: String,
    /// How it ended.
    pub status: String,
    /// Its command; null for a forked child.
    pub command: Option<String>,
}

/// One thread.
#[derive(Debug, Default, Serialize, JsonSchema)]
pub struct ThreadStats {
    /// Its name.
    pub name: String,
    /// The number of its process.
    pub process: usize,
    /// Its reads of shared objects.
    pub reads: u64,
    /// Its writes to shared objects.
    pub writes: u64,
    /// Those of the reads and writes that ended a poll.
    pub polls: u64,
    /// The number of its recorded values.
    pub values: u64,
    /// Bytes of its records.
    pub bytes: u64,
}

/// One RPC processor.
#[derive(Debug, Default, Serialize, JsonSchema)]
pub struct ProcessorStats {
    /// Its name.
    pub name: String,
    /// The number of its process.
    pub process: usize,
    /// Admitted requests by entry point.
    pub entry_points: BTreeMap<String, u64>,
    /// Requests without an identifier.
    pub unrecorded: u64,
    /// The number of notes of each kind.
    pub notes: BTreeMap<&'static str, u64>,
    /// Bytes of its records.
    pub bytes: u64,
}
