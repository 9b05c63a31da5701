//! Runs the real program: recorded, in a `relive record --chaos` process that makes one run at a time, or natively.

pub(crate) mod files;
pub(crate) mod job;
pub(crate) mod launchers;
pub(crate) mod native;
pub(crate) mod script;
mod shared_file;
mod trouble;

use crate::Catch;
use crate::experiments::identity::Identity;
use crate::experiments::{Experiment, Oracle, Stop, Trial, Trials};
use files::{Files, RunFiles};
use job::{Job, Progress};
use launchers::Launchers;
use relive_processes::launch::signals::BlockedSignals;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use std::os::fd::BorrowedFd;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// How often the time limits are checked.
const TICK: Timespec = Timespec { tv_sec: 0, tv_nsec: 100_000_000 };
/// A trial counts as hung after this many times the longest passing run, plus the margin. Many trials of a hang would
/// otherwise take a minute each.
const TRIAL_FACTOR: u32 = 10;
/// The same if the failure is no hang, so that a wrong guess only loses a trial.
const TRIAL_FACTOR_WITHOUT_HANG: u32 = 4;
const TRIAL_MARGIN: Duration = Duration::from_secs(2);

/// Numbers the files of all trials, because those of one search may outlast the next.
static TRIALS: AtomicU64 = AtomicU64::new(0);

/// Waits until one of `sources` may be readable. Fails if the user has ended the hunt.
pub(crate) fn wait<'a>(sources: impl Iterator<Item = BorrowedFd<'a>>, blocked: &'a BlockedSignals) -> Result<(), Stop> {
    let sources = sources.chain([blocked.descriptor()]);
    // After any error the processes are simply looked at again.
    let _ = poll(&mut sources.map(|fd| PollFd::from_borrowed_fd(fd, PollFlags::IN)).collect::<Vec<_>>(), Some(&TICK));
    // A signal from the terminal has also reached the programs, whose deaths are then no findings.
    blocked.poll_termination().map_or(Ok(()), |signal| Err(Stop::Interrupted(signal)))
}

/// The oracle that records the program.
struct Recorder<'a> {
    catch: Catch<'a>,
    longest_run: Option<Duration>,
    launchers: Launchers,
    blocked: &'a BlockedSignals,
}

impl<'a> Catch<'a> {
    pub(crate) fn trials(self, deadline: Option<Instant>, blocked: &'a BlockedSignals) -> Trials<'a> {
        let longest_run = self.summary.longest_run();
        let recorder = Recorder { catch: self, longest_run, launchers: Launchers::default(), blocked };
        Trials::new(recorder, self.found, self.summary.usual.clone(), deadline)
    }
}

impl Recorder<'_> {
    fn timeout(&self, clock_divisor: Option<u32>) -> Duration {
        let Catch { options, found, .. } = self.catch;
        let Some(longest) = self.longest_run else { return options.timeout };
        let time = if found.identity.is_hang() {
            longest * TRIAL_FACTOR
        } else {
            longest.max(found.elapsed) * TRIAL_FACTOR_WITHOUT_HANG
        };
        options.timeout.min(time * clock_divisor.unwrap_or(1) + TRIAL_MARGIN)
    }
}

impl Oracle for Recorder<'_> {
    fn run(&mut self, experiment: &Experiment, deadline: Option<Instant>) -> Result<Trial, Stop> {
        let options = self.catch.options;
        let mut experiment = experiment.clone();
        experiment.plan.longest_run = self.longest_run;
        let timeout = self.timeout(experiment.plan.clock_divisor);
        let files = RunFiles(options.scratch.join(format!("trial-{}", TRIALS.fetch_add(1, Relaxed))));
        (self.catch.on_trial)();
        let mut job = Job::start(options, (0, files), experiment, timeout, &mut self.launchers, self.blocked)?;
        let failure = loop {
            wait(job.descriptor().into_iter(), self.blocked)?;
            if deadline.is_some_and(|deadline| Instant::now() >= deadline) {
                return Err(Stop::OutOfTime);
            }
            match job.advance(options, &mut self.launchers, self.blocked)? {
                Progress::Failed(failure) => break Some(failure),
                Progress::Passed => break None,
                Progress::Busy | Progress::Analysed(..) => {}
            }
        };
        if failure.is_none() {
            self.longest_run.get_or_insert(job.elapsed());
        }
        let thread_runs = job.thread_runs()?;
        Ok(Trial {
            identity: Identity::read(failure, &job.files.trace(), &job.files.output())?,
            visits: job.visits()?,
            is_too_long: thread_runs.is_none(),
            thread_runs: thread_runs.unwrap_or_default(),
            files: Files(Some(job.files.clone())),
            ..Trial::default()
        })
    }
}
