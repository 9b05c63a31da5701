//! Tests that record and replay the programs in `guests/`: the registered ones in every mode, and random ones.

#[macro_use]
extern crate relive_testing;

mod cuts;
mod modes;
mod platforms;
mod random;
mod stress;

fn main() -> std::process::ExitCode {
    run_tests!(|| modes::tests().into_iter().chain(cuts::tests()).collect())
}
