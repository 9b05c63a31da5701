//! `relive run`: runs a program under the binary translator, without recording it.
//!
//! The command is hidden. relive's tests use it to check the translator alone.

use crate::embedded;
use crate::exit::{ExitWith, NOT_EXECUTABLE, with_exit_code};
use anyhow::{Result, bail};
use clap::Args;
use relive_processes::launch::run_dbi::become_translated;
use relive_processes::program::Program;
use std::ffi::OsString;

/// Arguments of `relive run`.
#[derive(Debug, Args)]
#[command(after_help = "The exit status is the program's; 126 if it can't be executed, 127 if it wasn't found.")]
pub(crate) struct RunArgs {
    /// Run all of the program's code through the binary translator, as `relive races` does, but without instrumentation
    #[arg(long, required = true)]
    dbi: bool,
    /// The program and its arguments
    #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true, value_name = "PROGRAM")]
    program: Vec<OsString>,
}

/// Replaces this process with the program. Returns only on failure.
pub(super) fn run(options: &RunArgs) -> Result<u8> {
    let program = Program::find(&options.program).map_err(with_exit_code)?;
    let runtime = embedded::runtime()?;
    if embedded::is_in_memory() {
        bail!(
            "load the runtime: the cache and the temporary folders are mounted noexec; set XDG_CACHE_HOME to a folder that \
             allows execution"
        );
    }
    let cause = become_translated(&program, &runtime);
    let message = format!("start {}: {cause}", program.path.display());
    Err(ExitWith { code: NOT_EXECUTABLE, message }.into())
}
