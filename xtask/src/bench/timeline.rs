//! `cargo xtask bench --timeline`: measures the event log, the commands that read it, the page, and how well
//! `relive critical-path` predicts programs whose answer is known.

use super::Paths;
use super::measure::{megabytes, run};
use super::options::Options;
use super::statistics::median;
use crate::setup::web;
use serde_json::Value;
use std::error::Error;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// The jobs of `pool.c` for about a million events.
const JOBS: u64 = 143_000;
/// The programs of `known.c`, and the factors for their hot lock.
const KNOWN: [&str; 3] = ["chain", "pipeline", "phases"];
const FACTORS: [&str; 3] = ["0.25", "0.5", "2"];

fn build(paths: &Paths, name: &str) -> Result<PathBuf> {
    let (source, program) = (crate::run::root().join(format!("guests/timeline/{name}.c")), paths.scratch.join(name));
    run(Command::new("cc").args(["-g", "-O1", "-pthread", "-o"]).arg(&program).arg(source))?;
    Ok(program)
}

fn record(paths: &Paths, program: &Path, arguments: &[&str]) -> Result<()> {
    let _ = std::fs::remove_dir_all(paths.trace());
    run(paths.relive(&["record", "-q", "--level", "sync", "-o"]).arg(paths.trace()).arg(program).args(arguments))?;
    Ok(())
}

/// The median wall time of `command` in seconds.
fn seconds(options: &Options, command: &mut Command) -> Result<f64> {
    let times = (0..options.runs).map(|_| Ok(run(command)?.1.wall));
    Ok(median(&times.collect::<Result<Vec<f64>>>()?))
}

fn on_trace(paths: &Paths, arguments: &[&str]) -> Command {
    let mut command = paths.relive(arguments);
    command.arg("-q").arg(paths.trace());
    command
}

#[expect(clippy::cast_precision_loss, reason = "sizes are shown in MB")]
fn size(path: &Path) -> Result<f64> {
    Ok(path.metadata()?.len() as f64 / 1e6)
}

/// The rows of the table for one recording: a name and a value each.
fn commands(paths: &Paths, options: &Options) -> Result<Vec<(String, String)>> {
    let mut rows = Vec::new();
    let replay = seconds(options, &mut paths.replay())?;
    // The same command with and without a replay gives the time of that replay.
    let [with_replay, without] =
        [&["--refresh"][..], &[]].map(|flags| seconds(options, on_trace(paths, &["critical-path"]).args(flags)));
    rows.push(("`relive replay`".to_owned(), format!("{replay:.2} s")));
    let log = size(&paths.trace().join("timeline/0.log"))?;
    rows.push(("collecting the log".to_owned(), format!("{:.2} s, {log:.0} MB on disk", with_replay? - without?)));
    let file = paths.scratch.join("output.html");
    let readers: [&[&str]; 6] = [
        &["locks"],
        &["critical-path"],
        &["export", "--format", "perfetto", "-o"],
        &["export", "--format", "paje", "-o"],
        &["export", "--format", "csv", "-o"],
        &["view", "--no-races", "-o"],
    ];
    for arguments in readers {
        let writes = arguments.last() == Some(&"-o");
        let path = file.to_str().filter(|_| writes);
        let mut command = on_trace(paths, &arguments.iter().copied().chain(path).collect::<Vec<_>>());
        let mut value = format!("{:.2} s, {:.0} MB", seconds(options, &mut command)?, megabytes(&command)?);
        if writes {
            write!(value, "; a file of {:.0} MB", size(&file)?)?;
        }
        rows.push((format!("`{}`", arguments.join(" ").trim_end_matches(" -o")), value));
    }
    let mut browser = web::tool("node");
    browser
        .arg(crate::run::root().join("crates/dev/testing/readers/browse.cjs"))
        .arg(&file)
        .env("NODE_PATH", web::modules());
    let visits =
        (0..options.runs).map(|_| Ok(serde_json::from_str(&run(&mut browser)?.0)?)).collect::<Result<Vec<Value>>>()?;
    for (name, key) in [("the page opens in", "loadMs"), ("its slowest zoom step", "zoomMs")] {
        let times: Vec<f64> = visits.iter().filter_map(|seen| seen[key].as_f64()).collect();
        rows.push((name.to_owned(), format!("{:.0} ms", median(&times))));
    }
    rows.insert(0, ("run".to_owned(), visits[0]["summary"].as_str().unwrap_or_default().to_owned()));
    Ok(rows)
}

/// Compares each prediction with a native run of the program in which the change is made.
fn predictions(paths: &Paths, options: &Options, report: &mut String) -> Result<()> {
    let program = build(paths, "known")?;
    report.push_str(
        "\n| program | factor for `hot` | predicted | native run with that change | error |\n|---|---|---|---|---|\n",
    );
    for name in KNOWN {
        record(paths, &program, &[name, "1", "10"])?;
        for factor in FACTORS {
            let scale = format!("hot={factor}");
            let json: Value =
                serde_json::from_str(&run(&mut on_trace(paths, &["critical-path", "--json", "--scale", &scale]))?.0)?;
            let predicted = json["prediction"]["length_ns"].as_f64().ok_or("the report has no prediction")? / 1e6;
            let native = seconds(options, Command::new(&program).args([name, factor, "10"]))? * 1e3;
            let error = (predicted / native - 1.0) * 100.0;
            writeln!(report, "| {name} | {factor} | {predicted:.0} ms | {native:.0} ms | {error:+.1} % |")?;
        }
    }
    Ok(())
}

/// Returns the report. `about` describes the machine and the command.
pub(super) fn measure(paths: &Paths, options: &Options, about: &str) -> Result<String> {
    let program = build(paths, "pool")?;
    let jobs = if options.small { JOBS / 100 } else { JOBS };
    let mut columns = Vec::new();
    for (jobs, mode) in [(jobs / 200, "plain"), (jobs, "dense"), (jobs * 10, "dense")] {
        record(paths, &program, &[&jobs.to_string(), mode])?;
        columns.push(commands(paths, options)?);
    }
    let mut report = format!(
        "# How fast the timeline is, and how well it predicts\n\n{about}\n\nMedian wall times and peak memory for \
         `guests/timeline/pool.c`. In the dense runs its jobs are empty, so it does nothing but synchronise.\n\n\
         | | with work | dense | dense, ten times as long |\n|---|---|---|---|\n"
    );
    for (row, (name, _)) in columns[0].iter().enumerate() {
        let values: Vec<&str> = columns.iter().map(|column| column[row].1.as_str()).collect();
        writeln!(report, "| {name} | {} |", values.join(" | "))?;
    }
    report.push_str("\nPredictions of `relive critical-path --scale hot=FACTOR` for `guests/timeline/known.c`:\n");
    predictions(paths, options, &mut report)?;
    Ok(report)
}
