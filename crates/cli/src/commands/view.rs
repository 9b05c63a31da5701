//! `relive view`: writes the timeline of a trace as one HTML page.

use crate::timeline::TimelineArgs;
use crate::timeline::file::{self, conclude};
use crate::{open, output};
use anyhow::Result;
use clap::Args;
use relive_timeline::page;
use std::path::PathBuf;
use std::time::Duration;

/// Arguments of `relive view`.
#[derive(Debug, Args)]
#[command(after_help = "The page needs no network. It contains names and source lines of the program. Durations are \
measured in a replay. The exit status is 125 if that replay diverged; the page then has the events up to there. Only its \
owner can read the page. It replaces only an empty file, a page or a file of `relive export`.")]
pub(crate) struct ViewArgs {
    #[command(flatten)]
    timeline: TimelineArgs,
    /// The file to write; - for standard output [default: the trace's name with .html, in the current folder]
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// In a run of more than 200,000 events, show single events from this time on, such as 1500ms [default: the last]
    #[arg(long, value_name = "TIME", value_parser = crate::flags::time)]
    from: Option<Duration>,
    /// Do not mark data races, which takes a run of the race detector unless `relive races` has analysed the trace
    #[arg(long)]
    no_races: bool,
}

/// Writes the page and returns the exit status.
pub(super) fn run(options: &ViewArgs) -> Result<u8> {
    let named = match options.timeline.trace.as_deref() {
        Some(path) if path.file_name().is_some() => path.to_owned(),
        other => open::find_to_replay(other)?,
    };
    let mut default = named.file_name().unwrap_or("trace".as_ref()).to_owned();
    let command = output::command(["relive", "export"].map(AsRef::as_ref).into_iter().chain([named.as_os_str()]));
    default.push(".html");
    let path = options.output.clone().unwrap_or(default.into());
    let file = file::at(&path);
    file.check()?;
    let loaded = options.timeline.load(!options.no_races)?;
    let from = options.from.map(|from| u64::try_from(from.as_nanos()).unwrap_or(u64::MAX));
    let command = command + " --format perfetto -o run.pftrace";
    file.write(|out| page::write(&loaded.timeline, &loaded.schedule, from, &command, out))?;
    Ok(conclude(&loaded, &path, &options.timeline))
}
