//! The `relive` binary: dispatches to the command, and turns an error into one line and an exit status.
//!
//! All code that prints or exits is in this crate. Each command has its own module.
#![forbid(unsafe_code)]

mod args;
mod chaos;
mod completions;
mod divergence;
mod doctor;
mod dump;
mod embedded;
mod hunt;
mod learn;
mod library;
mod ls;
mod message;
mod missing;
mod mpi;
mod output;
mod pack;
mod races;
mod record;
mod replay;
mod rm;
mod run;
mod stats;
mod timeline;
mod version;

use args::{Arguments, Command};
use clap::{CommandFactory, FromArgMatches};
use relive_session::host::file_limit;
use std::process::ExitCode;

/// The exit status for a divergence or a failure of relive itself.
const OWN_FAILURE: u8 = 125;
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
    // `relive run` replaces this process with the program, which must inherit the original limit.
    if !matches!(arguments.command, Command::Run(_)) {
        file_limit::raise();
    }
    let starts = matches!(
        arguments.command,
        Command::Record(_)
            | Command::Hunt(_)
            | Command::Replay(_)
            | Command::Races(_)
            | Command::Locks(_)
            | Command::CriticalPath(_)
            | Command::View(_)
            | Command::Export(_)
            | Command::Run(_)
    );
    if starts && embedded::is_recorded() {
        message::say(
            "start a program: relive itself is being recorded or replayed, which can't be nested; start it outside",
        );
        return ExitCode::from(OWN_FAILURE);
    }
    let outcome = match arguments.command {
        Command::Record(options) => record::run(&options),
        Command::Hunt(options) => hunt::run(&options),
        Command::Replay(options) => replay::run(&options.with_gdb_options()),
        Command::Races(options) => races::run(&options),
        Command::Locks(options) => timeline::locks::run(&options),
        Command::CriticalPath(options) => timeline::critical_path::run(&options),
        Command::View(options) => timeline::export::view(&options),
        Command::Export(options) => timeline::export::export(&options),
        Command::Run(options) => run::run(&options),
        Command::Stats(options) => stats::run(&options),
        Command::Dump(options) => dump::run(&options),
        Command::Pack(options) => pack::pack(&options),
        Command::Unpack(options) => pack::unpack(&options),
        Command::Ls(options) => ls::run(&options),
        Command::Rm(options) => rm::run(&options),
        Command::Doctor(options) => doctor::run(&options),
        Command::Completions(options) => completions::completions(&options),
        Command::Man(options) => completions::man(&options),
    };
    embedded::remove_links();
    match outcome {
        Ok(code) => ExitCode::from(code),
        Err(error) => {
            message::error(&error);
            ExitCode::from(message::exit_code(&error).unwrap_or(OWN_FAILURE))
        }
    }
}

/// Parses the command line. The full version is set only here, so that the man pages and completions, which are
/// generated from [`Arguments`], do not change with the commit.
fn parse() -> Result<Arguments, clap::Error> {
    let mut command = Arguments::command().version(version::text());
    let mut matches = command.try_get_matches_from_mut(std::env::args_os())?;
    Arguments::from_arg_matches_mut(&mut matches).map_err(|error| error.format(&mut command))
}
