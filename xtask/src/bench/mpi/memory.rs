//! Peak resident memory of a recorded rank and of its recorder, as the run gets longer and as the job grows.
//!
//! `getrusage` gives only the largest process of a job, which may be the launcher. So this module polls `VmHWM` of
//! each rank and of its parent, the recorder. It misses growth in a process's last [`POLL_INTERVAL`].

use super::job::{Job, Mode};
use crate::bench::options::Options;
use std::ffi::OsStr;
use std::fs;
use std::thread;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// Wildcard receives of each rank in the shorter run.
const RECEIVES: u64 = 2_000_000;
const RECEIVES_SMALL: u64 = 100_000;

/// The largest values among the ranks of one run.
#[derive(Default, serde::Serialize)]
pub(super) struct Peaks {
    pub(super) ranks: u64,
    pub(super) receives: u64,
    pub(super) rank_kib: u64,
    pub(super) recorder_kib: u64,
}

#[derive(serde::Serialize)]
pub(super) struct Growth {
    pub(super) short: Peaks,
    pub(super) long: Peaks,
}

/// Records `wildcard.c` at both lengths.
pub(super) fn measure(job: &Job, options: &Options) -> Result<Growth, String> {
    let receives = if options.small { RECEIVES_SMALL } else { RECEIVES };
    Ok(Growth { short: record(job, receives)?, long: record(job, 10 * receives)? })
}

/// Records `wildcard.c` with few ranks and with many, and replays the larger job.
pub(super) fn measure_ranks(mut job: Job, options: &Options) -> Result<Growth, String> {
    job.ranks = 4;
    let short = record(&job, RECEIVES_SMALL)?;
    job.ranks = if options.small { 6 } else { 64 };
    let long = record(&job, RECEIVES_SMALL)?;
    job.run(Mode::Replay, &[])?;
    Ok(Growth { short, long })
}

fn record(job: &Job, receives: u64) -> Result<Peaks, String> {
    let mut peaks = Peaks { ranks: job.ranks as u64, receives, ..Peaks::default() };
    thread::scope(|scope| {
        let recording = scope.spawn(|| job.run(Mode::Record, &[&receives.to_string(), "any"]));
        while !recording.is_finished() {
            sample(std::process::id(), job.program.file_name().unwrap_or_default(), &mut peaks);
            thread::sleep(POLL_INTERVAL);
        }
        recording.join().expect("running a job does not panic")
    })?;
    if peaks.rank_kib == 0 || peaks.recorder_kib == 0 {
        return Err("found no running rank to read the memory of".to_owned());
    }
    Ok(peaks)
}

/// Raises `peaks` to those of the descendants of `parent` that are called `program`, and of their parents.
fn sample(parent: u32, program: &OsStr, peaks: &mut Peaks) {
    for child in crate::run::children_of(parent) {
        if fs::read_to_string(format!("/proc/{child}/comm")).is_ok_and(|name| name.trim_end() == program) {
            peaks.rank_kib = peaks.rank_kib.max(peak_kib(child).unwrap_or(0));
            peaks.recorder_kib = peaks.recorder_kib.max(peak_kib(parent).unwrap_or(0));
        } else {
            sample(child, program, peaks);
        }
    }
}

/// `None` if the process has ended.
fn peak_kib(pid: u32) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    status.lines().find_map(|line| line.strip_prefix("VmHWM:"))?.split_whitespace().next()?.parse().ok()
}
