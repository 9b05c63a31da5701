//! Ends runs early in such a way that the user's files are as after a loop.
//!
//! A run that has only made new files is *withdrawn*: it is killed, and those are removed. Any other one may finish.

use super::{Job, Progress, Stage, Worker};
use crate::HuntOptions;
use crate::experiments::Stop;
use crate::runs::footprint::await_pending_calls;
use crate::runs::launchers::Launchers;
use crate::runs::{wait, wait_for};
use relive_processes::launch::signals::BlockedSignals;
use relive_processes::leftovers::remove_own;
use relive_processes::procfs;
use relive_trace::footprint::allowed;
use relive_trace::footprint::reader::Footprint;
use relive_trace::job::is_job;
use rustix::process::Signal;
use std::io;
use std::time::{Duration, Instant};

/// Signals within this time count as one, because `timeout` sends its signal to a process and then to its group.
const ECHO_TIME: Duration = Duration::from_millis(200);

impl Job {
    /// Keeps the run from any further change, unless it has made one that only the program can undo. Returns whether it did.
    fn halt(&self) -> io::Result<bool> {
        let log = match (self.stage, &self.stalls) {
            _ if self.seat.is_none() => return Ok(true),
            (Stage::Record | Stage::BeforeCheck, Some(log)) => log,
            _ => return Ok(false),
        };
        if !self.is_guarded && (log.needs_to_be_alone()? || is_job(&self.files.trace())) {
            return Ok(false);
        }
        log.allow(allowed::NOTHING)?;
        let is_too_late = !self.is_guarded && log.needs_to_be_alone()?;
        if is_too_late {
            log.allow(allowed::ANYTHING)?;
        }
        Ok(!is_too_late)
    }

    /// Sends `signal` to the processes of the program or the check. Returns the first, and those that do not ignore it,
    /// as the background processes of a shell do with `SIGINT`.
    fn forward(&self, signal: Signal) -> Vec<u32> {
        let family = |pid| procfs::descendants(pid, &[]).into_iter().map(|(pid, _)| pid);
        let all: Vec<u32> = match &self.worker {
            Some(Worker::Launcher(launcher)) => {
                launcher.note_interruption();
                family(launcher.pid()).collect()
            }
            Some(Worker::Other(child)) => [child.pid()].into_iter().chain(family(child.pid())).collect(),
            None => Vec::new(),
        };
        let awaited = all.iter().copied().filter(|&pid| pid == all[0] || !procfs::ignores(pid, signal)).collect();
        for pid in all {
            procfs::signal(pid, signal);
        }
        awaited
    }
}

/// Withdraws those of `jobs` for which that is possible, and ends their analyses. Returns the others.
pub(crate) fn withdraw(mut jobs: Vec<Job>) -> io::Result<Vec<Job>> {
    let halted: Vec<Job> = jobs.extract_if(.., |job| job.halt().unwrap_or(false)).collect();
    let logs: Vec<_> = halted.iter().filter(|job| job.seat.is_some()).filter_map(|job| job.stalls.clone()).collect();
    await_pending_calls(logs.iter().map(|log| &**log))?;
    for mut job in halted {
        // A recording that has ended by sharing something may still be reported.
        let is_spent = job.worker.is_some() || job.stage != Stage::Record;
        job.end();
        if is_spent {
            job.files.remove();
        }
    }
    let footprints = logs.iter().filter_map(|log| log.footprint().transpose()).collect::<io::Result<Vec<_>>>()?;
    footprints.iter().flat_map(Footprint::made).for_each(|path| remove_own(path, &footprints));
    Ok(jobs)
}

/// Withdraws `jobs`, or lets them finish. Their results do not count.
pub(crate) fn finish(
    jobs: Vec<Job>,
    options: &HuntOptions<'_>,
    launchers: &mut Launchers,
    blocked: &BlockedSignals,
) -> Result<(), Stop> {
    let mut jobs = withdraw(jobs)?;
    jobs.retain(|job| job.worker.is_some() || job.stage == Stage::BeforeCheck);
    while !jobs.is_empty() {
        if let Some(signal) = blocked.poll_termination() {
            interrupt(&jobs, signal, options.timeout)?;
            return Err(Stop::Interrupted(signal));
        }
        if wait_for(jobs.iter(), blocked).is_ok() {
            let has_ended = |job: &mut Job| !matches!(job.advance(options, launchers, blocked), Ok(Progress::Busy));
            jobs.extract_if(.., has_ended).for_each(|job| job.files.remove());
        }
    }
    Ok(())
}

/// Forwards the user's signal, and waits until the runs have acted on it, a second one comes, or the `timeout` expires.
fn interrupt(jobs: &[Job], signal: i32, timeout: Duration) -> io::Result<()> {
    let (second, start) = (BlockedSignals::new()?, Instant::now());
    let signal = Signal::from_named_raw(signal).unwrap_or(Signal::TERM);
    let awaited: Vec<u32> = jobs.iter().flat_map(|job| job.forward(signal)).collect();
    while awaited.iter().copied().any(procfs::alive) && start.elapsed() < timeout {
        if wait(std::iter::empty(), &second).is_err() && start.elapsed() > ECHO_TIME {
            break;
        }
        second.forget_termination_signal();
    }
    Ok(())
}
