//! Tests race reports on what the installed compilers produce.

#[macro_use]
extern crate relive_testing;

mod classes;
#[path = "../../../debuginfo/tests/debuginfo/program.rs"]
mod program;
mod report;
mod unwinding;

main!();
