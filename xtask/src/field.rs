//! `cargo xtask field`: tries relive on real software as a new user would, and writes `bench/field.md`.
//!
//! The command installs and builds the workloads, and then starts itself again in a network namespace with only
//! loopback. What relive gets wrong is a row of the table. Only a workload that fails natively is an error.

mod checks;
mod report;
mod step;
mod workload;

use crate::bench::machine::Machine;
use crate::run::{self, Failure, Outcome, at};
use crate::setup;
use std::path::{Path, PathBuf};
use std::process::Command;
use workload::Workload;

const USAGE: &str = "\
usage: cargo xtask field [--relive FILE] [--recordings N] [NAME…]

Runs the workloads of workloads/field/workloads.toml, or the named ones, and installs their Debian packages. A run of
all workloads writes bench/field.md. Each step's output and the trace stay in target/field/NAME/run.

  --relive FILE    try this binary instead of a release build
  --recordings N   only record and replay, N times, each time with an empty cache
";
const REPORT: &str = "bench/field.md";
/// The option with which the command starts itself in the namespace.
const INSIDE: &str = "--inside-namespace";
/// Brings up loopback, and then gives up the rights of root: some workloads refuse to run with them.
const ENTER: &str = r#"PATH=$PATH:/usr/sbin ip link set lo up && exec unshare --map-user=65534 --map-group=65534 "$@""#;

#[derive(Default)]
struct Options {
    relive: Option<PathBuf>,
    recordings: Option<u32>,
    names: Vec<String>,
    is_inside: bool,
}

/// Runs `cargo xtask field` with these arguments.
pub(crate) fn command(args: &[String]) -> Outcome {
    if args.iter().any(|arg| arg == "--help") {
        print!("{USAGE}");
        return Ok(());
    }
    let options = parse(args).ok_or_else(|| Failure::Other(format!("field: wrong arguments\n{}", USAGE.trim_end())))?;
    let workloads = workload::select(&options.names)?;
    let target = run::target_folder()?;
    let relive = match &options.relive {
        Some(file) => file.canonicalize().map_err(at(file))?,
        None => target.join("release/relive"),
    };
    let folder = target.join("field");
    if options.is_inside {
        if let Some(count) = options.recordings {
            return record_all(&workloads, count, &relive, &folder);
        }
        let report = try_all(&workloads, &relive, &folder)?;
        print!("\n{report}");
        if options.names.is_empty() && options.relive.is_none() {
            let path = run::root().join(REPORT);
            std::fs::write(&path, report).map_err(at(&path))?;
        }
        return Ok(());
    }
    prepare(&workloads, &folder)?;
    if options.relive.is_none() {
        run::step(&mut run::cargo(&["build", "--quiet", "--release", "--package", "relive"]))?;
    }
    let xtask = std::env::current_exe().map_err(at(Path::new("/proc/self/exe")))?;
    run::step(in_namespace().arg(xtask).args(["field", INSIDE]).args(args))
}

fn parse(args: &[String]) -> Option<Options> {
    let mut options = Options::default();
    let mut args = args.iter();
    while let Some(arg) = args.next() {
        match arg.as_str() {
            "--recordings" => options.recordings = Some(args.next()?.parse().ok()?),
            "--relive" => options.relive = Some(args.next()?.into()),
            INSIDE => options.is_inside = true,
            _ if arg.starts_with('-') => return None,
            _ => options.names.push(arg.clone()),
        }
    }
    Some(options)
}

/// Runs its further arguments as an ordinary user without a network. Their System V objects end with them.
fn in_namespace() -> Command {
    let mut command = Command::new("unshare");
    command.args(["--map-root-user", "--net", "--ipc", "sh", "-c", ENTER, "sh"]);
    command
}

fn prepare(workloads: &[Workload], folder: &Path) -> Outcome {
    let mut packages = vec!["g++", "gdb", "iproute2"];
    packages.extend(workloads.iter().flat_map(|workload| &workload.packages).map(String::as_str));
    packages.sort_unstable();
    packages.dedup();
    setup::install_packages(&packages)?;
    if run::step(in_namespace().arg("true")).is_err() {
        return Err(Failure::Other("field: cannot make a network namespace; allow user namespaces".to_owned()));
    }
    workloads.iter().try_for_each(|workload| workload.build(&folder.join(&workload.name)))
}

/// Records and replays each workload `count` times, and prints each result.
fn record_all(workloads: &[Workload], count: u32, relive: &Path, folder: &Path) -> Outcome {
    for workload in workloads {
        for _ in 0..count {
            let steps = step::Steps::new(&folder.join(&workload.name), relive)?;
            match checks::try_recording(workload, &steps)? {
                Ok(level) => println!("{}: replays at level {level}", workload.name),
                Err(fault) => {
                    println!("{}: {}: {}", workload.name, fault.kind, fault.detail);
                    // The next recording would replace the trace.
                    break;
                }
            }
        }
    }
    Ok(())
}

/// Tries each workload, and returns the report.
fn try_all(workloads: &[Workload], relive: &Path, folder: &Path) -> Outcome<String> {
    let machine = Machine::describe();
    let mut rows = Vec::new();
    for workload in workloads {
        let steps = step::Steps::new(&folder.join(&workload.name), relive)?;
        let row = checks::try_workload(workload, &steps)?;
        println!("{}", report::line(&row));
        rows.push(row);
    }
    Ok(report::page(&machine, &rows))
}
