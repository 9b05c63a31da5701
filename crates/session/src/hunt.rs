//! `relive hunt`: records a program again and again under adversarial schedules, until a run fails.
//!
//! Each run is a `relive record --chaos` process, so runs can go in parallel and none can disturb the next. Passing runs
//! teach later ones how many scheduling points to expect. A few of them also go through the race detector, whose
//! reports name the instructions at which a preemption matters most.

mod job;
mod knowledge;

use crate::launch::signals::BlockedSignals;
use crate::launch::supervise::Outcome;
use job::{Job, Progress};
use knowledge::Knowledge;
use relive_trace::manifest::Chaos;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use std::ffi::{OsStr, OsString};
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// How often the time limits are checked.
const TICK: Timespec = Timespec { tv_sec: 0, tv_nsec: 100_000_000 };

/// What to hunt in, and for how long.
#[derive(Clone, Debug)]
pub struct HuntOptions<'a> {
    /// The `relive` executable.
    pub relive: &'a Path,
    /// The program and its arguments.
    pub command: &'a [OsString],
    /// Further options for `relive record`.
    pub record_options: &'a [OsString],
    /// An empty folder for the runs. The caller removes it.
    pub scratch: &'a Path,
    /// The most runs.
    pub runs: u64,
    /// No run starts after this time.
    pub time: Option<Duration>,
    /// A run or a check that takes longer has failed.
    pub timeout: Duration,
    /// The seed of the first run. Each further run gets the next number.
    pub seed: u64,
    /// How many runs go in parallel.
    pub jobs: usize,
    /// A shell command that judges a run by its output.
    pub check: Option<&'a OsStr>,
}

/// How a run failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The program exited with another status than 0, or a signal killed it.
    Ended(Outcome),
    /// Every thread of a process waited for another one.
    Deadlock,
    /// The program took too long.
    Timeout,
    /// The check did not succeed.
    Check(Outcome),
}

/// A failed run. Its files are in the scratch folder.
#[derive(Clone, Debug)]
pub struct Found {
    /// The number of the run, from 1.
    pub run: u64,
    /// How it failed.
    pub failure: Failure,
    /// Its seed and strategy.
    pub chaos: Chaos,
    /// Its trace.
    pub trace: PathBuf,
    /// The files with its standard output and standard error. The latter ends with the output of the check.
    pub output: [PathBuf; 2],
}

/// How a hunt ended.
#[derive(Clone, Debug)]
pub enum Hunted {
    /// Every run passed.
    Nothing,
    /// A run failed.
    Found(Box<Found>),
    /// The user ended the hunt with this signal.
    Interrupted(i32),
}

/// Why a hunt could not go on.
#[derive(Debug, thiserror::Error)]
pub enum HuntError {
    /// A process or a file of a run could not be created.
    #[error("start a run: {0}")]
    Start(#[from] io::Error),
    /// `relive record` made no complete trace.
    #[error("{message}")]
    Record {
        /// Its exit status.
        status: u8,
        /// What it said.
        message: String,
    },
}

/// Hunts until a run fails or a limit is reached. `on_passed` is called after each run that has passed.
///
/// # Errors
/// [`HuntError`] if a run could not be made.
pub fn hunt(options: &HuntOptions<'_>, on_passed: &mut dyn FnMut()) -> Result<Hunted, HuntError> {
    let blocked = BlockedSignals::new()?;
    let (start, mut started) = (Instant::now(), 0);
    let mut knowledge = Knowledge::default();
    let mut jobs: Vec<Job> = Vec::new();
    loop {
        while jobs.len() < options.jobs && started < options.runs && options.time.is_none_or(|it| start.elapsed() < it)
        {
            started += 1;
            jobs.push(Job::start(options, started, &knowledge, &blocked)?);
        }
        if jobs.is_empty() {
            return Ok(Hunted::Nothing);
        }
        let sources = jobs.iter().map(Job::descriptor).chain([blocked.descriptor()]);
        let mut sources: Vec<PollFd<'_>> = sources.map(|fd| PollFd::from_borrowed_fd(fd, PollFlags::IN)).collect();
        // After any error the jobs are simply looked at again.
        let _ = poll(&mut sources, Some(&TICK));
        // A signal from the terminal has also reached the programs, whose deaths are then no findings.
        if let Some(signal) = blocked.last().and(blocked.termination_signal()) {
            return Ok(Hunted::Interrupted(signal));
        }
        for index in (0..jobs.len()).rev() {
            match jobs[index].advance(options, &mut knowledge, &blocked)? {
                Progress::Busy => {}
                Progress::Failed(found) => return Ok(Hunted::Found(found)),
                Progress::Passed => {
                    jobs.swap_remove(index).remove_files();
                    on_passed();
                }
            }
        }
    }
}
