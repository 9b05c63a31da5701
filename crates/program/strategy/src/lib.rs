//! The scheduling strategies of the serial level: which thread runs next, and for how long. The crate is pure: no
//! unsafe code, no I/O, no time.
//!
//! Normally threads take turns, in slices of random length. Under `--chaos` a strategy also switches threads at
//! *points*: after each synchronisation call, before each atomic instruction, and around the accesses that the launcher
//! names. Every such schedule could also occur natively, because a kernel may delay any thread at any instruction.
//!
//! The runtime keeps one [`Policy`] for each process, and carries out its decisions. The policy holds the random number
//! generator and one implementation of the trait in `strategies.rs`. Its answers depend only on its [`Parameters`] and
//! on the questions so far. Users keep seeds, so the number and the order of the draws are part of the behaviour.
//!
//! All parameters and all sequences of questions are valid. An assertion fails only for a mistake in a strategy.
#![cfg_attr(not(test), no_std)]
#![forbid(unsafe_code)]

mod budget;
mod change_points;
mod decision;
mod policy;
pub mod priority;
pub mod random;
mod runnable;
mod slice;
mod strategies;
#[cfg(test)]
mod tests;

pub use decision::{Decision, Planned, Probe};
pub use policy::{Kind, Parameters, Policy};
pub use runnable::Candidate;
pub use slice::Slice;
