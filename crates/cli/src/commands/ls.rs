//! `relive ls`: lists the traces in the trace folder.

use crate::output::{self, Align};
use anyhow::Result;
use clap::Args;
use relive_dump::describe::{status, status_of_part};
use relive_json::ls::{Listing, Trace};
use relive_library_session::LibraryTrace;
use relive_mpi::JobTrace;
use relive_store::{Entry, Store};
use relive_trace::job;
use relive_trace::library;
use relive_trace::manifest::{Manifest, Outcome, Text};
use std::time::{Duration, UNIX_EPOCH};

/// Arguments of `relive ls`.
#[derive(Debug, Args)]
#[command(
    after_help = "Traces are kept in $RELIVE_TRACE_DIR, or by default in relive/ in the user's data folder. The \
oldest is listed first. A star marks the trace that other commands use if none is named."
)]
pub(crate) struct LsArgs {
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

/// Prints the list of traces and returns the exit status.
pub(super) fn run(options: &LsArgs) -> Result<u8> {
    let store = Store::from_environment()?;
    let traces: Vec<_> = store.list()?.into_iter().map(describe).collect();
    if options.json {
        let folder = store.root().to_string_lossy().into_owned();
        output::json(&Listing { folder, traces })?;
        return Ok(0);
    }
    let rows: Vec<_> = traces.iter().map(row).collect();
    let head = [
        ("", Align::Left),
        ("NAME", Align::Left),
        ("STARTED (UTC)", Align::Left),
        ("STATUS", Align::Left),
        ("SIZE", Align::Right),
        ("COMMAND", Align::Left),
    ];
    if rows.is_empty() {
        crate::message::say(format_args!("no traces in {}; `relive record` makes one", store.root().display()));
        return Ok(0);
    }
    output::print(|out| output::columns(out, head, &rows))?;
    Ok(0)
}

fn describe(entry: Entry) -> Trace {
    let mut trace = Trace {
        name: entry.name,
        path: entry.path.to_string_lossy().into_owned(),
        latest: entry.is_latest,
        bytes: entry.bytes,
        started_ms: None,
        ended_ms: None,
        status: "unreadable".to_owned(),
        command: None,
        problem: None,
        changed: entry.changed,
    };
    if library::is_library(&entry.path) {
        match LibraryTrace::read_parts(&entry.path) {
            Ok(parts) => {
                trace.started_ms = Some(parts[0].started_ms);
                trace.ended_ms = parts.iter().map(|part| part.ended_ms).max().flatten();
                // For a trace of several parts, show the first part that did not succeed.
                let part = parts.iter().find(|part| part.outcome != Some(Outcome::Exited(0))).unwrap_or(&parts[0]);
                trace.status = status_of_part(part);
                trace.command = Some(output::command(part.command.iter().map(Text::as_os_str)));
            }
            Err(error) => trace.problem = Some(error.to_string()),
        }
        return trace;
    }
    let read = if job::is_job(&entry.path) {
        // For an MPI job, show the rank that failed first.
        let first = |job: JobTrace| job.manifests()[job.failed_first().map_or(0, |(rank, _)| rank as usize)].clone();
        JobTrace::open(&entry.path).map(first)
    } else {
        Manifest::read(&entry.path).map_err(Into::into)
    };
    match read {
        Ok(manifest) => {
            trace.started_ms = Some(manifest.started_ms);
            trace.ended_ms = manifest.ended_ms;
            trace.status = status(&manifest);
            trace.command = Some(output::command(manifest.command.iter().map(Text::as_os_str)));
        }
        Err(error) => trace.problem = Some(error.to_string()),
    }
    trace
}

fn row(trace: &Trace) -> [String; 6] {
    let started = trace.started_ms.map_or(trace.changed, |ms| UNIX_EPOCH + Duration::from_millis(ms));
    let started = humantime::format_rfc3339_seconds(started).to_string().replace('T', " ").replace('Z', "");
    [
        if trace.latest { "*" } else { "" }.to_owned(),
        trace.name.clone(),
        started,
        trace.status.clone(),
        output::bytes(trace.bytes),
        trace.command.clone().or_else(|| trace.problem.clone()).unwrap_or_default(),
    ]
}
