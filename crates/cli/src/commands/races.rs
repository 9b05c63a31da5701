//! `relive races`: replays a recording under the data race detector and prints the report.

use crate::detector::{self, RacesFormat, Settings};
use crate::flags::OtherData;
use crate::mpi::replay::JobReplayOptions;
use crate::open::{self, Needs};
use crate::output;
use crate::recorder::args::{Level, RecordArgs};
use crate::recorder::record_to_folder;
use anyhow::{Result, bail};
use clap::Args;
use relive_hunt::Findings;
use relive_session::replay::Allow;
use std::ffi::OsString;
use std::io::{self, IsTerminal};
use std::path::PathBuf;
use std::time::Duration;

/// Arguments of `relive races`.
#[derive(Debug, Args)]
#[command(after_help = "The exit status is 0 if no race was found, 66 if races were found, 125 if possible races are \
undecided, the replay diverged from the recording, the recording can't be used, or --time ended the analysis before it \
found a race.")]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag of the command line")]
pub(crate) struct RacesArgs {
    /// The trace: a folder, a packed trace, or a name in the trace folder [default: the latest]
    trace: Option<PathBuf>,
    /// For an MPI job, the rank to analyse
    #[arg(long, value_name = "N", conflicts_with = "live")]
    rank: Option<u32>,
    /// The format of the report
    #[arg(long, value_name = "FORMAT", default_value = "text")]
    format: RacesFormat,
    /// The same as --format json
    #[arg(long, conflicts_with = "format")]
    json: bool,
    /// Hide the races that match this suppressions file, in the thread sanitizer's syntax; may be repeated
    #[arg(long, value_name = "FILE")]
    suppressions: Vec<PathBuf>,
    /// Read from this file which accesses to treat as atomic and which races as harmless; may be repeated
    #[arg(long, value_name = "FILE")]
    annotations: Vec<PathBuf>,
    /// Replay even if this CPU lacks features of the CPU that made the recording
    #[arg(long)]
    allow_processor: bool,
    #[command(flatten)]
    other_data: OtherData,
    /// Also report how many segments (runs of code between synchronisation operations) a detector would store and
    /// compare if it kept each one until nothing can race with it
    #[arg(long)]
    segments: bool,
    /// Save the accesses that later recordings with --level atomics should order in this file, not in the user's cache
    #[arg(long, value_name = "FILE")]
    learnt: Option<PathBuf>,
    /// Stop after this time, such as 90s or 10m, and report what was found so far; so does Ctrl-C
    #[arg(long, value_name = "TIME", value_parser = crate::flags::time)]
    time: Option<Duration>,
    /// What a hunt wants analysed; prints its findings in place of the report
    #[arg(long, hide = true, conflicts_with = "format")]
    for_hunt: Option<detector::ForHunt>,
    /// Print only the report and errors
    #[arg(short, long)]
    quiet: bool,
    /// Also report when relive has to repeat a replay
    #[arg(short, long, conflicts_with = "quiet")]
    verbose: bool,
    /// Record a program first, then look for races in that recording
    #[arg(long, requires = "program", conflicts_with = "trace")]
    live: bool,
    /// With --live: the level at which to record, as for `relive record` (default: auto)
    #[arg(long, value_name = "LEVEL", requires = "live", hide_possible_values = true)]
    level: Option<Level>,
    /// With --live: the program and its arguments
    #[arg(last = true, requires = "live", value_name = "PROGRAM")]
    program: Vec<OsString>,
}

impl RacesArgs {
    fn settings(&self) -> Settings<'_> {
        Settings {
            allow: Allow { rebuilt: false, processor: self.allow_processor, other_data: self.other_data.is_allowed },
            suppressions: &self.suppressions,
            annotations: &self.annotations,
            segments: self.segments,
            learnt: self.learnt.as_deref(),
            time: self.time,
            for_hunt: self.for_hunt,
            quiet: self.quiet,
            verbose: self.verbose,
        }
    }
}

/// Looks for races, prints the report on stdout and returns the exit status.
pub(super) fn run(options: &RacesArgs) -> Result<u8> {
    let settings = options.settings();
    let needs = Needs::SelfContained(JobReplayOptions { allow: settings.allow, quiet: options.quiet, verbose: false });
    let folder = if options.live {
        record_first(options)?
    } else {
        open::select(open::find_to_replay(options.trace.as_deref())?, options.rank, needs)?
    };
    let (report, saved) = detector::analyse_until_stopped(&folder, &settings)?;
    let text = match options.for_hunt {
        Some(_) => serde_json::to_string(&Findings::of(&report))?,
        None if options.json => detector::format_report(&report, RacesFormat::Json, false)?,
        None => detector::format_report(&report, options.format, io::stdout().is_terminal())?,
    };
    output::print(|out| out.write_all(text.as_bytes()))?;
    Ok(saved.err().unwrap_or(detector::status(&report)))
}

fn record_first(options: &RacesArgs) -> Result<PathBuf> {
    let level = options.level.unwrap_or(Level::Auto);
    if level == Level::Library {
        bail!("look for races: --level library records too little for that; use another level");
    }
    let recording = RecordArgs { level, ..RecordArgs::for_live_races(options.program.clone(), options.quiet) };
    Ok(record_to_folder(&recording)?.0)
}
