//! Measures the recording of one program model of the RPC replay paper, at three ratios of computation to
//! communication.
//!
//! The ratios refer to CPU time, summed over the four processes. Native runs calibrate them beforehand, and all
//! measured runs then get the same arguments.

use super::Bench;
use super::recorded::{Program, Replays};
use super::table::Row;
use crate::bench::measure::{self, Sample};

const RATIOS: [(u32, u32); 3] = [(10, 1), (1, 1), (1, 10)];
/// How long a plain run should take.
const RUN_SECONDS: f64 = 0.9;
const RUN_SECONDS_SMALL: f64 = 0.1;
/// The sizes of the two calibration runs: one only communicates, and one mostly computes.
const CALIBRATION_TREES: u64 = 50;
const CALIBRATION_STEPS: u64 = 1_000_000;

/// CPU times, in seconds.
struct Costs {
    /// The communication of one tree of requests.
    tree: f64,
    /// The communication of one request.
    request: f64,
    /// One step of computation.
    step: f64,
}

pub(super) fn measure(bench: &Bench, model: &str, rows: &mut Vec<Row>) -> Result<(), String> {
    let costs = calibrate(bench, model)?;
    let steps = (costs.request / costs.step) as u64;
    let seconds = if bench.options.small { RUN_SECONDS_SMALL } else { RUN_SECONDS };
    for (computation, communication) in RATIOS {
        let ratio = format!("{computation}:{communication}");
        // CPU time does not say how much of the work runs in parallel, so a short trial gives the wall time.
        let tree_seconds = costs.tree * (1.0 + f64::from(computation) / f64::from(communication));
        let trial_trees = (seconds / 2.0 / tree_seconds).ceil();
        let (_, trial) = program(bench, model, &ratio, trial_trees as u64, steps).run_plain()?;
        let program = program(bench, model, &ratio, (trial_trees * seconds / trial.wall).ceil() as u64, steps);

        let rounds = program.rounds(bench.options.runs, Replays::First, "bytes_per_request")?;
        rows.extend([
            Row::ratio(&program, "recording / plain", &rounds.record_seconds, &rounds.plain_seconds),
            Row::size(&program, "bytes per request", rounds.bytes),
        ]);
    }
    Ok(())
}

fn program<'a>(bench: &'a Bench, model: &str, ratio: &str, trees: u64, steps: u64) -> Program<'a> {
    Program::new(bench, "models", &[model, ratio, &trees.to_string(), &steps.to_string()])
}

fn calibrate(bench: &Bench, model: &str) -> Result<Costs, String> {
    let run = |trees, steps| -> Result<(f64, f64), String> {
        let (printed, Sample { cpu, .. }) = program(bench, model, "1:1", trees, steps).run_plain()?;
        Ok((measure::field(&printed, "requests")?, cpu))
    };
    let (_, start) = run(0, 0)?;
    let (requests, communicating) = run(CALIBRATION_TREES, 0)?;
    let request = (communicating - start) / requests;
    let (requests, computing) = run(1, CALIBRATION_STEPS)?;
    let step = ((computing - start) / requests - request) / CALIBRATION_STEPS as f64;
    if request > 0.0 && step > 0.0 {
        Ok(Costs { tree: (communicating - start) / CALIBRATION_TREES as f64, request, step })
    } else {
        Err(format!("the calibration gave {request:e} s per request and {step:e} s per step"))
    }
}
