//! The program behind `cargo xtask stress`. It is not part of xtask, which every test run would then wait longer for.
#![allow(clippy::print_stderr, reason = "a developer's command talks to its developer")]

use relive_testing::stress::{self, Options};
use std::process::ExitCode;

fn main() -> ExitCode {
    match stress::run(&Options::from_words(std::env::args_os()), &mut std::io::stdout()) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("stress: {error}");
            ExitCode::FAILURE
        }
    }
}
