//! Records a workload with `--level atomics`: how many recordings replay, idle and under load, and what they cost.

use super::checks::{self, Fault};
use super::step::Steps;
use super::workload::{Size, Workload};
use crate::run::Outcome;
use std::fmt;
use std::num::NonZero;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

pub(super) const RECORDINGS: u32 = 20;
pub(super) const TIMED_RUNS: usize = 3;
const LEVEL: &str = "--level atomics";

/// The results of one workload.
pub(super) struct Parallel {
    /// Whether `relive doctor` says that all atomic accesses are known.
    is_complete: bool,
    /// How many recordings have replayed.
    idle: u32,
    under_load: Option<u32>,
    first_fault: Option<Fault>,
    /// Wall times over the native one.
    record: Option<f64>,
    replay: Option<f64>,
}

impl Parallel {
    /// Parses a cell of the report, with its line in the list of failures. `None` for an empty cell.
    pub(super) fn of_cell(cell: &str, failure: Option<&str>) -> Option<Self> {
        let after = |label: &str| cell.split_once(label)?.1.split([' ', ';', ',']).next();
        Some(Self {
            is_complete: cell.starts_with("complete"),
            idle: after("; ")?.parse().ok()?,
            under_load: after("under load ").and_then(|count| count.parse().ok()),
            first_fault: failure.map(|line| Fault { kind: "fails", detail: line.to_owned() }),
            record: after("recording ").and_then(|ratio| ratio.parse().ok()),
            replay: after("replay ").and_then(|ratio| ratio.parse().ok()),
        })
    }

    fn has_always_replayed(&self) -> bool {
        self.first_fault.is_none() && self.idle == RECORDINGS && self.under_load == Some(RECORDINGS)
    }

    /// Why a recording of a complete program has not replayed, if one has not.
    pub(super) fn broken_promise(&self) -> Option<&Fault> {
        if self.is_complete { self.first_fault.as_ref() } else { None }
    }

    fn count_replays(&mut self, workload: &Workload, steps: &Steps, expected: &[u8]) -> Outcome<u32> {
        let mut count = 0;
        for _ in 0..RECORDINGS {
            steps.remove_only_trace()?;
            match checks::try_recording_with(LEVEL, workload, steps, expected)? {
                Ok(_) => count += 1,
                Err(fault) => _ = self.first_fault.get_or_insert(fault),
            }
        }
        Ok(count)
    }

    fn measure(&mut self, workload: &Workload, steps: &Steps) -> Outcome {
        let mut records = Vec::new();
        let mut replays = Vec::new();
        for _ in 0..if self.is_complete { TIMED_RUNS } else { 1 } {
            steps.remove_only_trace()?;
            let Ok((native, expected)) = checks::run_natively_once(workload, steps)? else { continue };
            if !self.is_complete {
                let recorded = checks::record(workload, steps, LEVEL)?;
                records.extend((recorded.status == Some(0)).then_some(recorded.times.wall / native.wall));
                continue;
            }
            match checks::try_recording_with(LEVEL, workload, steps, &expected)? {
                Ok(replayed) => {
                    records.push(replayed.record.wall / native.wall);
                    replays.push(replayed.replay.wall / native.wall);
                }
                Err(fault) => _ = self.first_fault.get_or_insert(fault),
            }
        }
        self.record = median(records);
        self.replay = median(replays);
        steps.remove_only_trace()
    }
}

impl fmt::Display for Parallel {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verdict = if self.is_complete { "complete" } else { "not complete" };
        write!(out, "{verdict}; {} of {RECORDINGS}", self.idle)?;
        if let Some(count) = self.under_load {
            write!(out, ", under load {count}")?;
        }
        if let Some(ratio) = self.record {
            write!(out, "; recording {ratio:.2}")?;
        }
        if let Some(ratio) = self.replay {
            write!(out, ", replay {ratio:.2}")?;
        }
        Ok(())
    }
}

fn median(mut values: Vec<f64>) -> Option<f64> {
    values.sort_by(f64::total_cmp);
    values.get(values.len() / 2).copied()
}

/// Runs `work` while a thread for each processor spins. Other processes would be ended after each step.
fn under_load<T>(work: impl FnOnce() -> T) -> T {
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, NonZero::get) {
            scope.spawn(|| {
                while !is_over.load(Relaxed) {
                    std::hint::spin_loop();
                }
            });
        }
        let result = work();
        is_over.store(true, Relaxed);
        result
    })
}

