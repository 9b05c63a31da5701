//! The output of `relive stats --json` for a program, or for one rank.

pub mod job;
pub mod library;

mod gather;

pub use gather::gather;
use schemars::JsonSchema;
use serde::Serialize;
use std::collections::BTreeMap;

/// The operations, bytes and contention of a recording.
#[derive(Debug, Serialize, JsonSchema)]
pub struct Stats {
    /// The trace's folder.
    pub trace: String,
    /// The recorded command, quoted for a shell.
    pub command: String,
    /// How it ended, such as `exited N`, `killed by SIGNAL` or `unfinished`.
    pub status: String,
    /// How the threads ran, and whether the trace has the inputs.
    pub recorded: String,
    /// The number of operations that order threads.
    pub operations: u64,
    /// Bytes of the threads' records.
    pub bytes: u64,
    /// Those bytes for each operation.
    pub bytes_per_operation: f64,
    /// The share of the operations that followed an operation of another thread, from 0 to 1.
    pub contention: f64,
    /// Bytes of all files in the folder.
    pub disk_bytes: u64,
    /// All threads.
    pub threads: Vec<ThreadStats>,
    /// All process images.
    pub processes: Vec<ProcessStats>,
    /// Operations by kind of object, for the threads that finished.
    pub objects: BTreeMap<&'static str, u64>,
    /// Operations on objects of unknown kind: those of threads that did not finish, and those after a thread's last
    /// tally.
    pub objects_unknown: u64,
    /// Failed attempts (trylock, timed waits) by kind of operation.
    pub failures: BTreeMap<&'static str, u64>,
    /// The timestamp at which the recording ends, if a process had to stop recording.
    pub cut: Option<u64>,
}

/// One thread.
#[derive(Debug, Default, Serialize, JsonSchema)]
pub struct ThreadStats {
    /// Its name, such as `0.1`.
    pub name: String,
    /// Its index in the recording.
    pub index: u32,
    /// The number of its process.
    pub process: u32,
    /// The number of its operations.
    pub events: u64,
    /// Bytes of its records.
    pub bytes: u64,
    /// The operations at which its Lamport clock jumped, because another thread had used the object.
    pub jumps: u64,
    /// Their share of its operations, from 0 to 1.
    pub contention: f64,
    /// The stored results that the order does not determine.
    pub results: u64,
    /// The attempts that failed, such as a trylock of a held lock.
    pub failures: u64,
    /// The records of consecutive failed attempts.
    pub runs: u64,
    /// The once routines and static initialisers that it ran.
    pub once: u64,
    /// The signal handlers that it ran, and its cancellation.
    pub signals: u64,
    /// How often the serial scheduler switched it out. Absent if it ran in parallel.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub switches: Option<u64>,
    /// It has finished.
    pub finished: bool,
}

/// One process image.
#[derive(Debug, Serialize, JsonSchema)]
pub struct ProcessStats {
    /// Its number, as `--process` takes it.
    pub index: u32,
    /// Its process id in the recording.
    pub pid: u32,
    /// The process image that created it.
    pub parent: Option<u32>,
    /// How: `start`, `fork of N`, `spawn of N`, `child of N` or `exec of N`.
    pub origin: String,
    /// The path of its program, if that is known.
    pub program: Option<String>,
    /// The number of its threads.
    pub threads: usize,
    /// The number of their operations.
    pub operations: u64,
    /// Bytes of their records.
    pub bytes: u64,
    /// How its recording ended: `live`, `exited N`, `executed` or `stopped: REASON`.
    pub end: String,
}
