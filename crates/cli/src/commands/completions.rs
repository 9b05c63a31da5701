//! `relive completions`: generates a completion script from the definition of the command line.

use crate::output;
use anyhow::Result;
use clap::{Args, Command};
use clap_complete::Shell;

/// Arguments of `relive completions`.
#[derive(Debug, Args)]
pub(crate) struct CompletionsArgs {
    /// The shell to print the script for
    shell: Shell,
}

/// Prints a completion script.
pub(super) fn run(options: &CompletionsArgs, mut relive: Command) -> Result<u8> {
    let mut script = Vec::new();
    clap_complete::generate(options.shell, &mut relive, "relive", &mut script);
    output::print(|out| out.write_all(&script))?;
    Ok(0)
}
