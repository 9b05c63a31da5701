//! `relive log`: prints that are added after the run.

use crate::exit::{self, ExitWith};
use crate::fidelity::{self, Check};
use crate::mpi::replay::JobReplayOptions;
use crate::open::{self, Needs};
use crate::progress::ReplayBar;
use crate::{message, missing, output};
use anyhow::{Context, Result};
use clap::{ArgGroup, Args};
use relive_checkpoints::position;
use relive_logpoints::{Line, LogError, Query, Row, Summary};
use relive_mpi::JobTrace;
use relive_session::replay::Replayer;
use relive_store::chosen_process;
use relive_store::failure::failed_process;
use relive_store::process_tree::{self, Origin};
use relive_trace::control::debugger::Moment;
use relive_trace::recording::Recording;
use std::io::IsTerminal;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};

/// Arguments of `relive log`.
#[derive(Debug, Args)]
#[command(
    group = ArgGroup::new("rows").required(true).multiple(true),
    after_help = "The options combine into one list, in the order of execution. `relive why --at`, `relive core --at` and \
gdb's `goto` take the position of each row. The exit status is 0, also for an empty list. It is 125 if a name is unknown or \
the replay fails, and 128+S if signal S interrupted it."
)]
#[expect(clippy::struct_excessive_bools, reason = "they are flags of the command line")]
pub(crate) struct LogArgs {
    /// The trace: a folder, a packed trace, or a name in the trace folder [default: the latest]
    trace: Option<PathBuf>,
    /// List each execution of this line, with the values that the names have before it
    ///
    /// A name may select a part of a variable, as in `queue->items[i].size`, `*entry` or `grid(i,j)`.
    #[arg(long, group = "rows", value_name = "FILE:LINE,NAME...")]
    line: Vec<Line>,
    /// List each call of this function with its arguments, and each return with its result
    #[arg(long, group = "rows", value_name = "FUNCTION")]
    calls: Vec<String>,
    /// List each write to this variable or address, with the new and the old value
    ///
    /// Locals and pointers are read at --to, or else at the end. An address has the form 0x4010 or 0x4010:BYTES.
    #[arg(long, group = "rows", value_name = "NAME-OR-ADDRESS")]
    writes: Vec<String>,
    /// List the call that printed each line with this text
    #[arg(long, group = "rows", value_name = "TEXT", allow_hyphen_values = true, value_parser = parse_text)]
    printed: Vec<String>,
    /// For Python, list the last N lines of your code before --to, or before the end
    #[arg(long, group = "rows", value_name = "N")]
    lines: Option<NonZeroUsize>,
    /// Begin at this position
    #[arg(long, value_name = "POSITION", value_parser = position::parse_argument)]
    from: Option<Moment>,
    /// End at this position
    #[arg(long, value_name = "POSITION", value_parser = position::parse_argument)]
    to: Option<Moment>,
    /// Print only the last N rows
    #[arg(long, value_name = "N")]
    last: Option<NonZeroUsize>,
    /// Print only the rows of this thread, such as 0.1, or of the goroutine with this number
    #[arg(long, value_name = "THREAD")]
    thread: Option<String>,
    /// Print the stack of each row
    #[arg(long)]
    stack: bool,
    /// Log this process: a number from `relive ps`, or a program's name [default: the one in which the failure began]
    #[arg(long, value_name = "PROCESS")]
    process: Option<String>,
    /// For an MPI job, log this rank [default: the one that failed first, or 0]
    #[arg(long, value_name = "N")]
    rank: Option<u32>,
    /// Print one JSON object on each line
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
    /// Show no progress
    #[arg(short, long)]
    quiet: bool,
}

fn parse_text(text: &str) -> Result<String, &'static str> {
    if text.is_empty() || text.contains('\n') { Err("give a part of one line") } else { Ok(text.to_owned()) }
}

/// The process in which the failure began, or else the last program of the first process.
fn default_process(recording: &Recording, folder: &Path) -> u32 {
    let images = process_tree::members(recording, folder);
    let last = images.iter().fold(0, |last, image| if image.origin == Origin::Exec(last) { image.index } else { last });
    let number = failed_process(recording, folder).map_or(last, |failed| failed.number);
    if images.len() > 1 {
        message::say(format_args!("logging only process {number}; --process chooses another from `relive ps`"));
    }
    number
}

/// Prints the rows. The inner result is `None` if their reader has closed the pipe.
fn print_rows(replayer: Replayer, number: u32, options: LogArgs) -> Result<Option<Result<Summary, LogError>>> {
    let LogArgs { line: at, calls, writes, printed, from, to, thread, stack, json, quiet, .. } = options;
    let [lines, last] = [options.lines, options.last].map(|count| count.map(NonZeroUsize::get));
    let may_differ = fidelity::warn(&replayer, Check::unless(options.no_races), quiet)?;
    let query = Query { at, calls, writes, printed, lines, from, to, thread, last, stack };
    let is_watched = std::io::stdout().is_terminal();
    let mut logged = None;
    let progress = ReplayBar::of(&replayer, "replaying ", quiet)?;
    output::print(|out| {
        let mut print = |row: &Row| {
            let text = if json { output::json_line(&row.json(may_differ)) } else { row.text(may_differ) };
            if is_watched {
                progress.bar.suspend(|| writeln!(out, "{text}").and_then(|()| out.flush()))
            } else {
                writeln!(out, "{text}")
            }
        };
        match relive_logpoints::log(replayer, number, &query, &mut print) {
            Err(LogError::Print(error)) => return Err(error),
            other => logged = Some(other),
        }
        Ok(())
    })?;
    Ok(logged)
}

/// Prints the list and returns the exit status.
pub(super) fn run(options: LogArgs) -> Result<u8> {
    let allow = options.permissions.allow(options.allow_processor);
    let trace = open::find_to_replay(options.trace.as_deref())?;
    let mut rank = options.rank;
    if rank.is_none() && relive_trace::job::is_job(&trace) {
        let chosen = rank.insert(JobTrace::open(&trace)?.failed_first().map_or(0, |(rank, _)| rank));
        message::say(format_args!("logging only rank {chosen}; --rank chooses another"));
    }
    let failure = format!("log {}", options.trace.as_ref().unwrap_or(&trace).display());
    let needs = Needs::SelfContained(JobReplayOptions { allow, quiet: options.quiet, verbose: false });
    let folder = std::fs::canonicalize(open::select(trace, rank, needs)?)?;
    let replayer = open::replayer(&folder, allow)?;
    let recording = replayer.recording();
    let chosen =
        options.process.as_deref().map(|choice| chosen_process::resolve(choice, recording, &folder)).transpose()?;
    let number = chosen.unwrap_or_else(|| default_process(recording, &folder));
    recording
        .process(number)
        .with_context(|| format!("{failure}: it has no process {number}; `relive ps` lists them"))?;
    missing::report_dropped(&folder, "is not listed");
    if recording.ends_early() {
        message::say(format_args!(
            "the list ends before the program did: {}",
            relive_dump::describe::why_it_ends(recording, None)
        ));
    }
    let summary = match print_rows(replayer, number, options)? {
        None => return Ok(0),
        Some(Err(LogError::Interrupted(signal))) => {
            return Err(ExitWith { code: exit::of_signal(signal), message: String::new() }.into());
        }
        Some(logged) => logged.context(failure)?,
    };
    for note in summary.notes.iter().map(String::as_str).chain((summary.rows == 0).then_some("the list is empty")) {
        message::say(format_args!("{note}"));
    }
    Ok(0)
}
