//! The launcher: starts a program for recording or replay, serves it while it runs, and returns the result.
//!
//! This crate never prints and never exits; the CLI does. Each module uses only those after it in this list.
//!
//! - `timeline`: replays that collect an event log.
//! - [`library`]: recording and replay at the library level.
//! - [`search`]: an order of racing accesses with which a parallel recording replays.
//! - [`why`]: where the bad value of a failure came from.
//! - [`doctor`]: whether this machine can record a program.
//! - [`debugger`]: replays under gdb.
//! - [`races`]: the passes of the race detector.
//! - [`replay`]: one replay, with its watchdog and divergence report.
//! - [`record`]: one recording.
//! - [`mpi`]: jobs of several ranks, and their launchers.
//! - [`service`]: the control block, and the thread that answers the running program.
//! - [`ordered_accesses`]: the racy accesses that `--learn` has found.
//! - [`store`]: traces on disk, and packing.
//! - [`launch`]: starting and supervising a process with the runtime preloaded.
//! - [`host`]: this machine, its programs and its processes.
#![deny(unsafe_code)]

pub mod debugger;
pub mod doctor;
pub mod host;
pub mod hunt;
pub mod launch;
pub mod library;
pub mod mpi;
pub mod ordered_accesses;
pub mod races;
pub mod record;
pub mod replay;
pub mod search;
pub mod service;
pub mod store;
mod timeline;
pub mod why;

/// The variable that makes the CLI print what this crate logs. Never log the program's arguments, environment or data.
pub const ENV_LOG: &str = "RELIVE_LOG";
