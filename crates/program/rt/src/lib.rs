//! The runtime inside the recorded process. It records and replays events and inputs for the interceptors.
//!
//! The runtime never calls a function that it interposes, allocates from the program's heap, takes a lock that the
//! program can hold, or unwinds. The program sees no change of `errno` or of its signal mask.
//!
//! Each layer uses only those after it in this list; `upcalls.rs` holds the exceptions.
//!
//! - [`environment`]: system calls and other inputs.
//! - [`lifecycle`]: the start of a process, thread creation, fork and exit.
//! - [`gate`]: events. Start reading at [`gate::record`] and [`gate::replay`].
//! - [`scheduler`]: runs one thread at a time, at the serial level and the syscall level.
//! - [`tools`]: the glue to the translator.
//! - [`stream`]: writing the trace.
//! - [`state`]: the mode, the control block, threads and object clocks.
//!
//! The race detector, the event log and MPI are crates above this one; see [`gate::observer`].
#![cfg_attr(not(test), no_std)]
// A constant of cells is the initial state of each thread.
#![allow(clippy::declare_interior_mutable_const)]
// Every pointer that these functions take points into the runtime's memory or into an object that the gate orders. The
// file headers give the reasons.
#![allow(clippy::missing_panics_doc)]

extern crate alloc;

pub mod environment;
pub mod gate;
pub mod lifecycle;
pub mod scheduler;
pub mod state;
pub mod stream;
pub mod syscall_level;
pub mod tools;
mod upcalls;

pub use crate::state::control::{Mode, mode};
