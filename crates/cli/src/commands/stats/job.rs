//! `relive stats` of an MPI job: one line for each rank.

use crate::output::{self, Align};
use anyhow::Result;
use relive_debuginfo::printable::is_unprintable;
use relive_dump::describe::{first_failure, status};
use relive_json::stats::job::{JobStats, RankStats};
use relive_mpi::{Calls, JobTrace};
use relive_trace::manifest::Text;
use relive_trace::recording::Recording;
use std::io::{self, Write};
use std::path::Path;

pub(super) fn run(folder: &Path, json: bool) -> Result<u8> {
    let trace = JobTrace::open(folder)?;
    let (mut ranks, mut library) = (Vec::new(), None);
    for rank in 0..trace.size() {
        let recording = Recording::open(&trace.rank_folder(rank)?)?;
        let calls = Calls::of(&recording);
        library = library.or(calls.library);
        ranks.push(RankStats {
            rank,
            host: recording.manifest.host.name.clone(),
            threads: recording.thread_count(),
            operations: recording.events(),
            calls: calls.calls,
            wildcards: calls.wildcards,
            failed_tests: calls.failed_tests,
            log_bytes: calls.bytes,
            status: status(&recording.manifest),
            last_call: calls.last,
            inside_call: calls.is_inside,
            has_gaps: trace.has_gaps(rank),
        });
    }
    let stats = JobStats {
        trace: folder.to_string_lossy().into_owned(),
        command: output::command(trace.manifests()[0].command.iter().map(Text::as_os_str)),
        kind: if trace.has_inputs() { "self-contained" } else { "order" },
        library,
        exit_status: trace.exit_status(),
        died_first: trace.failed_first().map(|(rank, _)| rank),
        ranks,
    };
    if json { output::json(&stats) } else { output::print(|out| print(out, &stats, &trace)) }.map(|()| 0)
}

/// Replaces control and format characters, so that text from a trace cannot control the terminal.
fn plain(text: &str) -> String {
    text.replace(is_unprintable, " ")
}

fn print(out: &mut dyn Write, stats: &JobStats, trace: &JobTrace) -> io::Result<()> {
    writeln!(out, "trace       {}", plain(&stats.trace))?;
    writeln!(out, "command     {}", stats.command)?;
    writeln!(out, "kind        {} trace of {}", stats.kind, output::counted(trace.size().into(), "rank"))?;
    if let count @ 1.. = stats.ranks.iter().filter(|rank| rank.has_gaps).count() {
        writeln!(out, "left out    the large messages of {}, past the budget", output::counted(count as u64, "rank"))?;
    }
    writeln!(out, "library     {}", plain(stats.library.as_deref().unwrap_or("none: no rank called MPI_Init")))?;
    writeln!(out, "exit status {}", stats.exit_status)?;
    if trace.has_failed() {
        let failure = first_failure(trace).unwrap_or_else(|| "no rank: the job was ended from outside".to_owned());
        writeln!(out, "died first  {failure}")?;
    }
    writeln!(out)?;
    let row = |rank: &RankStats| {
        let [number, threads, calls, wildcards, failed, bytes] =
            [rank.rank.into(), rank.threads.into(), rank.calls, rank.wildcards, rank.failed_tests, rank.log_bytes]
                .map(|count: u64| count.to_string());
        let last = format!("{}{}", if rank.inside_call { "in " } else { "" }, rank.last_call);
        [number, plain(&rank.host), threads, calls, wildcards, failed, bytes, rank.status.clone(), last]
    };
    let (left, right) = (|name| (name, Align::Left), |name| (name, Align::Right));
    let head = [
        right("RANK"),
        left("HOST"),
        right("THREADS"),
        right("CALLS"),
        right("WILDCARDS"),
        right("FAILED TESTS"),
        right("LOG BYTES"),
        left("END"),
        left("LAST CALL"),
    ];
    output::columns(out, head, &stats.ranks.iter().map(row).collect::<Vec<_>>())
}
