//! `cargo xtask bench --environment`: measures the overhead of recording the environment.
//!
//! The programs are dominated by system calls: copying, searching, compiling, compressing, and loops of one cheap
//! operation.

mod server;

use super::Paths;
use super::measure::{field, run};
use super::options::Options;
use super::statistics::{Estimate, estimate, median};
use serde::Serialize;
use std::fmt::Write as _;
use std::fs;
use std::io::{self, Write as _};
use std::path::Path;
use std::process::Command;
use std::time::Instant;

/// The size of the file that `cp` copies.
const COPIED_BYTES: u64 = 1 << 30;
const COPIED_BYTES_SMALL: u64 = 16 << 20;
/// The size of the file that `pigz` compresses.
const COMPRESSED_BYTES: u64 = 48 << 20;

/// The results of one program: native, recorded and replayed.
#[derive(Debug, Serialize)]
pub(super) struct Measured {
    name: &'static str,
    /// The median native time: wall time in seconds, or nanoseconds per call.
    native: f64,
    /// Whether `native` is in nanoseconds per call.
    of_call: bool,
    /// The ratio of recorded to native time.
    record: Option<Estimate>,
    /// Native time plus the time to write a file of the trace's size, divided by native time. No recorder can do better
    /// without a spare core.
    written: Option<Estimate>,
    /// The ratio of replay to native time.
    replay: Option<Estimate>,
    /// The size of the trace.
    trace_bytes: u64,

    /// The number of failed runs.
    failed: usize,
}

struct Case {
    name: &'static str,
    command: Vec<String>,
    /// The field of the program's output to measure instead of the wall time.
    field: Option<&'static str>,
}

/// Records the server `program` at the sync level, under load.
pub(super) fn record_server(paths: &Paths, program: &str) -> Result<(), String> {
    let case = server::cases(paths).into_iter().find(|case| case.command[0] == program).ok_or("no such server")?;
    server::serve(paths, &case, paths.record(program.as_ref(), &case.command[1..]), false).map(drop)
}

fn cases(paths: &Paths, small: bool) -> Vec<Case> {
    let scratch = paths.scratch.display();
    let source = crate::run::root().join("workloads/lu.c");
    let calls = paths.programs.join("calls");
    let text = |words: &[&str]| words.iter().map(|&word| word.to_owned()).collect();
    let calls = calls.display().to_string();
    let many = |name, operation, count: u32| Case {
        name,
        command: text(&[&calls, "-w", operation, "-n", &(if small { count / 10 } else { count }).to_string()]),
        field: Some("ns"),
    };
    let mut cases = vec![
        many("getppid", "getppid", 1_000_000),
        many("clock_gettime, 2000 in a row", "clock", 2000),
        many("clock_gettime, nothing else", "clock", 1_000_000),
        many("lock and unlock", "lock", 20_000_000),
        many("malloc and free", "malloc", 20_000_000),
        many("malloc and free, 1000 blocks at a time", "arena", 5_000_000),
        // Replay skips the program's sleeps.
        Case {
            name: "sleeps",
            command: text(&[&calls, "-w", "sleep", "-n", if small { "500" } else { "5000" }]),
            field: None,
        },
        Case {
            name: "cp",
            command: text(&["cp", &format!("{scratch}/large"), &format!("{scratch}/copy")]),
            field: None,
        },
        Case { name: "find /usr", command: text(&["find", "/usr", "-name", "nothing"]), field: None },
        Case {
            name: "gcc",
            command: text(&["gcc", "-O2", "-c", &source.display().to_string(), "-o", &format!("{scratch}/o")]),
            field: None,
        },
        Case { name: "pigz", command: text(&["pigz", "-k", "-f", "-p2", &format!("{scratch}/text")]), field: None },
    ];
    cases.extend(server::cases(paths));
    cases
}

/// Measures all programs, running every mode in every round.
pub(super) fn measure(paths: &Paths, options: &Options) -> Result<Vec<Measured>, Box<dyn std::error::Error>> {
    let copied = if options.small { COPIED_BYTES_SMALL } else { COPIED_BYTES };
    let block: Vec<u8> = (0..1 << 20).map(|at: u32| (at.wrapping_mul(2_654_435_761) >> 13) as u8).collect();
    for (name, bytes) in [("large", copied), ("text", COMPRESSED_BYTES.min(copied))] {
        let repeated = usize::try_from(bytes / block.len() as u64)?;
        fs::write(paths.scratch.join(name), block.repeat(repeated))?;
    }
    Ok(cases(paths, options.small).iter().map(|case| one(paths, case, options)).collect())
}

/// The times of one round, in seconds or in nanoseconds per call.
struct Round {
    native: f64,
    recorded: f64,
    /// A separate result, because a diverging replay does not invalidate the recording's time.
    replayed: Result<f64, String>,
    trace_bytes: u64,
}

