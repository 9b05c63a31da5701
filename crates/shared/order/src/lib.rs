//! The clock arithmetic of record and replay. The crate is pure: no unsafe code, no I/O, no time.
//!
//! ROLT (Levrouw, Audenaert, Van Campenhout 1994; Ronsse & Levrouw 1996) puts a Lamport clock on every thread and every
//! object. An event of thread `t` on object `o` takes the timestamp
//!
//! ```text
//! LC(t) = LC(o) = max(LC(t), LC(o)) + 1
//! ```
//!
//! Almost every increment of `LC(t)` is exactly one and need not be stored. A trace keeps only the clock jumps, each as
//! the number of events since the previous record and the size of the jump. A replay that runs an event with timestamp
//! `x` only after every event with a smaller timestamp reproduces the order at every object.
//!
//! Lamport clocks do not capture the happens-before relation. [`vector`] clocks represent it exactly, in memory that the
//! caller provides.
//!
//! The crate depends on neither the runtime nor the trace format, so its arithmetic is tested against a naive oracle.
#![cfg_attr(not(test), no_std)]
#![forbid(unsafe_code)]

pub mod clock;
pub mod hash;
pub mod kind;
pub mod vector;

pub use clock::{Stamp, stamp};
pub use hash::{ByteChecksum, CheckHash};
pub use kind::{Family, Kind};
