//! Locks and wake-ups on futexes. `cargo xtask test --full` checks them with the loom model checker.

pub mod barrier_generation;
pub mod fence;
pub mod lock;
pub mod primitive;
pub mod progress;
