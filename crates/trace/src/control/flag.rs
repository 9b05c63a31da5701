//! Bits of [`super::Control::flags`]: what a session asks of its processes.
//!
//! Apart from the layout of the control memory, which stays the same when one is added.

/// Replay follows the timestamps and writes the derived order to `learn-p{process:05}.trace`.
pub const LEARN: u32 = 1;
/// Replay follows the derived order of the plan.
pub const DERIVED: u32 = 2;
/// A debugger is attached: the runtime never gives up on its own.
pub const DEBUGGER: u32 = 4;
/// `membarrier` works: publishers need no fence (`MEMBARRIER_CMD_GLOBAL_EXPEDITED`).
pub const MEMBARRIER: u32 = 8;
/// The program may be another build: operations on streams that the recording does not have run without an event.
pub const REBUILT: u32 = 16;
/// What the program takes from outside is part of the recording.
pub const ENVIRONMENT: u32 = 32;
/// The files of a packed trace stand for those of the machine.
pub const PACKED: u32 = 1 << 10;
/// The replay learns which bytes race.
pub const RACES: u32 = 1 << 12;
/// The replay watches those.
pub const RACES_WATCHED: u32 = 1 << 13;
/// Besides [`RACES_WATCHED`]: what is wanted are the instructions that access watched bytes, and not what the races are.
pub const LEARNING: u32 = 1 << 22;
/// Besides [`RACES`]: the replay counts segments as `RecPlay` does.
pub const SEGMENTS: u32 = 1 << 14;
/// Besides [`RACES`]: each read counts in each segment, so that of no line it stays open whether it races.
pub const EACH_READ: u32 = 1 << 24;
/// All code of the program runs under the translator.
pub const TRANSLATED: u32 = 1 << 11;
/// The trace holds copies of files; see [`crate::kept`].
pub const KEPT: u32 = 1 << 16;
/// By timestamps, events need not wait for smaller ones that can't matter to them. Only where a replay that diverges is
/// tried again without.
pub const AHEAD: u32 = 1 << 17;
/// Instructions that change memory indivisibly are events.
pub const ATOMICS: u32 = 1 << 20;
/// What is worth knowing and no error is not told.
pub const QUIET: u32 = 1 << 18;
/// Nobody is to see what the program writes to its standard error.
pub const SILENT: u32 = 1 << 25;
/// Replay of one process only: the plan says which part each one has.
pub const ALONE: u32 = 256;
/// The processes are one rank of an MPI job: MPI calls are intercepted, and the MPI library is opaque.
pub const MPI: u32 = 1 << 26;
/// Besides [`MPI`] and [`ENVIRONMENT`]: the self-contained trace is derived from an order trace. While it is recorded,
/// the plan of the order trace guides the program.
pub const GUIDED: u32 = 1 << 27;
