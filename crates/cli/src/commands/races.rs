//! `relive races`: replays a recording under the data race detector and prints the report.

use crate::detector::{self, RacesFormat, Settings};
use crate::flags::Permissions;
use crate::mpi::replay::{JobReplay, JobReplayOptions};
use crate::open::{self, Needs};
use crate::recorder::args::{Level, RecordArgs};
use crate::recorder::{job, record_to_folder};
use crate::{message, output};
use anyhow::{Context, Result, bail};
use clap::Args;
use relive_hunt::Findings;
use relive_race_reports::{Report, Verdict};
use relive_trace::job::is_job;
use std::ffi::OsString;
use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// Arguments of `relive races`.
#[derive(Debug, Args)]
#[command(after_help = "The exit status is 0 if no race was found, 66 if races were found, 125 if possible races are \
undecided, the replay diverged from the recording, the recording can't be used, or --time ended the analysis before it \
found a race.")]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag of the command line")]
pub(crate) struct RacesArgs {
    /// The trace: a folder, a packed trace, or a name in the trace folder [default: the latest]
    trace: Option<PathBuf>,
    /// For an MPI job, the rank to analyse [default: each, until one has a race]
    #[arg(long, value_name = "N")]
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
    permissions: Permissions,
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
    /// Record a program or an MPI job first, then look for races in that recording
    #[arg(long, requires = "program", conflicts_with = "trace")]
    live: bool,
    /// With --live: the level at which to record, as for `relive record` (default: serial)
    #[arg(long, value_name = "LEVEL", requires = "live", hide_possible_values = true)]
    level: Option<Level>,
    /// With --live: the program and its arguments
    #[arg(last = true, requires = "live", value_name = "PROGRAM")]
    program: Vec<OsString>,
}

impl RacesArgs {
    fn settings(&self) -> Settings<'_> {
        Settings {
            allow: self.permissions.allow(self.allow_processor),
            suppressions: &self.suppressions,
            annotations: &self.annotations,
            learnt: self.learnt.as_deref(),
            time: self.time,
            for_hunt: self.for_hunt,
            quiet: self.quiet,
            verbose: self.verbose,
            check_before: false,
        }
    }
}

/// A report, and the exit status if the user has interrupted its analysis.
type Analysed = (Report, Option<u8>);

/// Looks for races, prints the report on stdout and returns the exit status.
pub(super) fn run(options: &RacesArgs) -> Result<u8> {
    let (report, interrupted) = if options.live {
        record_and_analyse(options)?
    } else {
        analyse_trace(open::find_to_replay(options.trace.as_deref())?, options)?
    };
    let text = match options.for_hunt {
        Some(_) => serde_json::to_string(&Findings::of(&report))?,
        None if options.json => detector::format_report(&report, RacesFormat::Json, false)?,
        None => detector::format_report(&report, options.format, io::stdout().is_terminal())?,
    };
    output::print(|out| out.write_all(text.as_bytes()))?;
    Ok(interrupted.unwrap_or(detector::status(&report)))
}

fn analyse(folder: &Path, settings: &Settings<'_>) -> Result<Analysed> {
    let (report, saved) = detector::analyse_until_stopped(folder, settings)?;
    Ok((report, saved.err()))
}

fn analyse_trace(folder: PathBuf, options: &RacesArgs) -> Result<Analysed> {
    let settings = options.settings();
    let how = JobReplayOptions { allow: settings.allow, quiet: options.quiet, verbose: false };
    if options.rank.is_none() && is_job(&folder) {
        return analyse_ranks(&JobReplay::open(&folder, how)?, settings);
    }
    analyse(&open::select(folder, options.rank, Needs::SelfContained(how))?, &settings)
}

/// Returns the report of the first rank with a race, or else of the first whose verdict is open, or else of the last.
fn analyse_ranks(job: &JobReplay, settings: Settings<'_>) -> Result<Analysed> {
    let (how, size) = (job.how, job.trace.size());
    let ranks: Vec<u32> = (0..size).collect();
    job.derive(&ranks)?;
    let started = Instant::now();
    let mut open = None;
    let mut last = None;
    for rank in ranks {
        if !how.quiet {
            message::say(format_args!("looking for races in rank {rank} of {size}"));
        }
        let time = settings.time.map(|time| time.saturating_sub(started.elapsed()));
        let (report, interrupted) = analyse(&job.self_contained(rank)?, &Settings { time, ..settings })?;
        if report.verdict() == Verdict::Races || interrupted.is_some() {
            open = Some((rank, (report, interrupted)));
            break;
        } else if report.verdict() == Verdict::Clean {
            last = Some((report, None));
        } else {
            open.get_or_insert((rank, (report, None)));
        }
    }
    let Some((rank, analysed)) = open else { return last.context("look for races: the job has no ranks") };
    if !how.quiet {
        let is_open = analysed.0.verdict() != Verdict::Races && analysed.1.is_none();
        let (lead, why) =
            if is_open { ("no rank has shown a race; ", ", whose search is incomplete") } else { ("", "") };
        message::say(format_args!("{lead}this is the report of rank {rank}{why}; --rank N gives that of another"));
    }
    Ok(analysed)
}

fn record_and_analyse(options: &RacesArgs) -> Result<Analysed> {
    let level = options.level.unwrap_or(Level::Serial);
    if level == Level::Library {
        bail!("look for races: --level library records too little for that; use another level");
    }
    let recording = RecordArgs { level, ..RecordArgs::for_live_races(options.program.clone(), options.quiet) };
    if let Some(folder) = job::record_for_races(&recording)? {
        return analyse_trace(folder, options);
    }
    if options.rank.is_some() {
        bail!("look for races: the program is no MPI launcher; leave out --rank");
    }
    analyse(&record_to_folder(&recording)?.0, &options.settings())
}
