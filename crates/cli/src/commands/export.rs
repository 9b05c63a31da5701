//! `relive export`: writes the timeline of a trace for another tool.

use crate::timeline::TimelineArgs;
use crate::timeline::file::{check_output, conclude, write_file};
use anyhow::Result;
use clap::{Args, ValueEnum};
use relive_timeline::export;
use std::path::PathBuf;

/// Arguments of `relive export`.
#[derive(Debug, Args)]
#[command(after_help = "Durations are measured in a replay. The exit status is 125 if that replay diverged; the file \
then has the events up to there.")]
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
    check_output(&options.output)?;
    let loaded = options.timeline.load(false)?;
    write_file(&options.output, |out| export::write(&loaded.timeline, &loaded.schedule, format, out))?;
    Ok(conclude(&loaded, &options.output, &options.timeline))
}
