//! The output of `relive ls --json`.

use schemars::JsonSchema;
use serde::Serialize;
use std::time::SystemTime;

/// The traces in the trace folder.
#[derive(Debug, Serialize, JsonSchema)]
pub struct Listing {
    /// The trace folder.
    pub folder: String,
    /// The traces, oldest first.
    pub traces: Vec<Trace>,
}

/// One trace.
#[derive(Debug, Serialize, JsonSchema)]
pub struct Trace {
    /// Its name in the trace folder.
    pub name: String,
    /// Its path.
    pub path: String,
    /// Other commands use it if no trace is named.
    pub latest: bool,
    /// Its size.
    pub bytes: u64,
    /// When the recording started, in milliseconds since 1970; null if it is unreadable.
    pub started_ms: Option<u64>,
    /// When the recording ended, if it has.
    pub ended_ms: Option<u64>,
    /// `exited N`, `killed by SIGNAL`, `ended`, `unfinished` or `unreadable`.
    pub status: String,
    /// The recorded command, quoted for a shell.
    pub command: Option<String>,
    /// Why it is unreadable.
    pub problem: Option<String>,
    /// When its folder was last changed.
    #[serde(skip)]
    pub changed: SystemTime,
}
