//! The event log: what each thread of a replay did, where, and how long it ran in between.
//!
//! Both runtimes append [`Record`]s through a [`Writer`], and `relive-timeline` reads them. The log is a cache that any
//! replay can make again, so its format may change freely as long as [`file::VERSION`] changes with it.
//!
//! The crate runs inside the replayed process, so it has no `std` and does not allocate.
#![cfg_attr(not(test), no_std)]

pub mod file;
mod op;
mod record;
pub mod regions;
mod writer;

pub use op::{Op, flag};
pub use record::{Codec, Record};
pub use writer::{LogFile, Writer, ticks};
