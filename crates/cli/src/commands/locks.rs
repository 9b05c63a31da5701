//! `relive locks`: deadlocks, lock-order inversions and the most contended locks.

use crate::output;
use crate::timeline::TimelineArgs;
use anyhow::Result;
use clap::{Args, ValueEnum};
use relive_debuginfo::printable::printable_json;
use relive_timeline::locks::Report;

/// The exit status if there is a deadlock or an inversion.
const FOUND: u8 = 66;

/// Arguments of `relive locks`.
#[derive(Debug, Args)]
#[command(
    after_help = "The exit status is 66 if there is a deadlock or a lock-order inversion, and 0 if none was found. \
The report then says whether relive has ruled a deadlock out, or can't tell. \
The status is 125 if nothing was found but events are missing: the replay diverged, there was no room for the event log, or an \
MPI rank left no log on this host. It is also 125 if the trace can't be read or replayed, has no timeline or too many \
events, or relive itself fails; and 128+S if signal S interrupted the replay."
)]
pub(crate) struct LocksArgs {
    #[command(flatten)]
    timeline: TimelineArgs,
    /// The format of the report
    #[arg(long, value_name = "FORMAT", default_value = "text")]
    format: Format,
    /// The same as --format json
    #[arg(long, conflicts_with = "format")]
    json: bool,
    /// Print nothing, and only say by the exit status whether the program, which may still be running, is stuck
    #[arg(long, hide = true)]
    for_hunt: bool,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Format {
    /// Readable text
    Text,
    /// One JSON object
    Json,
    /// SARIF 2.1.0, for code review tools
    Sarif,
}

/// Prints the report and returns the exit status.
pub(super) fn run(options: &LocksArgs) -> Result<u8> {
    if let (true, Some(folder)) = (options.for_hunt, &options.timeline.trace) {
        let is_stuck = crate::timeline::blocked::report(folder, relive_session::replay::Allow::default())?.is_stuck();
        return Ok(if is_stuck { FOUND } else { 0 });
    }
    let loaded = options.timeline.load(false)?;
    let report = Report::new(&loaded.timeline, &loaded.schedule);
    match if options.json { Format::Json } else { options.format } {
        Format::Text => output::print(|out| out.write_all(report.text().as_bytes()))?,
        Format::Json => output::json(&report)?,
        Format::Sarif => {
            let root = relive_race_reports::sarif::source_root(report.source_files());
            output::print(|out| writeln!(out, "{}", printable_json(&report.sarif(root.as_deref()))))?;
        }
    }
    Ok(if report.has_findings() { FOUND } else { loaded.status() })
}
