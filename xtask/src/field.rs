//! `cargo xtask field`: tries relive on real software as a new user would, and writes `bench/field.md`. With
//! `--costs` it only measures recording and replay, and writes `target/field/costs.md`.
//!
//! The command installs and builds the workloads, and then starts itself again in a network namespace with only
//! loopback. What relive gets wrong is a row of the table. In the field test, a workload that fails natively is an error.

mod checks;
mod costs;
mod options;
mod parallel;
mod report;
mod step;
mod summary;
mod update;
mod workload;

use crate::bench::machine::Machine;
use crate::run::{self, Failure, Outcome, at};
use crate::setup;
use options::{INSIDE, Options, Task, USAGE};
use std::path::Path;
use std::process::Command;
use workload::{Size, Workload};

const REPORT: &str = "bench/field.md";
/// Brings up loopback, and then gives up the rights of root: some workloads refuse to run with them.
const ENTER: &str = r#"PATH=$PATH:/usr/sbin ip link set lo up && exec unshare --map-user=65534 --map-group=65534 "$@""#;

/// Runs `cargo xtask field` with these arguments.
pub(crate) fn command(args: &[String]) -> Outcome {
    if args.iter().any(|arg| arg == "--help") {
        print!("{USAGE}");
        return Ok(());
    }
    let options = Options::parse(args);
    let options = options.ok_or_else(|| Failure::Other(format!("field: wrong arguments\n{}", USAGE.trim_end())))?;
    let is_summary = options.task == Task::Summary && options.names.is_empty();
    let names = if is_summary { summary::WORKLOADS.map(String::from).to_vec() } else { options.names.clone() };
    let workloads = workload::select(&names)?;
    let target = run::target_folder()?;
    let folder = target.join("field");
    if options.prints_commands {
        print_commands(&workloads, &options.sizes(), &folder);
        return Ok(());
    }
    let absolute = |file: &Path| file.canonicalize().map_err(at(file));
    let relive = options.relive.as_deref().map_or_else(|| Ok(target.join("release/relive")), absolute)?;
    let baseline = options.baseline.as_deref().map(absolute).transpose()?;
    if options.is_inside {
        return match options.task {
            Task::Recordings(count) => record_all(&workloads, count, &relive, &folder),
            Task::Parallel => parallel::try_all(&workloads, &relive, &folder),
            Task::Costs => {
                let path = folder.join("costs.md");
                let plan = costs::Plan { folder, relive, baseline, runs: options.runs.unwrap_or(1) };
                std::fs::write(&path, costs::measure_all(&workloads, &options.sizes(), &plan)?).map_err(at(&path))
            }
            Task::Summary => summary::run(&workloads, &options, &relive, &folder),
            Task::Update => update_report(&try_all(&workloads, &relive, &folder)?),
            Task::Test => {
                let page = report::page(&Machine::describe(), &try_all(&workloads, &relive, &folder)?);
                print!("\n{page}");
                if options.is_whole_run() {
                    let path = run::root().join(REPORT);
                    std::fs::write(&path, page).map_err(at(&path))?;
                }
                Ok(())
            }
        };
    }
    prepare(&workloads, &options, &folder)?;
    if options.relive.is_none() {
        run::step(&mut run::cargo(&["build", "--quiet", "--release", "--package", "relive"]))?;
    }
    let xtask = std::env::current_exe().map_err(at(Path::new("/proc/self/exe")))?;
    run::step(in_namespace().arg(xtask).args(["field", INSIDE]).args(args))
}

/// Prints the shell commands with which a developer can run the workloads without this program.
fn print_commands(workloads: &[Workload], sizes: &[Size], folder: &Path) {
    println!("export SOURCES='{}' PATH='{}'", workload::sources().display(), workload::search_path());
    for workload in workloads {
        println!("\n# {}\ncd '{}'", workload.name, folder.join(&workload.name).join("work").display());
        for &size in sizes {
            println!("{} # {}", workload.in_size(size).command, size.name());
        }
    }
}

/// Runs its further arguments as an ordinary user without a network. Their System V objects end with them.
fn in_namespace() -> Command {
    let mut command = Command::new("unshare");
    command.args(["--map-root-user", "--net", "--ipc", "sh", "-c", ENTER, "sh"]);
    command
}

fn prepare(workloads: &[Workload], options: &Options, folder: &Path) -> Outcome {
    let in_largest_size = |workload: &Workload| {
        let is_long = options.sizes().contains(&Size::Long) || workload.parallel && options.task != Task::Costs;
        workload.in_size(if is_long { Size::Long } else { Size::Short })
    };
    let mut workloads: Vec<Workload> = workloads.iter().map(in_largest_size).collect();
    if options.reuses_builds {
        workloads.retain(|workload| !workload.is_built(&folder.join(&workload.name)));
    }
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
            let (_, expected) = checks::run_natively(workload, &steps)?;
            match checks::try_recording(workload, &steps, &expected)? {
                Ok(replayed) => println!("{}: replays at level {}", workload.name, replayed.level),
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

/// Tries each workload, and prints its row.
fn try_all<'a>(workloads: &'a [Workload], relive: &Path, folder: &Path) -> Outcome<Vec<checks::Row<'a>>> {
    let mut rows = Vec::new();
    for workload in workloads {
        let steps = step::Steps::new(&folder.join(&workload.name), relive)?;
        let mut row = checks::try_workload(workload, &steps)?;
        if workload.parallel {
            row.parallel = Some(parallel::try_workload(workload, &folder.join(&workload.name), relive)?);
        }
        println!("{}", report::line(&row));
        rows.push(row);
    }
    Ok(rows)
}

fn update_report(rows: &[checks::Row]) -> Outcome {
    let path = run::root().join(REPORT);
    let measured = update::Measured {
        revision: &Machine::describe().revision,
        rows: rows.iter().map(report::line).collect(),
        failures: report::failures(rows),
    };
    let page = update::page(&run::read(&path)?, &measured);
    let page = page.ok_or_else(|| Failure::Other(format!("field: {REPORT} is damaged; run all workloads")))?;
    std::fs::write(&path, page).map_err(at(&path))
}
