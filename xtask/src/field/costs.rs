//! `cargo xtask field --costs`: measures the CPU and wall time of recording and replaying each workload.
//!
//! Only a recording that passes the checks of the field test has figures. Any failure is a row of the table.

mod table;

use super::checks::{self, Fault, Replayed};
use super::step::{Steps, Times};
use super::workload::{Size, Workload};
use crate::bench::machine::Machine;
use crate::run::Outcome;
use std::path::{Path, PathBuf};

/// What to measure, and how often.
pub(super) struct Plan {
    /// It has a folder for each built workload.
    pub(super) folder: PathBuf,
    pub(super) relive: PathBuf,
    pub(super) baseline: Option<PathBuf>,
    pub(super) runs: u32,
}

/// The measurements of one workload in one size.
struct Row {
    name: String,
    size: Size,
    /// One for each run.
    native: Vec<Times>,
    /// That of relive, and then that of the baseline if there is one.
    series: Vec<Series>,
}

/// What one binary took in each run, or its first failure.
type Series = Result<Vec<Replayed>, Fault>;

impl Plan {
    fn binaries(&self) -> Vec<(&'static str, &Path)> {
        let mut binaries = vec![("relive", self.relive.as_path())];
        binaries.extend(self.baseline.as_deref().map(|baseline| ("baseline", baseline)));
        binaries
    }
}

/// Measures each workload in each size. Prints each row when it is complete, and returns the report.
pub(super) fn measure_all(workloads: &[Workload], sizes: &[Size], plan: &Plan) -> Outcome<String> {
    let machine = Machine::describe();
    let mut rows = Vec::new();
    for &size in sizes {
        println!("\n{}", table::heading(size));
        for workload in workloads {
            let row = measure(workload, size, plan)?;
            println!("{}", table::line(&row));
            rows.push(row);
        }
    }
    println!("\n{}\n\n{}", table::medians(&rows), table::failures(&rows));
    Ok(table::page(&machine, plan.runs, &rows))
}

fn measure(entry: &Workload, size: Size, plan: &Plan) -> Outcome<Row> {
    let workload = entry.in_size(size);
    let folder = plan.folder.join(&workload.name);
    let steps_of = |name: &str, relive: &Path| Steps::named(&format!("{}-{name}", size.name()), &folder, relive);
    let binaries = plan.binaries();
    let series = binaries.iter().map(|_| Ok(Vec::new())).collect();
    let mut row = Row { name: workload.name.clone(), size, native: Vec::new(), series };
    let native_steps = steps_of("native", &plan.relive)?;
    // The short size is enough to bring the programs into the page cache.
    native_steps.run("warm-up", &format!("exec {}", entry.command), entry.size.limit())?;
    let mut order: Vec<usize> = (0..binaries.len()).collect();
    for _ in 0..plan.runs {
        let (native, expected) = match checks::run_natively_once(&workload, &native_steps)? {
            Ok(run) => run,
            Err(fault) => return Ok(Row { series: vec![Err(fault)], ..row }),
        };
        row.native.push(native);
        for &index in &order {
            let Ok(runs) = &mut row.series[index] else { continue };
            let (name, relive) = binaries[index];
            match record_and_replay(&workload, &steps_of(name, relive)?, &expected)? {
                Ok(replayed) => runs.push(replayed),
                Err(fault) => row.series[index] = Err(fault),
            }
        }
        if row.series.iter().all(Result::is_err) {
            break;
        }
        // Neither binary always runs in the wake of the other.
        order.reverse();
    }
    Ok(row)
}

/// Keeps only the trace of a failure, which may be rare. That of a timeout can have any size, so it goes too.
fn record_and_replay(workload: &Workload, steps: &Steps, expected: &[u8]) -> Outcome<Result<Replayed, Fault>> {
    let outcome = checks::try_recording(workload, steps, expected)?;
    if outcome.as_ref().err().is_none_or(Fault::is_timeout) {
        steps.remove_trace()?;
    }
    Ok(outcome)
}

#[cfg(test)]
mod tests {
    use super::{Plan, Size, Workload, measure};
    use crate::field::workload::Long;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn a_failure_ends_only_its_own_series() {
        let folder = tempfile::tempdir().unwrap();
        let script = |name: &str, replayed: &str| {
            let path = folder.path().join(name);
            let arms = format!(r#"record) mkdir "$3"; echo long;; replay) echo {replayed};;"#);
            std::fs::write(&path, format!("#!/bin/sh\ncase $1 in {arms} esac")).unwrap();
            std::fs::set_permissions(&path, PermissionsExt::from_mode(0o755)).unwrap();
            path
        };
        let baseline = Some(script("old", "wrong"));
        let plan = Plan { folder: folder.path().to_owned(), relive: script("new", "long"), baseline, runs: 2 };
        let long = Long { command: "echo long".to_owned(), ..Long::default() };
        let workload = Workload { name: "echo".to_owned(), command: "false".to_owned(), long, ..Workload::default() };
        let built = folder.path().join("echo");
        workload.build(&built).unwrap();
        let outcomes = |size| -> Vec<_> {
            let row = measure(&workload, size, &plan).unwrap();
            row.series.into_iter().map(|series| series.map(|runs| runs.len()).map_err(|fault| fault.kind)).collect()
        };
        assert_eq!(outcomes(Size::Short), [Err("fails natively")]);
        assert_eq!(outcomes(Size::Long), [Ok(2), Err("differs silently")]);
        assert!(!built.join("long-relive/trace").exists());
        assert!(built.join("long-baseline/trace").exists());
    }
}