/// Tries the workload that is built in `folder`.
pub(super) fn try_workload(workload: &Workload, folder: &Path, relive: &Path) -> Outcome<Parallel> {
    let steps = &Steps::named("parallel", folder, relive)?;
    let (_, expected) = checks::run_natively(workload, steps)?;
    let program = workload.command.split(' ').next().unwrap_or_default();
    let doctor = checks::relive(steps, "doctor", &format!("doctor --json {program}"), workload.size.limit())?;
    // `doctor` cannot see what a shell or cargo will start, but `record` names that too.
    let has_gap = checks::record(workload, steps, LEVEL)?.stderr.contains("may be unknown");
    let is_complete = checks::json(&doctor)["program"]["atomics_complete"] == true && !has_gap;
    let mut result = Parallel { is_complete, idle: 0, under_load: None, first_fault: None, record: None, replay: None };
    result.idle = result.count_replays(workload, steps, &expected)?;
    if is_complete {
        result.under_load = Some(under_load(|| result.count_replays(workload, steps, &expected))?);
    }
    result.measure(&workload.in_size(Size::Long), steps)?;
    Ok(result)
}

/// Tries and prints the workloads that have the key `parallel`.
pub(super) fn try_all(workloads: &[Workload], relive: &Path, folder: &Path) -> Outcome {
    let mut results = Vec::new();
    for workload in workloads.iter().filter(|workload| workload.parallel) {
        let result = try_workload(workload, &folder.join(&workload.name), relive)?;
        let fault = result.first_fault.as_ref().map(|fault| format!("; {}: {}", fault.kind, fault.detail));
        println!("{}: {result}{}", workload.name, fault.unwrap_or_default());
        results.push(result);
    }
    println!("{}", summary(results.iter()));
    Ok(())
}

/// A paragraph about the complete workloads.
pub(super) fn summary<'a>(all: impl Iterator<Item = &'a Parallel>) -> String {
    let complete: Vec<_> = all.filter(|result| result.is_complete).collect();
    let flawless = complete.iter().filter(|result| result.has_always_replayed()).count();
    let mean = |ratio: fn(&Parallel) -> Option<f64>| {
        let logarithms: Vec<f64> = complete.iter().filter_map(|result| ratio(result)).map(f64::ln).collect();
        (logarithms.iter().sum::<f64>() / f64::from(logarithms.len() as u32)).exp()
    };
    // Those that ran out of time are the slowest, so the means look better without them.
    let omitted = match complete.iter().filter(|result| result.replay.is_none()).count() {
        0 => String::new(),
        count => format!("\nThe means leave out {count} of them, whose timed runs all failed."),
    };
    format!(
        "Every parallel recording replays for {flawless} of the {} workloads whose atomic accesses are all known. As a\n\
         geometric mean, such a recording takes {:.2} times the native wall time, and its first replay {:.2}.{omitted}",
        complete.len(),
        mean(|result| result.record),
        mean(|result| result.replay),
    )
}

#[cfg(test)]
mod tests {
    use super::{Workload, try_workload};
    use crate::field::workload::Long;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn a_replay_that_fails_is_counted_and_breaks_the_promise_of_a_complete_program() {
        let folder = tempfile::tempdir().unwrap();
        let relive = folder.path().join("relive");
        let script = r#"#!/bin/sh
            case $1 in
            doctor) echo '{"program": {"atomics_complete": true}}';;
            record) mkdir "$5"; echo right;;
            replay) echo right; [ -e failed ] || { touch failed; exit 125; };;
            esac"#;
        std::fs::write(&relive, script).unwrap();
        std::fs::set_permissions(&relive, PermissionsExt::from_mode(0o755)).unwrap();
        let command = "echo right".to_owned();
        let workload =
            Workload { long: Long { command: command.clone(), ..Long::default() }, command, ..Workload::default() };
        let built = folder.path().join("built");
        workload.build(&built).unwrap();
        let result = try_workload(&workload, &built, &relive).unwrap();
        assert!(result.to_string().starts_with("complete; 19 of 20, under load 20; recording "), "{result}");
        assert_eq!(result.broken_promise().unwrap().kind, "does not replay");
    }
}
