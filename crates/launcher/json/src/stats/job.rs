//! The output of `relive stats --json` for an MPI job.

use schemars::JsonSchema;
use serde::Serialize;

/// The ranks of an MPI job.
#[derive(Debug, Serialize, JsonSchema)]
pub struct JobStats {
    /// The trace's folder.
    pub trace: String,
    /// The command of rank 0, quoted for a shell.
    pub command: String,
    /// Whether the trace has only the order, or the inputs too.
    #[schemars(extend("enum" = ["order", "self-contained"]))]
    pub kind: &'static str,
    /// The MPI library; null if no rank called `MPI_Init`.
    pub library: Option<String>,
    /// The job's exit status.
    pub exit_status: u8,
    /// The rank that failed first.
    pub died_first: Option<u32>,
    /// All ranks.
    pub ranks: Vec<RankStats>,
}

/// One rank.
#[derive(Debug, Serialize, JsonSchema)]
pub struct RankStats {
    /// Its rank in `MPI_COMM_WORLD`.
    pub rank: u32,
    /// The name of its host.
    pub host: String,
    /// The number of its threads.
    pub threads: u32,
    /// The number of operations that order threads.
    pub operations: u64,
    /// The number of its MPI calls.
    pub calls: u64,
    /// The number of its wildcard receives and probes.
    pub wildcards: u64,
    /// The number of its tests and non-blocking probes that failed.
    pub failed_tests: u64,
    /// Bytes of the entries of its MPI logs.
    pub log_bytes: u64,
    /// How it ended, such as `exited N`, `killed by SIGNAL` or `unfinished`.
    pub status: String,
    /// Its last MPI call.
    pub last_call: String,
    /// The rank died inside that call.
    pub inside_call: bool,
    /// Its trace lacks large messages, which a replay of their senders supplies.
    pub has_gaps: bool,
}
