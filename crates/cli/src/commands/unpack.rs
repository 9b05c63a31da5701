//! `relive unpack`: extracts a packed trace into a folder.

use crate::message;
use crate::progress::{advance, bar};
use anyhow::Result;
use clap::Args;
use relive_store::unpack::PackedTrace;
use std::path::PathBuf;

/// Arguments of `relive unpack`.
#[derive(Debug, Args)]
#[command(after_help = "Other commands accept a packed file directly; they unpack it once into the user's cache.")]
pub(crate) struct UnpackArgs {
    /// The packed trace
    file: PathBuf,
    /// The folder to create [default: the file's name without .relive, in the current folder]
    folder: Option<PathBuf>,
    /// Print only errors
    #[arg(short, long)]
    quiet: bool,
}

/// Unpacks a trace and reports the folder.
pub(super) fn run(options: &UnpackArgs) -> Result<u8> {
    let name = || options.file.file_stem().map_or_else(|| PathBuf::from("unpacked"), PathBuf::from);
    let folder = options.folder.clone().unwrap_or_else(name);
    let packed = PackedTrace::open(&options.file)?;
    let bar = bar("unpacking", options.quiet);
    let done = packed.unpack_to(&folder, &mut |done, all| advance(&bar, done, all));
    bar.finish_and_clear();
    done?;
    if !options.quiet {
        message::say(format_args!("unpacked {} to {}", options.file.display(), folder.display()));
    }
    Ok(0)
}
