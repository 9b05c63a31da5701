//! `relive man`: generates the manual pages from the definition of the command line.

use crate::output;
use anyhow::{Context, Result};
use clap::{Args, Command};
use clap_mangen::Man;
use relive_processes::output_file::OutputFile;
use std::path::{Path, PathBuf};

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
        return write_all(relive, folder).map(|()| 0);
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

/// Writes the page of each command into `folder`, or none if that would replace another file.
fn write_all(relive: Command, folder: &Path) -> Result<()> {
    std::fs::create_dir_all(folder).with_context(|| format!("write manual pages to {}", folder.display()))?;
    let mut relive = relive.disable_help_subcommand(true);
    relive.build();
    let commands = relive.get_subcommands().filter(|command| !command.is_hide_set()).chain([&relive]);
    let pages = commands.cloned().map(Man::new).map(|page| (folder.join(page.get_filename()), page));
    let pages: Vec<_> = pages.collect();
    let is_own = |head: &[u8]| head.starts_with(b".ie ") && String::from_utf8_lossy(head).contains("\n.TH relive");
    let at = |path| OutputFile { path, mode: 0o666, is_own };
    pages.iter().try_for_each(|(path, _)| at(path).check())?;
    Ok(pages.iter().try_for_each(|(path, page)| at(path).write(|out| page.render(out)))?)
}
