//! Happens-before data race detection, as `RecPlay` (Ronsse, Christiaens & De Bosschere 2003) performs it during a
//! replay.
//!
//! Synchronisation operations divide a thread's execution into *segments*. Two segments are unordered if no chain of
//! operations leads from one to the other. They race if they are unordered, both touch the same byte, and at least one
//! writes it.
//!
//! - [`Clocks`] follows the operations. Each thread and each object has a vector clock, and an [`Epoch`] names a
//!   segment by its thread and number.
//! - [`History`] checks a finished segment (a [`Clock`] and its [`Line`]s) against the earlier accesses to each cache
//!   line. It is byte-exact and forgets only what cannot be the last witness of a race, so it reports at least one race
//!   for every racing byte of the execution.
//! - [`AccessTracker`] does the same for individual accesses to the few bytes known to race, and identifies both
//!   accesses.
//! - [`MixedAccesses`] finds the plain loads that race with atomic writes.
//! - [`Frontier`] separates the first races, which nothing can have influenced, from later ones.
//! - [`descriptors`] decides which I/O operations order each other.
//! - [`openmp`] derives edges from OpenMP's constructs, and gives tasks clocks of their own.
//!
//! The crate knows only the memory, threads and locks that its caller reports. Threads may use [`Clocks`] and a
//! [`History`] concurrently.
#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;
#[cfg(test)]
extern crate std;

mod access_tracker;
mod clock;
mod clocks;
pub mod descriptors;
mod epoch;
mod finding;
mod frontier;
pub mod history;
mod lines;
mod mix;
mod mixed;
pub mod openmp;
#[cfg(test)]
mod recplay;
mod variable_map;
mod variables;

pub use crate::access_tracker::{Access, AccessTracker, Notice, Pair, Touch};
pub use clock::{Clock, LowWater};
pub use clocks::{AddThreadError, Clocks};
pub use epoch::{Epoch, THREADS_MAX};
pub use finding::{Kind, Race};
pub use frontier::{Frontier, Order, Precedence};
pub use history::{History, StickyRead, StickyThresholds, ThreadReads};
pub use lines::{LINE_BYTES, Line, bytes_of, ranges, split_lines};
pub use mix::{Mix, Table};
pub use mixed::MixedAccesses;
pub use variable_map::VariableMap;
pub use variables::Variables;

#[cfg(test)]
mod tests;
