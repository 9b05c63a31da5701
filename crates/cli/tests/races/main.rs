//! Tests of the race detector: a table of deliberate races, random and real programs, and the command `relive races`.

#[macro_use]
extern crate relive_testing;

mod at_race;
mod atomic_program;
mod cases;
mod command;
mod exits;
mod heap;
mod judge;
mod libraries;
mod oracle;
mod random;
mod random_atomics;
mod random_program;
mod random_trial;
mod real_programs;
mod report;
mod sources;
mod speculation;
mod stopping;
mod stripped;
mod table;
mod textbook;

/// The binary under test.
const RELIVE: &str = env!("CARGO_BIN_EXE_relive");

fn main() -> std::process::ExitCode {
    run_tests!(cases::tests)
}
