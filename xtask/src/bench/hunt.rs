//! `cargo xtask bench --hunt`: how many runs a hunt makes, how many it needs, and what its explanation costs.

use super::Paths;
use super::machine::Machine;
use super::measure::run;
use super::options::Options;
use super::statistics::median;
use crate::run::root;
use serde_json::Value;
use std::error::Error;
use std::fmt::Write as _;
use std::process::{Command, Output};
use std::time::{Duration, Instant};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// The names that `--only` takes.
pub(super) const PARTS: [&str; 3] = ["rates", "why", "guests"];
/// A name, the shell command that builds it from the repository `$0`, and its command.
const SUITES: [(&str, &str, &str); 4] = [
    ("a tiny program", r#"cc -O1 -g -pthread "$0"/guests/hunt/transfer.c"#, "./a.out fixed"),
    (
        "`cargo test`",
        r#"cp -r "$0"/workloads/field/rust/* . && cargo test --locked --no-run"#,
        "cargo test --offline --test rayon",
    ),
    ("pytest", r#"cp "$0"/workloads/field/test_processes.py ."#, "/usr/bin/python3 -m pytest -q test_processes.py"),
    ("Java", r#"javac -d . "$0"/guests/serial/Threads.java"#, "java Threads 1000"),
];
const SEEDS: [u64; 3] = [1, 1001, 2001];

/// Measures the chosen parts, and returns the report.
pub(super) fn measure(paths: &Paths, options: &Options, machine: &Machine) -> Result<String> {
    let Machine { processors, processor, kernel, revision, load, .. } = machine;
    let mut report = format!(
        "# What a hunt costs and finds\n\n{processors} × {processor}, Linux {kernel}, revision {revision}, load average \
         before {load}; one run of `cargo xtask bench --hunt`.\n"
    );
    for part in PARTS.into_iter().filter(|part| options.only.as_ref().is_none_or(|only| only == part)) {
        report += &match part {
            "rates" => rates(paths, if options.small { 3 } else { 30 })?,
            "why" => why(paths)?,
            _ => guests(paths)?,
        };
    }
    Ok(report)
}

fn shell(paths: &Paths, script: &str) -> Result<()> {
    run(Command::new("sh").args(["-c", script]).arg(root()).current_dir(&paths.scratch))?;
    Ok(())
}

/// Runs relive in the scratch folder, and returns its output and its seconds. It must exit with one of `statuses`.
fn relive(paths: &Paths, words: &str, statuses: &[i32]) -> Result<(Output, f64)> {
    let start = Instant::now();
    let output = paths.relive(&words.split(' ').collect::<Vec<_>>()).current_dir(&paths.scratch).output()?;
    if !output.status.code().is_some_and(|code| statuses.contains(&code)) {
        return Err(format!("relive {words}: {}: {}", output.status, String::from_utf8_lossy(&output.stderr)).into());
    }
    Ok((output, start.elapsed().as_secs_f64()))
}

fn hunt(paths: &Paths, words: &str, statuses: &[i32]) -> Result<(Value, f64)> {
    paths.remove_trace();
    let (output, seconds) = relive(paths, &format!("hunt --json -o trace {words}"), statuses)?;
    Ok((serde_json::from_slice(&output.stdout)?, seconds))
}

fn rates(paths: &Paths, seconds: u64) -> Result<String> {
    let mut text = format!(
        "\n## Runs a second\n\n`relive hunt --time {seconds}s`, and then a loop of `relive record --chaos` with the same \
         seeds.\n\n| program | hunt | its time | loop | ratio |\n|---|---|---|---|---|\n"
    );
    for (name, build, command) in SUITES {
        eprintln!("{name}");
        shell(paths, build)?;
        // The first recording fills relive's cache.
        hunt(paths, &format!("-n 1 -- {command}"), &[0])?;
        let (result, time) = hunt(paths, &format!("--seed 1 --time {seconds}s -- {command}"), &[0])?;
        let hunted = result["passed"].as_f64().unwrap_or(0.0) / time;
        let start = Instant::now();
        let mut runs = 0;
        while start.elapsed() < Duration::from_secs(seconds) {
            runs += 1;
            relive(paths, &format!("record --chaos --seed {runs} -o trace -- {command}"), &[0])?;
            paths.remove_trace();
        }
        let looped = f64::from(runs) / start.elapsed().as_secs_f64();
        let _ = writeln!(text, "| {name} | {hunted:.2} | {time:.1} s | {looped:.2} | {:.2} |", hunted / looped);
    }
    Ok(text)
}

fn build(paths: &Paths, guest: &str, level: u32) -> Result<()> {
    let compiler = match guest.rsplit('.').next() {
        Some("rs") => "rustc --edition 2021 -Copt-level=",
        Some("cpp") => "c++ -pthread -O",
        _ => "cc -pthread -O",
    };
    shell(paths, &format!(r#"{compiler}{level} -g -o a.out "$0"/guests/{guest}"#))
}

fn why(paths: &Paths) -> Result<String> {
    let mut text = "\n## `relive why`\n\nMedians of five alternating runs on the trace of a hunt.\n\n| program | replay | `why` |\n|---|---|---|\n".to_owned();
    for guest in ["demo/eviction.c", "hunt/expired_observer.cpp"] {
        build(paths, guest, 2)?;
        hunt(paths, "--seed 1 ./a.out", &[66])?;
        let mut replays = Vec::new();
        let mut answers = Vec::new();
        for _ in 0..5 {
            replays.push(relive(paths, "replay trace", &[139])?.1);
            answers.push(relive(paths, "why trace", &[0, 66])?.1);
        }
        let _ = writeln!(text, "| `{guest}` | {:.2} s | {:.2} s |", median(&replays), median(&answers));
    }
    Ok(text)
}

fn guests(paths: &Paths) -> Result<String> {
    let mut text = format!(
        "\n## The programs in `guests/hunt`\n\nEach is built with `-O1`, and hunted with `relive hunt --why -j 2 --seed S` \
         for S in {SEEDS:?}. A dash means no failure in 1,000 runs, or no shrunk schedule.\n\n\
         | program | kind of bug | runs to the failure | runs to shrink it | preemptions left |\n|---|---|---|---|---|\n"
    );
    for line in std::fs::read_to_string(root().join("guests/hunt/guests.tsv"))?.lines().skip(1) {
        let row: Vec<&str> = line.split('\t').collect();
        eprintln!("{}", row[0]);
        build(paths, &format!("hunt/{}", row[0]), 1)?;
        let results = SEEDS.iter().map(|seed| hunt(paths, &format!("--why -j2 --seed {seed} ./a.out"), &[0, 66]));
        let results = results.collect::<Result<Vec<_>>>()?;
        let cell = |pointer| {
            let numbers =
                results.iter().map(|(result, _)| result.pointer(pointer).map_or("–".to_owned(), Value::to_string));
            numbers.collect::<Vec<_>>().join(", ")
        };
        let cells = ["/failure/run", "/failure/why/runs", "/failure/why/schedule/preemptions"].map(cell);
        let _ = writeln!(text, "| `{}` | {} | {} |", row[0], row[1], cells.join(" | "));
    }
    Ok(text)
}
