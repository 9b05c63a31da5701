//! `--level library`: shared objects and RPC, recorded and replayed by the real binary.
//!
//! This test binary is also the Rust programs that it records, so they can never be out of date. With `RELIVE_PROGRAM`
//! set it runs that program instead of the tests.

#[macro_use]
extern crate relive_testing;

mod examples;
mod objects;
mod programs;
mod rpc;
mod rpc_state;
mod site;
mod timeline;
mod traces;

use std::process::ExitCode;

fn main() -> ExitCode {
    if let Ok(name) = std::env::var("RELIVE_PROGRAM") {
        programs::run(&name);
        return ExitCode::SUCCESS;
    }
    run_tests!(Vec::new)
}
