//! The trace format, and the structures that the launcher and the runtime share.
//!
//! - [`layout`]: the layout of a data file and its chunks.
//! - [`Quirks`]: what old formats do differently.
//! - [`record`]: the byte code inside a chunk: encoder and decoder.
//! - [`control`]: the control block, shared by the launcher and the recorded processes.
//! - [`crate::fd_passing`]: requests for descriptors, from a process that has changed its user.
//! - [`mpi`]: the log of a thread's MPI calls.
//! - [`opened`]: the files that the recorded images were started from.
//! - [`pattern`]: name patterns for redacting environment variables.
//! - [`saved_process`]: the snapshot from which a replay restores a process.
//! - [`plan`]: the verified trace, as the launcher passes it to the runtime of a replay.
//! - [`crate::edge_sources`]: the unlocks at which the race detector must end a segment.
//!
//! These need neither std nor an allocator, because they run inside the recorded program. The feature `std` adds the
//! parts that only the launcher and the reading commands use:
//!
//! - [`recording`]: a whole verified trace. [`reader`] reads one data file, and [`stream`] decodes a thread's events.
//! - [`compressed`]: the contents of a file whose parts the recorder has compressed.
//! - [`manifest`]: what was recorded, where, and how it ended.
//! - [`job`]: the folder of an MPI job, with one trace for each rank.
//! - [`library`]: the folder of a trace that was recorded at the library level.
//! - [`derived`]: the per-object order that the first replay derives.
//! - [`packed`]: a trace and its programs in one file.
//! - [`writer`]: writes a data file from the parts of others.
//! - [`plan_builder`]: builds the plan from a recording.
//! - [`error`]: why a trace can't be read.
#![cfg_attr(not(any(test, feature = "std")), no_std)]
#![forbid(unsafe_code)]

pub mod accesses;
#[cfg(feature = "std")]
pub mod bytes;
pub mod call_log;
#[cfg(feature = "std")]
pub mod compressed;
pub mod control;
pub mod declared;
#[cfg(feature = "std")]
pub mod derived;
pub mod edge_sources;
#[cfg(feature = "std")]
pub mod error;
pub mod fd_passing;
pub mod fnv;
pub mod footprint;
pub mod interference;
#[cfg(feature = "std")]
pub mod job;
pub mod layout;
#[cfg(feature = "std")]
pub mod library;
#[cfg(feature = "std")]
pub mod manifest;
pub mod mpi;
pub mod opened;
#[cfg(feature = "std")]
pub mod packed;
pub mod pattern;
pub mod plan;
#[cfg(feature = "std")]
pub mod plan_builder;
mod quirks;
pub mod races;
#[cfg(feature = "std")]
pub mod reader;
pub mod record;
#[cfg(feature = "std")]
pub mod recording;
pub mod saved_files;
pub mod saved_process;
pub mod scan_cache;
pub mod schedule;
pub mod script;
pub mod snapshot;
pub mod stalls;
#[cfg(feature = "std")]
pub mod stream;
#[cfg(feature = "std")]
pub mod writer;

pub use quirks::Quirks;
#[cfg(feature = "std")]
pub use relive_spool as spool;
