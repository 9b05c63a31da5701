//! `cargo xtask bench --races`: measures the race detector's overhead and findings, together with those of other race
//! detectors on the same programs in the same run.

mod cases;
mod findings;
pub(super) mod racy;
mod report;
mod times;
mod tools;

use super::Paths;
use super::machine::Machine;
use super::options::Options;
use std::error::Error;
use std::fs;
use std::path::Path;
use std::time::Instant;
use tools::{Build, Peer};

/// Everything that was measured.
#[derive(Debug, serde::Serialize)]
struct Measured {
    machine: Machine,
    /// The versions that the other tools report.
    versions: String,
    /// The command that reproduces the measurement.
    command: String,
    minutes: f64,
    load_after: String,
    rounds: usize,
    threads: usize,
    /// Whether the run had too few rounds, small sizes or only some of the programs.
    preliminary: bool,
    /// The reasons why some of the other tools were left out.
    missing: Vec<String>,
    kernels: Vec<times::Kernel>,
    /// CPU times of `CPython`, native and under the empty tool.
    interpreter: Result<Vec<(f64, f64)>, String>,
    findings: Vec<findings::Finding>,
}

/// The names of the programs whose times are measured.
pub(super) fn names() -> impl Iterator<Item = &'static str> {
    times::PROGRAMS.iter().map(|program| program.name)
}

/// Measures everything, prints the tables and writes them into `folder`.
pub(super) fn run(
    paths: &Paths,
    options: &Options,
    machine: Machine,
    folder: &Path,
    target: &Path,
) -> Result<(), Box<dyn Error>> {
    let started = Instant::now();
    let built = target.join("bench-races");
    let (missing, peers) = peers();
    build(&peers, &built)?;
    let mut measured = Measured {
        versions: tools::versions(),
        command: format!("cargo xtask bench {}", options.given),
        minutes: 0.0,
        load_after: String::new(),
        rounds: options.runs,
        threads: options.threads[0],
        preliminary: !options.is_full_run(),
        missing,
        kernels: Vec::new(),
        interpreter: Err("not yet".to_owned()),
        findings: Vec::new(),
        machine,
    };
    for program in times::PROGRAMS.iter().filter(|p| options.only.as_deref().is_none_or(|only| only == p.name)) {
        let bench = times::Bench { paths, options, peers: &peers, built: &built, program };
        measured.kernels.push(times::measure(bench, &times::Mode::ROUND));
        write(&measured, &target.join("bench"), "so-far-races")?;
    }
    measured.interpreter = times::interpreter(paths, options);
    if options.only.is_none() {
        measured.findings = findings::measure(paths, options.runs, &peers, &built)?;
    }
    measured.minutes = started.elapsed().as_secs_f64() / 60.0;
    measured.load_after = Machine::describe().load;
    println!("{}", report::markdown(&measured));
    write(&measured, folder, "races")
}

/// Returns a message for each other tool that is missing, and the tools that are installed.
fn peers() -> (Vec<String>, Vec<Peer>) {
    let (mut missing, mut there) = (Vec::new(), Vec::new());
    for peer in Peer::ALL {
        match peer.missing() {
            Some(why) => missing.push(why),
            None => there.push(peer),
        }
    }
    (missing, there)
}

/// Builds the kernels for each tool.
fn build(peers: &[Peer], built: &Path) -> Result<(), Box<dyn Error>> {
    let wanted = |build: &Build| *build == Build::Plain || peers.iter().any(|peer| peer.build() == *build);
    for build in Build::ALL.into_iter().filter(wanted) {
        times::PROGRAMS.iter().try_for_each(|program| program.build(build, built))?;
    }
    Ok(())
}

/// Writes `NAME.md` and `NAME.json`.
fn write(measured: &Measured, folder: &Path, name: &str) -> Result<(), Box<dyn Error>> {
    fs::create_dir_all(folder)?;
    let file = folder.join(format!("{name}.md"));
    fs::write(&file, report::markdown(measured))?;
    fs::write(folder.join(format!("{name}.json")), serde_json::to_string_pretty(measured)? + "\n")?;
    eprintln!("written to {}", file.display());
    Ok(())
}
