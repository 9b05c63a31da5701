//! `relive critical-path`: the chain of events that decided the run time, and predictions for other costs.

use crate::output;
use crate::timeline::TimelineArgs;
use anyhow::{Context, Result};
use clap::Args;
use relive_timeline::critical_path::{Change, Report};

/// Larger factors are surely typing errors, and would overflow the times.
const FACTOR_MAX: f64 = 1e6;

/// Arguments of `relive critical-path`.
#[derive(Debug, Args)]
#[command(
    after_help = "Durations are measured in a replay. The path and the predictions are for the recorded order of \
events, on a machine with a processor for each thread."
)]
pub(crate) struct CriticalPathArgs {
    #[command(flatten)]
    timeline: TimelineArgs,
    /// Predict the run time if the critical sections of this lock took FACTOR times as long; may be repeated
    ///
    /// OBJECT is a name from the report, or that of an array or struct for all locks in it. It may also be an RPC entry
    /// point, a system call or an MPI function.
    #[arg(long, value_name = "OBJECT=FACTOR", value_parser = parse_scale)]
    scale: Vec<Change>,
    /// Predict the run time if messages and requests took FACTOR times as long
    #[arg(long, value_name = "FACTOR", value_parser = parse_factor)]
    scale_latency: Option<f64>,
    /// List this many steps of the path: the longest, in their order
    #[arg(long, value_name = "N", default_value = "12")]
    steps: usize,
    /// Print the report as JSON
    #[arg(long)]
    json: bool,
}

fn parse_factor(text: &str) -> Result<f64, String> {
    let factor = text.trim().parse().ok().filter(|factor| (0.0..=FACTOR_MAX).contains(factor));
    factor.ok_or_else(|| format!("the factor must be a number from 0 to {FACTOR_MAX}, such as 0.5"))
}

fn parse_scale(text: &str) -> Result<Change, String> {
    let parts = text.rsplit_once('=').filter(|(object, _)| !object.trim().is_empty());
    let (object, factor) = parts.ok_or("write the object and the factor, such as queue.lock=0.5")?;
    Ok(Change::Object(object.trim().to_owned(), parse_factor(factor)?))
}

/// Prints the report and returns the exit status.
pub(super) fn run(options: &CriticalPathArgs) -> Result<u8> {
    let loaded = options.timeline.load(false)?;
    let mut report = Report::new(&loaded.timeline, &loaded.schedule, options.steps);
    let status = loaded.status();
    // The prediction needs as much memory again.
    drop(loaded.schedule);
    let changes: Vec<Change> =
        options.scale.iter().cloned().chain(options.scale_latency.map(Change::Latency)).collect();
    if !changes.is_empty() {
        let fail = || format!("predict the run time of {}", loaded.folder.display());
        report.predict(&loaded.timeline, &changes).with_context(fail)?;
    }
    if options.json {
        output::json(&report)?;
    } else {
        output::print(|out| out.write_all(report.text().as_bytes()))?;
    }
    Ok(status)
}
