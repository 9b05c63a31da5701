//! `relive man`: generates the manual pages from the definition of the command line.

use crate::output;
use anyhow::{Context, Result};
use clap::{Args, Command};
use clap_mangen::Man;
use std::path::PathBuf;

/// Arguments of `relive man`.
#[derive(Debug, Args)]
pub(crate) struct ManArgs {
    /// Print the manual page of this command
    #[arg(value_name = "COMMAND")]
    command: Option<String>,
    /// Write the pages of all commands into this folder instead
    #[arg(short, long, value_name = "DIR", conflicts_with = "command")]
    output: Option<PathBuf>,
}

/// Prints or writes manual pages.
pub(super) fn run(options: &ManArgs, mut relive: Command) -> Result<u8> {
    if let Some(folder) = &options.output {
        std::fs::create_dir_all(folder)
            .and_then(|()| clap_mangen::generate_to(relive, folder))
            .with_context(|| format!("write manual pages to {}", folder.display()))?;
        return Ok(0);
    }
    relive.build();
    let page = match &options.command {
        None => relive,
        Some(name) => relive
            .find_subcommand(name)
            .cloned()
            .with_context(|| format!("print the page of {name}: no such command; `relive help` lists them"))?,
    };
    let mut text = Vec::new();
    Man::new(page).render(&mut text)?;
    output::print(|out| out.write_all(&text))?;
    Ok(0)
}
