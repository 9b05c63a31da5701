//! Replays under gdb, optionally with breakpoints at the two accesses of a race.

pub mod at_race;
pub mod gdb;
pub(crate) mod position;
pub mod run;
pub mod server;
