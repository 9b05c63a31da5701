//! `relive ps`: lists the tree of a recording's processes.

use crate::flags::Trust;
use crate::open::{self, Needs};
use crate::output::{self, Align};
use crate::{embedded, exit, message};
use anyhow::{Result, bail};
use clap::Args;
use relive_analyses::timeline::{collect_events, logged_replay};
use relive_json::ps::Row;
use relive_processes::launch::signals;
use relive_processes::launch::supervise::Outcome;
use relive_session::replay::{Allow, Ending, Replayer};
use relive_store::event_log::EventLogs;
use relive_store::failure::{FailedProcess, describe_all, failed_process};
use relive_store::process_tree::{self, Origin};
use relive_trace::recording::Recording;
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

/// Arguments of `relive ps`.
#[derive(Debug, Args)]
#[command(after_help = "A trace has the arguments of its first program only. For the others relive replays it.")]
pub(crate) struct PsArgs {
    /// The trace: a folder, a packed trace, or a name in the trace folder [default: the latest]
    trace: Option<PathBuf>,
    /// For an MPI job, the rank to list
    #[arg(long, value_name = "N")]
    rank: Option<u32>,
    /// Run nothing of the trace, and show the other programs without their arguments
    #[arg(long)]
    no_replay: bool,
    #[command(flatten)]
    trust: Trust,
    /// Print a JSON array
    #[arg(long)]
    json: bool,
}

fn rows(recording: &Recording, folder: &Path) -> Vec<Row> {
    // A program that has outlived its recording need not have hung.
    let has_failed = |process: &FailedProcess| process.outcome.is_some() || recording.manifest.outcome.is_some();
    let failed = failed_process(recording, folder).filter(has_failed).map(|process| process.number);
    let row = |(image, process): (process_tree::Member, FailedProcess)| Row {
        number: image.index,
        parent: image.origin.parent(),
        origin: image.origin.to_string(),
        pid: recording.process(image.index).map(|process| process.pid),
        program: image.program,
        arguments: (image.origin == Origin::First)
            .then(|| recording.manifest.command.iter().map(|word| word.0.clone()).collect()),
        ending: match process.outcome {
            _ if process.number != image.index => "exec".to_owned(),
            Some(Outcome::Exited(code)) => format!("exit {code}"),
            Some(Outcome::Killed(signal)) => signals::name(signal),
            None if let Some(signal) = process_tree::sent_to_first(recording, image.index) => {
                signals::name(signal.into())
            }
            None => "unfinished".to_owned(),
        },
        syscall_level: recording.is_at_syscall_level(image.index),
        failed: failed == Some(image.index),
        path: [process_tree::ancestors(recording, image.index), vec![image.index]].concat(),
    };
    let mut rows: Vec<Row> = describe_all(recording, folder).into_iter().map(row).collect();
    rows.sort_by(|one, other| one.path.cmp(&other.path));
    rows
}

/// Replays for the arguments of the programs. Returns the signal with which the user has interrupted that, if any.
fn add_arguments(rows: &mut [Row], folder: &Path, Trust { unconfined }: Trust) -> Result<Option<i32>> {
    let mut replayer = Replayer::open(folder, &embedded::runtime()?, Allow { unconfined, ..Allow::default() })?;
    let logs = EventLogs::create(folder)?;
    let ending = collect_events(&mut replayer, &logs)?;
    let found: BTreeMap<_, _> = logged_replay(&replayer, &logs, None)?.arguments();
    for row in rows {
        if let Some(words) = found.get(&row.number) {
            row.arguments = Some(words.iter().map(|word| OsStr::from_bytes(word).to_owned()).collect());
        }
    }
    match ending {
        Ending::Diverged(report) => bail!("{}", report.headline),
        Ending::Interrupted(signal) => Ok(Some(signal)),
        _ => Ok(None),
    }
}

fn cells(row: &Row) -> [String; 4] {
    let command = match &row.arguments {
        Some(words) => output::command(words.iter().map(AsRef::as_ref)),
        None => output::command(row.program.as_ref().map(|path| path.as_os_str())),
    };
    let mark = if row.failed { " (failed)" } else { "" };
    [
        row.number.to_string(),
        row.origin.clone() + if row.syscall_level { ", syscall level" } else { "" },
        format!("{}{mark}", row.ending),
        "  ".repeat(row.path.len() - 1) + &command,
    ]
}

/// Prints the list.
pub(super) fn run(options: &PsArgs) -> Result<u8> {
    let folder = open::select(open::find_to_replay(options.trace.as_deref())?, options.rank, Needs::Recorded)?;
    let recording = Recording::open(&folder)?;
    crate::missing::report_dropped(&folder, "is unknown, and so are the processes that have not run since");
    let mut rows = rows(&recording, &folder);
    let mut status = 0;
    // Without recorded inputs, a replay would have effects.
    if rows.len() > 1 && recording.manifest.environment_recorded && !options.no_replay {
        match add_arguments(&mut rows, &folder, options.trust) {
            Ok(signal) => status = signal.map_or(0, exit::of_signal),
            Err(error) => message::say(format_args!("some arguments are unknown: {error:#}")),
        }
    }
    if options.json {
        output::json(&rows)?;
    } else {
        let head =
            [("process", Align::Right), ("origin", Align::Left), ("ending", Align::Left), ("command", Align::Left)];
        output::print(|out| output::columns(out, head, &rows.iter().map(cells).collect::<Vec<_>>()))?;
    }
    Ok(status)
}
