//! `cargo xtask bench --library`: what relive-sync and relive-rpc cost when not recording, recording and replaying.
//!
//! The programs are the examples of the two crates, in a release build. A measurement that fails is reported and does
//! not stop the others.

mod models;
mod recorded;
mod table;

use super::machine::Machine;
use super::options::Options;
use super::{Paths, measure};
use crate::run;
use recorded::{Program, Replays};
use std::error::Error;
use std::path::Path;
use table::Row;

/// The parts that `--only` can select.
pub(super) const PARTS: [&str; 8] = ["locks", "layers", "gauss", "divide", "search", "iteration", "master", "strassen"];

/// What every measurement needs.
struct Bench<'a> {
    paths: &'a Paths,
    options: &'a Options,
    /// The directory of the compiled examples.
    examples: &'a Path,
}

/// Measures the selected parts, prints the table and writes it to `folder`.
pub(super) fn run(
    paths: &Paths,
    options: &Options,
    machine: &Machine,
    folder: &Path,
    target: &Path,
) -> Result<(), Box<dyn Error>> {
    let mut build = run::cargo(&["build", "--quiet", "--profile=bench", "--examples"]);
    run::step(build.args(["--package", "relive-sync", "--package", "relive-rpc"]))?;
    let bench = Bench { paths, options, examples: &target.join("release/examples") };
    let (mut rows, mut failures) = (Vec::new(), Vec::new());
    for part in PARTS.into_iter().filter(|part| options.only.as_ref().is_none_or(|only| only == part)) {
        eprintln!("{part}");
        let outcome = match part {
            "locks" => locks(&bench, &mut rows),
            "layers" => layers(&bench, &mut rows),
            "gauss" => gauss(&bench, &mut rows),
            model => models::measure(&bench, model, &mut rows),
        };
        if let Err(failure) = outcome {
            failures.push(super::report::without_folders(&format!("{part}: {failure}")));
        }
        paths.remove_trace();
    }
    let text = table::markdown(&rows, &failures, machine, options);
    super::keep_figures("library", &serde_json::json!({ "machine": machine, "rows": rows, "failures": failures }))?;
    super::publish(folder, "library.md", &text)?;
    match failures.len() {
        0 => Ok(()),
        failures => Err(format!("bench: {failures} of the measurements failed, see above").into()),
    }
}

fn locks(bench: &Bench, rows: &mut Vec<Row>) -> Result<(), String> {
    let operations = [
        ("read", "`Shared::read` / `RwLock::read`"),
        ("write", "`Shared::write` / `RwLock::write`"),
        ("lock", "`Exclusive::lock` / `Mutex::lock`"),
    ];
    for (operation, figure) in operations {
        for (threads, accesses) in [("1", "300000"), ("2", "100000")] {
            let accesses = if bench.options.small { "10000" } else { accesses };
            rows.push(not_recording(&Program::new(bench, "lock_cost", &[operation, threads, accesses]), figure)?);
        }
    }
    Ok(())
}

fn layers(bench: &Bench, rows: &mut Vec<Row>) -> Result<(), String> {
    let calls = if bench.options.small { "5" } else { "50" };
    for (limit, figure) in [("unlimited", "`Limit::UNLIMITED` / tonic"), ("one", "`Limit::ONE` / tonic")] {
        rows.push(not_recording(&Program::new(bench, "layer_cost", &[limit, calls]), figure)?);
    }
    Ok(())
}

/// Runs a program that times both sides itself. Each run is one round.
fn not_recording(program: &Program, figure: &str) -> Result<Row, String> {
    let (mut plain, mut relive) = (Vec::new(), Vec::new());
    for _ in 0..program.bench.options.runs {
        let (printed, _) = program.run_plain()?;
        plain.push(measure::field(&printed, "plain_ns")? * 1e-9);
        relive.push(measure::field(&printed, "relive_ns")? * 1e-9);
    }
    Ok(Row::ratio(program, figure, &relive, &plain))
}

fn gauss(bench: &Bench, rows: &mut Vec<Row>) -> Result<(), String> {
    let size = if bench.options.small { "400" } else { "2000" };
    let program = Program::new(bench, "gauss", &[size, "2"]);
    // An overhead of about 1 % needs a narrower interval than the others.
    let rounds = program.rounds(2 * bench.options.runs, Replays::Every, "bytes_per_access")?;
    rows.extend([
        Row::ratio(&program, "recording / plain", &rounds.record_seconds, &rounds.plain_seconds),
        Row::ratio(&program, "replay / plain", &rounds.replay_seconds, &rounds.plain_seconds),
        Row::size(&program, "bytes per access", rounds.bytes),
    ]);
    Ok(())
}
