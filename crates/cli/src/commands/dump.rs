//! `relive dump`: prints the records of a trace as text or JSON.

use crate::open::{self, Needs};
use crate::output;
use anyhow::{Result, bail};
use clap::Args;
use relive_dump::{Filter, RecordKind, library, write_json, write_text};
use relive_library_session::LibraryTrace;
use relive_trace::recording::Recording;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

/// Arguments of `relive dump`.
#[derive(Debug, Args)]
#[command(
    after_help = "Each line is THREAD EVENT CLOCK RECORD FIELD=VALUE…: the thread's name, the number of the event \
that the record belongs to (counted from 0), and the thread's Lamport clock there (for a pair record, the event's \
timestamp). An event without a line has the timestamp of the thread's previous event plus one. Lines that describe \
processes and threads come before their records. At the library level each line is OWNER INDEX RECORD \
FIELD=VALUE…, and --thread also takes the name of an RPC processor."
)]
pub(crate) struct DumpArgs {
    /// The trace: a folder, a packed trace, or a name in the trace folder [default: the latest]
    trace: Option<PathBuf>,
    /// For an MPI job, the rank to print
    #[arg(long, value_name = "N")]
    rank: Option<u32>,
    /// Only this thread, by name such as 0.1; may be repeated
    #[arg(long, value_name = "NAME")]
    thread: Vec<String>,
    /// Only the records of this event number and later
    #[arg(long, value_name = "N")]
    from: Option<u64>,
    /// Only the records of this event number and earlier
    #[arg(long, value_name = "N")]
    to: Option<u64>,
    /// Only records of this kind; may be repeated
    #[arg(long, value_enum, value_name = "RECORD")]
    kind: Vec<RecordKind>,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

/// Prints the records that match the options, and returns the exit status.
pub(super) fn run(options: &DumpArgs) -> Result<u8> {
    let folder = open::find(options.trace.as_deref())?;
    let events = options.from.unwrap_or(0)..=options.to.unwrap_or(u64::MAX);
    if options.rank.is_none() && relive_trace::library::is_library(&folder) {
        if !options.kind.is_empty() {
            bail!("dump {}: --kind does not work for a trace of --level library; filter with grep", folder.display());
        }
        return run_library(&folder, options, &events);
    }
    let folder = open::select(folder, options.rank, Needs::Recorded)?;
    let recording = Recording::open(&folder)?;
    let filter = Filter {
        threads: if options.thread.is_empty() { None } else { Some(named(&recording, &options.thread)?) },
        events,
        kinds: options.kind.clone(),
    };
    if options.json {
        let trace = folder.to_string_lossy().into_owned();
        output::print(|out| write_json(out, &trace, (&recording, &folder), &filter))?;
    } else {
        output::print(|out| write_text(out, (&recording, &folder), &filter))?;
    }
    Ok(0)
}

fn named(recording: &Recording, names: &[String]) -> Result<BTreeSet<u32>> {
    let mut found = BTreeSet::new();
    for name in names {
        match recording.threads().find(|thread| recording.name(thread.index) == *name) {
            Some(thread) => found.insert(thread.index),
            None => bail!("dump thread {name}: no such thread; `relive stats --all` lists them"),
        };
    }
    Ok(found)
}

fn run_library(folder: &Path, options: &DumpArgs, events: &RangeInclusive<u64>) -> Result<u8> {
    let (trace, names) = (LibraryTrace::open(folder)?, &options.thread);
    if let Some(name) = names.iter().find(|name| !trace.tapes().iter().any(|tape| library::has_name(tape, name))) {
        bail!("dump thread {name}: no such thread or processor; `relive stats --all` lists them");
    }
    output::print(|out| library::write(out, (&trace, folder), names, events, options.json))?;
    Ok(0)
}
