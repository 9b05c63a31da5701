//! Times one MPI workload in every mode, in interleaved rounds.

use super::job::{Job, Mode};
use crate::bench::options::Options;

/// The workloads' SCALE argument. At this scale the ranks of `halo` exceed their budget.
const SCALE: &str = "1";
const SCALE_SMALL: &str = "0.01";

/// Rounds alternate between these orders, so that no mode always runs first. A replay follows its recording.
const ORDERS: [[Mode; 4]; 2] = [
    [Mode::Native, Mode::Record, Mode::Replay, Mode::Default],
    [Mode::Default, Mode::Record, Mode::Replay, Mode::Native],
];

/// One value for each round. A mode that has failed is not run again, so its values still pair with the first rounds.
#[derive(Default, serde::Serialize)]
pub(super) struct Rounds {
    pub(super) native_seconds: Vec<f64>,
    pub(super) record_seconds: Vec<f64>,
    pub(super) replay_seconds: Vec<f64>,
    pub(super) default_seconds: Vec<f64>,
    /// The MPI logs of all ranks in the order trace.
    pub(super) log_bytes: Vec<f64>,
    /// All files of the default trace.
    pub(super) default_bytes: Vec<f64>,
}

/// Returns the figures, and a message for each mode that failed. A native run that fails is an error.
pub(super) fn measure(job: &Job, options: &Options) -> Result<(Rounds, Vec<String>), String> {
    let scale = if options.small { SCALE_SMALL } else { SCALE };
    // An untimed run fills the page cache and gives the checksum that every mode must print.
    let checksum = job.run(Mode::Native, &[scale])?.stdout;
    let mut rounds = Rounds::default();
    let (mut skipped, mut failures) = (Vec::new(), Vec::new());
    for mode in ORDERS.into_iter().cycle().take(options.runs).flatten() {
        if skipped.contains(&mode) {
            continue;
        }
        let outcome = sample(job, mode, scale, &checksum, &mut rounds);
        // Delete a trace as soon as possible, or writing it back to disk slows the next run.
        if mode != Mode::Record {
            job.delete_trace();
        }
        let Err(failure) = outcome else { continue };
        match mode {
            Mode::Native => return Err(failure),
            Mode::Record => skipped.extend([Mode::Record, Mode::Replay]),
            Mode::Replay | Mode::Default => skipped.push(mode),
        }
        failures.push(failure);
    }
    Ok((rounds, failures))
}

/// Runs the job once, checks its output and adds its figures to `rounds`.
fn sample(job: &Job, mode: Mode, scale: &str, checksum: &str, rounds: &mut Rounds) -> Result<(), String> {
    let run = job.run(mode, &[scale])?;
    if run.stdout != checksum {
        return Err(format!("mode {mode:?} printed `{}` instead of `{}`", run.stdout.trim(), checksum.trim()));
    }
    match mode {
        Mode::Native => rounds.native_seconds.push(run.seconds),
        Mode::Record => {
            rounds.log_bytes.push(job.stats()?.iter().map(|rank| rank.log_bytes as f64).sum());
            rounds.record_seconds.push(run.seconds);
        }
        Mode::Replay => rounds.replay_seconds.push(run.seconds),
        Mode::Default => {
            rounds.default_bytes.push(job.trace_bytes()? as f64);
            rounds.default_seconds.push(run.seconds);
        }
    }
    Ok(())
}
