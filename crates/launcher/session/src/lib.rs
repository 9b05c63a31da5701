//! Records and replays a program: starts it, supervises it while it runs, and returns the result.
//!
//! Like every crate of the launcher but the CLI, this one never prints and never exits.
#![forbid(unsafe_code)]

pub mod record;
pub mod replay;
