//! The checkpoint engine: moves one replayed process to any of its moments, forwards and backwards.
//!
//! A *pass* is one replay under the serial scheduler, and a *checkpoint* is a frozen fork of its processes. Each client
//! has a type of its own: a debugger uses a [`timeline::Timeline`], `relive why` an [`inspector::Inspector`], and
//! `replay --search` its [`attempts::Attempts`]. Nothing here speaks a debugger's protocol.
//! `docs/internals/debugger.md` describes the design.
//!
//! These invariants are asserted. A broken one is an [`EngineError::Internal`].
//!
//! 1. Only a halted process gets a request.
//! 2. The clock of a process never goes back, except when a checkpoint is restored.
//! 3. A checkpoint is filed under the clock value at which its process has halted, and taking it does not move that.
//! 4. A restored process halts exactly where the original was.
//! 5. The checkpoints are in the order of their moments, and no two have the same one.
#![forbid(unsafe_code)]
#![expect(clippy::missing_errors_doc, reason = "any movement can fail with any `EngineError`")]

pub mod allocator;
pub mod arguments;
pub mod attempts;
pub mod auxv;
mod checkpoint;
pub mod core_file;
mod error;
pub mod halt;
pub mod inspector;
pub mod link_map;
pub mod machine;
pub mod memory;
pub mod note;
pub mod operands;
pub mod pass;
pub mod position;
pub mod race_stops;
pub mod thread_local;
pub mod threads;
pub mod timeline;

pub use error::EngineError;

/// The most memory that checkpoints take by default.
pub const CHECKPOINT_BYTES: u64 = 1_000_000_000;
