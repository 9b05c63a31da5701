//! `relive why`: follows the bad value of a failure back to where it came from.

use crate::cause::{self, Detail, Finding, Request};
use crate::exit::OWN_FAILURE;
use crate::fidelity::Check;
use crate::open::{self, Needs};
use crate::output;
use anyhow::Result;
use clap::Args;
use relive_checkpoints::position;
use relive_processes::launch::supervise::Outcome;
use relive_trace::control::debugger::Moment;
use std::path::PathBuf;

/// The exit status if the trace has a failure.
const FOUND: u8 = 66;

/// Arguments of `relive why`.
#[derive(Debug, Args)]
#[command(
    after_help = "The exit status is 66 if the process failed, and 0 if it did not. It is 125 if the trace can't \
be replayed to the failure, the value or position does not exist, or relive itself fails; and 128+S if signal S interrupted it."
)]
#[expect(clippy::struct_excessive_bools, reason = "they are flags of the command line")]
pub(crate) struct WhyArgs {
    /// The trace: a folder, a packed trace, or a name in the trace folder [default: the latest]
    trace: Option<PathBuf>,
    /// Follow this variable or address back from the failure, the exit, or the position of --at
    ///
    /// A name is that of a global, or of a local of the running thread. It may select a part, as in
    /// `queue->items[2].size`. An address has the form 0x4010, 0x4010:BYTES or 0x4010:f64, and a register %rdx:4 or
    /// %xmm1+8:f32.
    #[arg(long, value_name = "NAME-OR-ADDRESS")]
    value: Option<String>,
    /// Start at this position, as `relive log` or `relive why` prints it [default: the failure, or the exit]
    ///
    /// Without --value, follow the value that is stored there, or else the test that led there.
    #[arg(long, value_name = "POSITION", value_parser = position::parse_argument)]
    at: Option<Moment>,
    /// Explain this process: a number from `relive ps`, or a program's name [default: the one in which the failure began]
    #[arg(long, value_name = "PROCESS")]
    process: Option<String>,
    /// For an MPI job, start in this rank [default: the one that failed first]
    #[arg(long, value_name = "N")]
    rank: Option<u32>,
    /// Print only the main links, each on one line
    #[arg(long, conflicts_with = "json")]
    short: bool,
    /// Print one JSON object, with all links and their stacks
    #[arg(long)]
    json: bool,
    /// Do not check a parallel trace for data races first; all values are then marked
    #[arg(long)]
    no_races: bool,
    /// Replay even if this CPU lacks features of the CPU that made the recording
    #[arg(long)]
    allow_processor: bool,
    #[command(flatten)]
    permissions: crate::flags::Permissions,
    /// Show no progress bar
    #[arg(short, long)]
    quiet: bool,
}

/// Prints the answer and returns the exit status.
pub(super) fn run(options: &WhyArgs) -> Result<u8> {
    let WhyArgs { rank, at, quiet, .. } = *options;
    let process = options.process.as_deref();
    let allow = options.permissions.allow(options.allow_processor);
    let folder = open::find_to_replay(options.trace.as_deref())?;
    let folder = if relive_trace::job::is_job(&folder) { folder } else { open::select(folder, rank, Needs::Recorded)? };
    let mut cause = cause::find(
        &folder,
        &Request {
            process,
            rank,
            value: options.value.as_deref(),
            at,
            allow,
            deadline: None,
            check: Check::unless(options.no_races),
            quiet,
        },
    )?;
    if let Some(named) = &options.trace {
        cause.trace.clone_from(named);
    }
    if options.json {
        output::json(&cause.json())?;
    } else {
        let lines = cause.lines(if options.short { Detail::Compact } else { Detail::Full });
        output::print(|out| writeln!(out, "{}", lines.join("\n")))?;
    }
    Ok(match cause.finding {
        Finding::Hang(report) if report.is_cut_short() => OWN_FAILURE,
        Finding::StillRunning(_) => 0,
        _ if cause.process.outcome == Some(Outcome::Exited(0)) => 0,
        _ => FOUND,
    })
}
