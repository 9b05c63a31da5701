//! Reads the debug information of a program.
//!
//! [`locate`] unwinds the [`stacks`] that a process has saved, and [`names`] gives their functions, lines and variables.
//! This crate knows nothing of traces or races, and it prints nothing.
#![forbid(unsafe_code)]

pub mod code;
pub mod frames;
pub mod locate;
pub mod names;
pub mod printable;
pub mod runtime_file;
pub mod stacks;

pub use relive_go_tables as go;
