//! The library level: only what a program declares through `relive-sync`, `relive.h` and `relive-rpc` is recorded.
//!
//! The runtime in `crates/program/fronts/library` writes and replays the tapes. The launcher starts the command with that runtime
//! preloaded, completes the trace, and decides whether a replay matched the recording.
#![forbid(unsafe_code)]

mod command;
mod control;
pub mod debug;
mod error;
mod family;
pub mod record;
mod replay;
mod trace;
mod watchdog;

pub use debug::debug;
pub use error::LibraryError;
pub use record::{RecordOptions, Recorded, record};
pub use replay::{Output, Replay, Replayed};
pub use trace::{LibraryTrace, Tape};
pub use watchdog::{Divergence, Verdict};
