//! The `relive` binary: dispatches to the command, and turns an error into one line and an exit status.
//!
//! All code that prints or exits is in this crate. Each command has a module in [`commands`]. The other modules hold
//! what commands share, in the layers that `xtask/src/tidy/layers.rs` lists.
#![forbid(unsafe_code)]

mod cause;
mod commands;
mod detector;
mod embedded;
mod exit;
mod fidelity;
mod flags;
mod help;
mod logging;
mod message;
mod missing;
mod mpi;
mod open;
mod output;
mod progress;
mod recorder;
mod timeline;
mod version;

use clap::{FromArgMatches, Parser};
use commands::{Arguments, Command};
use relive_processes::file_limit;
use std::process::ExitCode;

/// The exit status for an invalid command line.
const USAGE: i32 = 125;

fn main() -> ExitCode {
    let arguments = match parse() {
        Ok(arguments) => arguments,
        Err(error) => {
            let _ = error.print();
            let code = if error.use_stderr() { USAGE } else { 0 };
            std::process::exit(code);
        }
    };
    logging::start(&arguments.command.redacted());
    log::debug!("relive {}", version::text());
    // `relive run` replaces this process with the program, which must inherit the original limit.
    if !matches!(arguments.command, Command::Run(_)) {
        file_limit::raise();
    }
    if arguments.command.starts_program() && embedded::is_recorded() {
        message::say(
            "start a program: relive itself is being recorded or replayed, which can't be nested; start it outside",
        );
        return ExitCode::from(exit::OWN_FAILURE);
    }
    let outcome = arguments.command.run();
    embedded::remove_links();
    match outcome {
        Ok(code) => ExitCode::from(code),
        Err(error) => {
            message::error(&error);
            ExitCode::from(exit::of_error(&error))
        }
    }
}

/// Parses the command line. The full version is set only here, so that the man pages and completions, which are
/// generated from [`Arguments`], do not change with the commit.
fn parse() -> Result<Arguments, clap::Error> {
    // Arranging the help slows each short recording, and only an error or a request for help shows it.
    if let Ok(arguments) = Arguments::try_parse() {
        return Ok(arguments);
    }
    let mut command = commands::definition().version(version::text());
    let mut matches = command.try_get_matches_from_mut(std::env::args_os())?;
    Arguments::from_arg_matches_mut(&mut matches).map_err(|error| error.format(&mut command))
}
