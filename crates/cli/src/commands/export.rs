//! `relive export`: writes the timeline of a trace for another tool.

use crate::timeline::TimelineArgs;
use crate::timeline::file::{self, conclude};
use anyhow::Result;
use clap::{Args, ValueEnum};
use relive_timeline::export;
use std::path::PathBuf;

/// Arguments of `relive export`.
#[derive(Debug, Args)]
#[command(after_help = "Durations are measured in a replay. The exit status is 125 if that replay diverged; the file \
then has the events up to there. Only its owner can read the file. It replaces only an empty file, an export or a page of \
`relive view`.")]
pub(crate) struct ExportArgs {
    #[command(flatten)]
    timeline: TimelineArgs,
    /// The format [default: by the extension of FILE, and otherwise perfetto]
    #[arg(long, value_name = "FORMAT")]
    format: Option<Format>,
    /// The file to write; - for standard output
    #[arg(short, long, value_name = "FILE")]
    output: PathBuf,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Format {
    /// Protocol buffers for the Perfetto UI and its trace processor
    Perfetto,
    /// The Pajé format, for `pj_dump` and other Pajé tools
    Paje,
    /// A row for each slice, event and arrow
    Csv,
}

/// Writes the export and returns the exit status.
pub(super) fn run(options: &ExportArgs) -> Result<u8> {
    let extension = options.output.extension().and_then(|extension| Format::from_str(extension.to_str()?, true).ok());
    let format = match options.format.or(extension) {
        None | Some(Format::Perfetto) => export::Format::Perfetto,
        Some(Format::Paje) => export::Format::Paje,
        Some(Format::Csv) => export::Format::Csv,
    };
    let file = file::at(&options.output);
    file.check()?;
    let loaded = options.timeline.load(false)?;
    file.write(|out| export::write(&loaded.timeline, &loaded.schedule, format, out))?;
    Ok(conclude(&loaded, &options.output, &options.timeline))
}
