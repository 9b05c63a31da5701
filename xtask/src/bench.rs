//! `cargo xtask bench`: measures the overhead of recording and replay and compares it with published figures.
//!
//! The figures depend on the machine, so no test checks them. They are stored in `bench/` with the machine, date and
//! revision. All runs that are compared are interleaved in one session on the same machine.
// Times and counts are far below 2^52.
#![allow(clippy::cast_precision_loss)]

mod atomics;
mod debugger;
mod environment;
mod hunt;
mod isolated;
mod kernels;
mod library;
mod log;
mod long;
pub(crate) mod machine;
pub(crate) mod measure;
mod micro;
mod mpi;
mod options;
mod races;
mod report;
mod search;
mod serial;
pub(crate) mod statistics;
mod timeline;

use crate::run;
use crate::setup;
use options::{Options, Subject};
use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The paths that a benchmark run uses.
struct Paths {
    /// The compiled workloads.
    programs: PathBuf,
    /// The release binary, or the one given with `--relive`.
    relive: PathBuf,
    /// A temporary directory for traces, removed at the end.
    scratch: PathBuf,
}

impl Paths {
    /// Builds the command `relive ARGS…`, with its traces in the scratch directory.
    fn relive(&self, args: &[&str]) -> Command {
        let mut command = Command::new(&self.relive);
        command.args(args).env("RELIVE_TRACE_DIR", &self.scratch);
        command
    }

    /// The directory of the current trace. Only one trace exists at a time.
    fn trace(&self) -> PathBuf {
        self.scratch.join("trace")
    }

    /// Removes the trace, if there is one.
    fn remove_trace(&self) {
        let _ = fs::remove_dir_all(self.trace());
    }

    /// `relive record --level sync -o TRACE -- PROGRAM ARGS…`
    fn record(&self, program: &Path, args: &[String]) -> Command {
        let mut command = self.relive(&["record", "--level", "sync", "-o"]);
        command.arg(self.trace()).arg("--").arg(program).args(args);
        command
    }

    /// `relive replay TRACE`
    fn replay(&self) -> Command {
        let mut command = self.relive(&["replay"]);
        command.arg(self.trace());
        command
    }
}

impl Drop for Paths {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.scratch);
    }
}

/// Runs the benchmark that `args` select, prints the tables and writes them to files.
pub(crate) fn run(args: &[String]) -> Result<(), Box<dyn Error>> {
    if args.iter().any(|arg| arg == "--help" || arg == "-h") {
        print!("{}", options::USAGE);
        return Ok(());
    }
    if let [isolated::ARGUMENT, ..] = args.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        return Ok(isolated::measure(&args[1..])?);
    }
    let options = match Options::parse(args) {
        Ok(options) => options,
        Err(what) => return Err(format!("bench: {what}\n{}", options::USAGE).into()),
    };
    match options.subject {
        Subject::Library | Subject::Atomics | Subject::Log => {}
        Subject::Long | Subject::Mpi | Subject::Search | Subject::Serial | Subject::Debugger | Subject::Timeline => {
            setup::run()?;
        }
        Subject::Hunt | Subject::Flaky => setup::install_packages(&hunt::PACKAGES)?,
        _ => setup::bench()?,
    }
    let target = target_folder()?;
    let paths = prepare(&target, &options)?;
    let machine = machine::Machine::describe();
    let about = about(&options, &machine);
    // Only a full run is stored in the repository. Partial runs go to the target directory.
    let folder = if options.is_full_run() { run::root().join("bench") } else { target.join("bench") };
    match options.subject {
        Subject::Kernels => {}
        Subject::Environment => {
            let measured = environment::measure(&paths, &options)?;
            return publish(&folder, "environment.md", &environment::markdown(&measured, &about));
        }
        Subject::Atomics => return publish(&folder, "atomics.md", &atomics::measure(&paths, &options, &about)?),
        Subject::Log => return publish(&folder, "log.md", &log::measure(&paths, &options, &about)?),
        Subject::Long => return publish(&folder, "long.md", &long::measure(&paths, &options, &about)?),
        Subject::Hunt => return publish(&folder, "hunt.md", &hunt::measure(&paths, &options, &machine)?),
        Subject::Flaky => return publish(&folder, "flaky.md", &hunt::flaky::measure(&paths, &options, &machine)?),
        Subject::Search => return publish(&folder, "search.md", &search::measure(&paths, &options, &about)?),
        Subject::Serial => return publish(&folder, "serial.md", &serial::measure(&paths, &options, &about)?),
        Subject::Debugger => return publish(&folder, "debugger.md", &debugger::measure(&paths, &options, &about)?),
        Subject::Timeline => return publish(&folder, "timeline.md", &timeline::measure(&paths, &options, &about)?),
        // Counts need no repeated runs, so they always go to the repository.
        Subject::Library => return library::run(&paths, &options, &machine, &folder, &target),
        Subject::Mpi => return mpi::run(&paths, &options, &machine, &folder),
        Subject::Races => return publish(&folder, "races.md", &races::measure(&paths, &options, &about, &target)?),
    }
    let mut measured = report::Report::new(machine, &options);
    for &threads in &options.threads {
        for name in options.chosen() {
            measured.kernels.push(kernels::measure(&paths, &options, name, threads));
            keep_figures("threads", &measured)?;
        }
    }
    if options.only.is_none() {
        measured.locks = micro::locks(&paths, &options);
        measured.start = Some(micro::start(&paths, &options));
        measured.memory = Some(micro::memory(&paths, &options));
    }
    keep_figures("threads", &measured)?;
    publish(&folder, "threads.md", &report::markdown(&measured))?;
    match measured.failures() {
        0 => Ok(()),
        failures => Err(format!("bench: {failures} of the measurements failed, see above").into()),
    }
}

