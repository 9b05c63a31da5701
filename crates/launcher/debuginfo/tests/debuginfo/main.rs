//! Tests the readers of debug information on what the installed compilers produce.

#[macro_use]
extern crate relive_testing;

mod names;
mod program;
mod typed;

main!();
