//! `cargo xtask bench --mpi`: what recording and replaying an MPI job costs, on Debian's Open MPI and MPICH.
//!
//! All times are wall times of the whole command, launcher included, because a replayed program reads the recorded
//! clocks. A measurement that fails is reported and does not stop the others.

mod calls;
mod job;
mod memory;
mod tables;
mod workloads;

use super::Paths;
use super::machine::Machine;
use super::options::Options;
use job::{IMPLEMENTATIONS, Implementation, Job};
use std::error::Error;
use std::path::Path;

/// The parts that `--only` can select.
pub(super) const PARTS: [&str; 8] =
    ["master_worker", "particles", "halo", "hybrid", "receives", "polls", "memory", "ranks"];

/// One measurement on one implementation.
#[derive(serde::Serialize)]
struct Row<T> {
    implementation: &'static str,
    case: &'static str,
    figures: T,
}

/// Everything that was measured.
#[derive(Default, serde::Serialize)]
struct Results {
    workloads: Vec<Row<workloads::Rounds>>,
    receives: Vec<Row<calls::Receives>>,
    polls: Vec<Row<calls::Polls>>,
    memory: Vec<Row<memory::Growth>>,
    failures: Vec<String>,
}

/// Measures the selected parts, prints the tables and writes them to `folder`.
pub(super) fn run(paths: &Paths, options: &Options, machine: &Machine, folder: &Path) -> Result<(), Box<dyn Error>> {
    let mut results = Results::default();
    for implementation in &IMPLEMENTATIONS {
        for part in PARTS.into_iter().filter(|part| options.only.as_ref().is_none_or(|only| only == part)) {
            eprintln!("{}: {part}", implementation.name);
            if let Err(failure) = measure(paths, options, implementation, part, &mut results) {
                results.failures.push(format!("{}, {part}: {failure}", implementation.name));
            }
            paths.remove_trace();
        }
    }
    for failure in &mut results.failures {
        *failure = super::report::without_folders(failure);
    }
    let text = tables::markdown(&results, machine, options);
    super::keep_figures("mpi", &serde_json::json!({ "machine": machine, "results": results }))?;
    super::publish(folder, "mpi.md", &text)?;
    match results.failures.len() {
        0 => Ok(()),
        failures => Err(format!("bench: {failures} of the measurements failed, see above").into()),
    }
}

/// Measures one of [`PARTS`] on one implementation and adds it to `results`.
fn measure(
    paths: &Paths,
    options: &Options,
    implementation: &'static Implementation,
    part: &'static str,
    results: &mut Results,
) -> Result<(), String> {
    let build = |source: &str| Job::build(paths, implementation, source);
    let implementation = implementation.name;
    match part {
        "receives" => {
            let job = build("workloads/mpi/wildcard.c")?;
            for (case, source) in [("wildcard", "any"), ("deterministic", "fixed")] {
                let figures = calls::receives(&job, source, options)?;
                results.receives.push(Row { implementation, case, figures });
            }
        }
        "polls" => {
            let figures = calls::polls(&build("guests/mpi/polls.c")?, options)?;
            results.polls.push(Row { implementation, case: part, figures });
        }
        "memory" => {
            let figures = memory::measure(&build("workloads/mpi/wildcard.c")?, options)?;
            results.memory.push(Row { implementation, case: part, figures });
        }
        "ranks" => {
            let figures = memory::measure_ranks(build("workloads/mpi/wildcard.c")?, options)?;
            results.memory.push(Row { implementation, case: part, figures });
        }
        workload => {
            let job = build(&format!("workloads/mpi/{workload}.c"))?;
            let (figures, failures) = workloads::measure(&job, options)?;
            results.workloads.push(Row { implementation, case: part, figures });
            results.failures.extend(failures.iter().map(|failure| format!("{implementation}, {part}: {failure}")));
        }
    }
    Ok(())
}
