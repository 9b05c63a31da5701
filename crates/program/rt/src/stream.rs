//! Writes the trace while recording: chunks, the records in them, the inputs file and the size limit.
//!
//! The gate and the environment call this layer. It uses only `state`.

pub mod chunk;
pub(crate) mod gap;
pub(crate) mod inputs_file;
pub mod limit;
pub(crate) mod snapshot_file;
pub mod unsupported;
pub mod writer;
