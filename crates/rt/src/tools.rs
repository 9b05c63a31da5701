//! Observers of a replay: the race detector, the event log and the glue to the binary translator.
//!
//! The gate calls their hooks directly, so that the hooks can be inlined. Under translation, every indirect call would
//! cost a table look-up.

pub mod dbi;
pub(crate) mod event_log;
pub(crate) mod races;