/// Describes the machine and the command, for the head of a report.
fn about(options: &Options, machine: &machine::Machine) -> String {
    format!(
        "{} × {}, Linux {}, revision {}, load average before {}; {} rounds: `cargo xtask bench {}`.",
        machine.processors,
        machine.processor,
        machine.kernel,
        machine.revision,
        machine.load,
        options.runs,
        options.given
    )
}

/// Prints a report, and writes it to the file `name` in `folder`.
fn publish(folder: &Path, name: &str, text: &str) -> Result<(), Box<dyn Error>> {
    println!("{text}");
    fs::create_dir_all(folder)?;
    let file = folder.join(name);
    fs::write(&file, text)?;
    eprintln!("written to {}", file.display());
    Ok(())
}

/// Builds the threaded workloads and the release binary, where `options` need them.
fn prepare(target: &Path, options: &Options) -> Result<Paths, Box<dyn Error>> {
    let relive = match &options.relive {
        Some(given) => fs::canonicalize(given).map_err(|error| format!("--relive {}: {error}", given.display()))?,
        None => target.join("release/relive"),
    };
    let paths = Paths {
        programs: target.join("workloads"),
        relive,
        scratch: std::env::temp_dir().join(format!("relive-bench-{}", std::process::id())),
    };
    fs::create_dir_all(&paths.programs)?;
    fs::create_dir_all(&paths.scratch)?;
    if options.relive.is_none() {
        run::step(&mut run::cargo(&["build", "--quiet", "--release", "--package", "relive"]))?;
    }
    if matches!(options.subject, Subject::Hunt | Subject::Flaky | Subject::Library | Subject::Long | Subject::Mpi) {
        return Ok(paths);
    }
    let sources = run::root().join("workloads");
    for name in kernels::NAMES.iter().copied().chain(["lockmicro", "atomicmicro", "idle", "calls"]) {
        let mut cc = Command::new("cc");
        cc.args(["-O2", "-g", "-pthread", "-o"]).arg(paths.programs.join(name));
        run::step(cc.arg(sources.join(format!("{name}.c"))).arg("-lm"))?;
    }
    Ok(paths)
}

fn target_folder() -> Result<PathBuf, Box<dyn Error>> {
    let metadata =
        cargo_metadata::MetadataCommand::new().manifest_path(run::root().join("Cargo.toml")).no_deps().exec();
    Ok(metadata?.target_directory.into_std_path_buf())
}

/// Writes the raw figures of a report to `bench/NAME.json` in the target directory.
fn keep_figures(name: &str, figures: &impl serde::Serialize) -> Result<(), Box<dyn Error>> {
    let folder = target_folder()?.join("bench");
    fs::create_dir_all(&folder)?;
    Ok(fs::write(folder.join(format!("{name}.json")), serde_json::to_string_pretty(figures)? + "\n")?)
}
