//! `cargo xtask bench --long`: measures `record --keep-last`, and how memory and disk grow with the length of a run.

mod server;

use super::measure::{field, run};
use super::options::Options;
use super::report::ns;
use super::statistics::{estimate, median, ratios};
use super::{Paths, isolated};
use server::{C, GO, Server};
use std::error::Error;
use std::fmt::Write as _;
use std::time::Duration;

const WHOLE: &str = "--level=syscall";
const KEEP: &str = "--keep-last=2s";
/// The length of the short runs. It leaves one and a half segments.
const SECONDS: u32 = 7;
const MIB: f64 = (1 << 20) as f64;

/// Runs the benchmark, and returns its report.
pub(super) fn measure(paths: &Paths, options: &Options, about: &str) -> Result<String, Box<dyn Error>> {
    server::build(paths)?;
    let mut report = format!("# Long runs\n\n{about}\n");
    let is_chosen = |part: &str| options.only.as_deref().is_none_or(|only| only == part);
    if is_chosen("servers") {
        writeln!(
            report,
            "\n## Servers\n\nThe servers of `guests/long` run for {SECONDS} s and crash. Each round records one with `{WHOLE}` \
             and with `{KEEP}`. CPU time includes the recorder. gdb's time is that of a whole session with `goto end`. \
             Sizes are those of the last whole recording, without the copies of binaries. Brackets hold the range.\n\n\
             | server | requests/s | CPU s, whole | CPU, kept / whole | gdb to the crash, s | MiB written | MiB compressed |\n\
             |---|---|---|---|---|---|---|"
        )?;
        for server in [C, GO] {
            report += &server_row(paths, server, options.runs)?;
        }
    }
    if is_chosen("pause") {
        report += &pause(paths, options.runs)?;
    }
    if is_chosen("growth") {
        report += &growth(paths)?;
    }
    Ok(report)
}

/// The values of `--only`.
pub(super) const PARTS: [&str; 3] = ["servers", "pause", "growth"];

fn server_row(paths: &Paths, server: Server, runs: usize) -> Result<String, Box<dyn Error>> {
    let mut kept = Vec::new();
    let mut debugged = Vec::new();
    let mut whole = Vec::new();
    for _ in 0..runs {
        kept.push(server::record(paths, server, KEEP, SECONDS)?.cpu);
        let commands = ["--gdb", "--gdb-batch", "--gdb-command=starti", "--gdb-command=goto end", "--gdb-command=bt"];
        let (printed, sample) = run(paths.replay().args(commands))?;
        if !printed.contains(" handle (") && !printed.contains("runtime.fatalpanic") {
            return Err(format!("gdb has not reached the crash: {printed}").into());
        }
        debugged.push(sample.wall);
        whole.push(server::record(paths, server, WHOLE, SECONDS)?.cpu);
    }
    let manifest: serde_json::Value = serde_json::from_slice(&std::fs::read(paths.trace().join("manifest.json"))?)?;
    let written: f64 = ["files", "inputs"].iter().filter_map(|&list| manifest[list][0]["bytes"].as_f64()).sum();
    Ok(format!(
        "| {} | {} | {:.2} | {} | {} | {:.1} | {:.1} |\n",
        server.name,
        server.rate,
        median(&whole),
        ns(estimate(&ratios(&kept, &whole))),
        ns(estimate(&debugged)),
        written / MIB,
        server::disk_bytes(&paths.trace()) as f64 / MIB
    ))
}

fn pause(paths: &Paths, runs: usize) -> Result<String, Box<dyn Error>> {
    let mut rows = [WHOLE, "--keep-last=5s"].map(|flag| (flag, Vec::new()));
    for _ in 0..runs {
        for (flag, pauses) in &mut rows {
            paths.remove_trace();
            let (printed, _) =
                run(paths.relive(&["record", flag, "-o"]).arg(paths.trace()).arg(paths.scratch.join("pause")))?;
            pauses.push(field(&printed, "longest_ms")?);
        }
    }
    let mut text = "\n## Pause\n\n`workloads/pause.c` has 1 GiB in small pages, and sleeps for 1 ms at a time.\n\n\
                    | recorded with | longest sleep, ms |\n|---|---|\n"
        .to_owned();
    for (flag, pauses) in rows {
        writeln!(text, "| `{flag}` | {} |", ns(estimate(&pauses)))?;
    }
    Ok(text)
}

fn growth(paths: &Paths) -> Result<String, Box<dyn Error>> {
    let mut text = "\n## Growth\n\nThe peaks of resident memory and of disk space in MiB, for one run of the C server each. \
                    That of the replay is its largest process.\n\n\
                    | recorded with | seconds | recorder | recorded program | replay | disk |\n|---|---|---|---|---|---|\n".to_owned();
    for flag in [WHOLE, KEEP] {
        for seconds in [SECONDS, 10 * SECONDS] {
            let usage = server::record(paths, C, flag, seconds)?;
            let replayed = isolated::run(&paths.replay(), Duration::from_mins(10))?;
            if replayed.status != Some(139) {
                return Err(format!("the replay failed: {}", replayed.summary()).into());
            }
            let peaks = [usage.recorder, usage.program, replayed.peak_bytes, usage.disk];
            writeln!(
                text,
                "| `{flag}` | {seconds} | {} |",
                peaks.map(|bytes| format!("{:.1}", bytes as f64 / MIB)).join(" | ")
            )?;
        }
    }
    Ok(text)
}
