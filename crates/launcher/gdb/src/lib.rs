//! Replays under a debugger: [`server`] speaks gdb's remote protocol over the checkpoint engine, and [`ptrace`] lets gdb
//! trace a native replay.
#![forbid(unsafe_code)]

mod at_race;
mod error;
pub mod ptrace;
pub mod server;

pub use error::DebugError;
