//! `relive stats`: the operations, bytes and contention of a recording, by thread and by process.

mod job;
mod library;

use crate::open::{self, Needs};
use crate::output::{self, Align};
use anyhow::Result;
use clap::Args;
use relive_json::stats::{ProcessStats, Stats, ThreadStats, gather};
use relive_trace::job::is_job;
use relive_trace::recording::Recording;
use std::io::{self, Write};
use std::path::PathBuf;

/// The number of threads listed without `--all`.
const THREADS_SHOWN: usize = 32;

/// Arguments of `relive stats`.
#[derive(Debug, Args)]
#[command(after_help = "Contention is the share of a thread's operations at which its Lamport clock jumped, because \
another thread had used the object in the meantime. RESULTS counts the stored results of such operations, and FAILED \
the attempts that failed, such as a trylock of a held lock. The process numbers are \
those that `relive replay --process` takes.")]
pub(crate) struct StatsArgs {
    /// The trace: a folder, a packed trace, or a name in the trace folder [default: the latest]
    trace: Option<PathBuf>,
    /// For an MPI job, show the threads of this rank instead of the list of ranks
    #[arg(long, value_name = "N")]
    rank: Option<u32>,
    /// List every thread, not only those with the most operations
    #[arg(long)]
    all: bool,
    /// Print one JSON object, which always lists every thread
    #[arg(long)]
    json: bool,
}

/// Prints the statistics of the trace and returns the exit status.
pub(super) fn run(options: &StatsArgs) -> Result<u8> {
    let folder = open::find(options.trace.as_deref())?;
    if options.rank.is_none() && is_job(&folder) {
        return job::run(&folder, options.json);
    }
    if options.rank.is_none() && relive_trace::library::is_library(&folder) {
        return library::run(&folder, options.json, if options.all { usize::MAX } else { THREADS_SHOWN });
    }
    let folder = open::select(folder, options.rank, Needs::Recorded)?;
    let recording = Recording::open(&folder)?;
    let stats = gather(&folder, &recording);
    if options.json {
        output::json(&stats)?;
    } else {
        let shown = if options.all { usize::MAX } else { THREADS_SHOWN };
        output::print(|out| print(out, &stats, shown))?;
    }
    Ok(0)
}

fn print(out: &mut dyn Write, stats: &Stats, shown: usize) -> io::Result<()> {
    writeln!(out, "trace       {}", relive_timeline::printable(stats.trace.clone()))?;
    writeln!(out, "command     {}", stats.command)?;
    writeln!(out, "status      {}", stats.status)?;
    writeln!(out, "recorded    {}", stats.recorded)?;
    let mut kinds: Vec<String> = stats.objects.iter().map(|(object, count)| format!("{count} {object}")).collect();
    if stats.objects_unknown > 0 || kinds.is_empty() {
        kinds.push(format!("{} not counted by kind", stats.objects_unknown));
    }
    writeln!(out, "operations  {} that order threads: {}", stats.operations, kinds.join(", "))?;
    writeln!(out, "contention  {:.1} % of them followed an operation of another thread", stats.contention * 100.0)?;
    writeln!(
        out,
        "bytes       {} in the threads' records ({:.3} per operation)",
        stats.bytes, stats.bytes_per_operation
    )?;
    writeln!(out, "on disk     {}, with any copies of programs and libraries", output::bytes(stats.disk_bytes))?;
    if let Some(switches) = stats.threads.iter().filter_map(|thread| thread.switches).reduce(|sum, more| sum + more) {
        writeln!(out, "switches    {switches}")?;
    }
    for (kind, count) in &stats.failures {
        writeln!(out, "failed      {} of {kind}", output::counted(*count, "attempt"))?;
    }
    if let Some(cut) = stats.cut {
        writeln!(out, "cut         at clock {cut}, where a process had to stop recording")?;
    }
    writeln!(out)?;
    print_threads(out, &stats.threads, shown)?;
    if stats.processes.len() > 1 {
        writeln!(out)?;
    }
    print_processes(out, &stats.processes)
}

fn print_threads(out: &mut dyn Write, threads: &[ThreadStats], shown: usize) -> io::Result<()> {
    let mut listed: Vec<_> = threads.iter().collect();
    if listed.len() > shown {
        listed.sort_by_key(|thread| (std::cmp::Reverse(thread.events), thread.index));
        listed.truncate(shown);
    }
    let rows: Vec<_> = listed
        .iter()
        .map(|thread| {
            [
                thread.name.clone(),
                thread.process.to_string(),
                thread.events.to_string(),
                thread.bytes.to_string(),
                format!("{:.1} %", thread.contention * 100.0),
                thread.results.to_string(),
                thread.failures.to_string(),
            ]
        })
        .collect();
    let right = |name| (name, Align::Right);
    let head = [
        ("THREAD", Align::Left),
        right("PROCESS"),
        right("OPERATIONS"),
        right("BYTES"),
        right("CONTENTION"),
        right("RESULTS"),
        right("FAILED"),
    ];
    output::columns(out, head, &rows)?;
    if threads.len() > listed.len() {
        writeln!(out, "and {} more; --all lists them", threads.len() - listed.len())?;
    }
    Ok(())
}

fn print_processes(out: &mut dyn Write, processes: &[ProcessStats]) -> io::Result<()> {
    // With a single process, the table would only repeat the summary.
    if processes.len() < 2 {
        return Ok(());
    }
    let rows: Vec<_> = processes
        .iter()
        .map(|process| {
            [
                process.index.to_string(),
                process.pid.to_string(),
                process.origin.clone(),
                process.threads.to_string(),
                process.operations.to_string(),
                process.bytes.to_string(),
                process.end.clone(),
                process.program.clone().unwrap_or_default(),
            ]
        })
        .collect();
    let right = |name| (name, Align::Right);
    let head = [
        right("PROCESS"),
        right("PID"),
        ("FROM", Align::Left),
        right("THREADS"),
        right("OPERATIONS"),
        right("BYTES"),
        ("END", Align::Left),
        ("PROGRAM", Align::Left),
    ];
    output::columns(out, head, &rows)
}