fn one(paths: &Paths, case: &Case, options: &Options) -> Measured {
    eprintln!("{}", case.name);
    let [mut native, mut recorded, mut written, mut replayed] = [const { Vec::new() }; 4];
    let (mut trace_bytes, mut failures) = (0, Vec::new());
    for number in 0..options.runs {
        let round = round(paths, case, options.small, number % 2 == 0);
        paths.remove_trace();
        let counted = round.and_then(|round| {
            trace_bytes = round.trace_bytes;
            native.push(round.native);
            recorded.push(round.recorded / round.native);
            // In replay the program reads the recorded clock, so its own timings are meaningless. Only wall time can be
            // compared.
            if case.field.is_none() {
                written.extend(one_write(paths, trace_bytes).map(|write| 1.0 + write / round.native));
                replayed.extend(round.replayed.as_ref().map(|time| time / round.native));
            }
            round.replayed
        });
        failures.extend(counted.inspect_err(|error| eprintln!("{error}")).err());
    }
    Measured {
        name: case.name,
        native: median(&native),
        of_call: case.field.is_some(),
        record: estimate(&recorded),
        written: estimate(&written),
        replay: estimate(&replayed),
        trace_bytes,

        failed: failures.len(),
    }
}

/// Runs one round. The caller alternates the order of the modes, because the second run inherits the machine's state
/// from the first.
fn round(paths: &Paths, case: &Case, small: bool, is_native_first: bool) -> Result<Round, String> {
    let mut native = Command::new(&case.command[0]);
    native.args(&case.command[1..]);
    let mut record = paths.relive(&["record", "--level=sync", "--require-inputs", "-q", "-o"]);
    record.arg(paths.trace()).arg("--").args(&case.command);
    let time = |command| time(paths, case, command, small);
    let (native, recorded) = if is_native_first {
        (time(native)?, time(record)?)
    } else {
        let recorded = time(record)?;
        (time(native)?, recorded)
    };
    let trace_bytes = folder_bytes(&paths.trace());
    Ok(Round { native, recorded, replayed: run(&mut paths.replay()).map(|(_, sample)| sample.wall), trace_bytes })
}

/// Runs `command` once and returns the case's measurement.
fn time(paths: &Paths, case: &Case, mut command: Command, small: bool) -> Result<f64, String> {
    if server::is_server(case) {
        return server::serve(paths, case, command, small);
    }
    clear(paths);
    let (printed, sample) = run(&mut command)?;
    match case.field {
        Some(name) => field(printed.lines().find(|line| line.contains(name)).unwrap_or_default(), name),
        None => Ok(sample.wall),
    }
}

/// Removes the output files of the previous run. Overwriting them would wait for the disk and penalise the mode that
/// runs second.
fn clear(paths: &Paths) {
    for made in ["copy", "o", "text.gz"] {
        let _ = fs::remove_file(paths.scratch.join(made));
    }
}

/// Returns the seconds needed to write `bytes` bytes to a new file in large blocks.
fn one_write(paths: &Paths, bytes: u64) -> io::Result<f64> {
    const BLOCK_BYTES: usize = 128 << 10;
    let (path, block) = (paths.scratch.join("written"), vec![1; BLOCK_BYTES]);
    let mut file = fs::File::create(&path)?;
    let begin = Instant::now();
    (0..bytes / BLOCK_BYTES as u64).try_for_each(|_| file.write_all(&block))?;
    let took = begin.elapsed();
    fs::remove_file(path).map(|()| took.as_secs_f64())
}

fn folder_bytes(folder: &Path) -> u64 {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.metadata().ok()).map(|metadata| metadata.len()).sum()
}

/// Formats the results as a Markdown table.
pub(super) fn markdown(measured: &[Measured], machine: &str) -> String {
    let mut text = format!(
        "# What recording the environment costs\n\n{machine}\n\nPrograms are recorded at the sync level. Cells are \
         medians of paired ratios, with their intervals.\n\n\
         | program | native | recorded | native and one write of the trace's size | replayed | trace |\n|---|---|---|---|---|---|\n"
    );
    let show = |estimate: &Option<Estimate>| match estimate {
        Some(e) if e.median.is_finite() => format!("{:.2} [{:.2}, {:.2}]", e.median, e.low, e.high),
        _ => "–".to_owned(),
    };
    for row in measured {
        let native = if row.of_call { format!("{:.1} ns", row.native) } else { format!("{:.3} s", row.native) };
        let trace = row.trace_bytes as f64 / f64::from(1 << 20);
        let [record, written, replay] = [&row.record, &row.written, &row.replay].map(show);
        let _ = writeln!(text, "| {} | {native} | {record} | {written} | {replay} | {trace:.1} MiB |", row.name);
    }
    for row in measured {
        if row.failed > 0 {
            let _ = writeln!(
                text,
                "\n{}: the recording failed or the replay diverged in {} of the rounds.",
                row.name, row.failed
            );
        }
    }
    text
}
