//! In-process dynamic binary instrumentation for x86-64. It plays the role that `JiTI` has in `RecPlay` (Ronsse,
//! Christiaens & De Bosschere 2003).
//!
//! The program's code never runs in place. It is decoded block by block, copied into a code cache together with the
//! code that a [`Tool`] inserts, and run there, with blocks linked directly to each other. This is transparent to the
//! program: its stack holds its own return addresses, its registers, flags and red zone are preserved, and rip-relative
//! operands refer to the same addresses.
//!
//! - [`Engine`]: the code cache and dispatcher, one per process, in memory that the caller provides.
//! - [`Thread`]: a thread that runs in the cache. gs points to its spill area.
//! - [`Host`]: what the translator needs from the surrounding process.
//! - [`Tool`]: decides which code is inserted where.
//! - [`Scheduler`]: counts the progress of threads, and decides when they run.
//!
//! The crate is `no_std`, does not call libc and keeps its data in the caller's memory. Its decoder, iced, builds
//! tables with the global allocator when an engine is created.
//!
//! The modules `translate` and `stubs` describe how branches are translated, `lookup` how indirect branches find their
//! targets, and `state` how the program's registers are recovered for signals.
#![cfg_attr(not(test), no_std)]

mod arena;
mod assembler;
mod cache;
mod clean_call;
mod cold;
mod context_switch;
mod decode;
mod displacement;
mod effective_address;
mod engine;
mod error;
mod far_branch;
mod host;
mod inserter;
mod layout;
mod liveness;
mod lookup;
mod memory;
pub mod ordering;
mod process;
mod ranges;
mod reclaim;
mod register;
mod relocate;
mod routine;
mod schedule;
mod spill_area;
mod state;
mod stubs;
mod thread;
mod tool;
mod translate;
mod writer;

pub use crate::clean_call::CleanCall;
pub use crate::effective_address::EffectiveAddress;
pub use crate::spill_area::{AREA_BYTES, Context, STACK_BYTES, TOOL_WORDS, tool_offset, tool_word};
pub use assembler::{Assembler, Condition, Forward, Operand};
pub use cache::{Memory, data_bytes};
pub use cold::ColdPath;
pub use decode::Flow;
pub use engine::{Engine, Usage};
pub use error::{Error, Refusal};
pub use host::{EventAction, Host, read_own_memory};
pub use inserter::Inserter;
pub use memory::{RemoteToolMemory, Reserve, ToolMemory};
pub use process::emulation::interrupts::{FAULT_SIGNALS, Fault, RESTART};
pub use process::emulation::{Emulator, Kernel, ThreadBlock};
pub use process::native;
pub use process::native_threads::allow_native_threads;
pub use process::protection::Protector;
pub use process::requeue::move_to_front;
pub use reclaim::outside_cache;
pub use register::{Gpr, GprSet};
pub use routine::RoutineWriter;
pub use schedule::{
    BUDGET_MAX, CONDITIONS_MAX, COUNTDOWN_DEPTHS, COUNTDOWNS, Cause, Countdown, Countdowns, Equality, MemoryOperand,
    Pace, Place, PointKind, Progress, Scheduler, SyscallAction, blocks_signals, deferred_signal, leave_lsl_alone,
};
pub use thread::Thread;
pub use tool::{Access, AccessKind, DecodedBlock, Note, Plain, Site, Tool, Treatment};
