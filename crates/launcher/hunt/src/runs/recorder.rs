//! The oracle that records the program. Where the runs share nothing, it starts the trials that a search expects early.

use super::capacity::Capacity;
use super::files::{Files, RunFiles};
use super::job::ending;
use super::job::{Job, Progress};
use super::launchers::Launchers;
use super::wait_for;
use crate::experiments::{Experiment, Oracle, Stop, Trial, Trials};
use crate::{Catch, Failure};
use relive_processes::launch::signals::BlockedSignals;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// A trial counts as hung after this many times the longest passing run, plus the margin, to spare a minute each.
const TRIAL_FACTOR: u32 = 10;
/// The same if the failure is no hang, so that a wrong guess only loses a trial.
const TRIAL_FACTOR_WITHOUT_HANG: u32 = 4;
/// The margin of both limits. Their expiry is silent, but the two final schedules are repeated before they are shown.
const TRIAL_MARGIN: Duration = Duration::from_secs(2);
/// The most trials that are kept although the search has not used them.
const SPARE_MAX: usize = 16;

/// Numbers the files of all trials, because those of one search may outlast the next.
static TRIALS: AtomicU64 = AtomicU64::new(0);

/// A trial that has been started.
struct Attempt {
    asked: Experiment,
    job: Job,
    /// Its files go with it. `None` while it runs.
    trial: Option<Trial>,
}

struct Recorder<'a> {
    catch: Catch<'a>,
    longest_run: Option<Duration>,
    /// In the order of their starts. They are used in that order too, or the quicker results would count more often.
    attempts: Vec<Attempt>,
    capacity: Capacity,
    launchers: Launchers,
    blocked: &'a BlockedSignals,
}

impl<'a> Catch<'a> {
    pub(crate) fn trials(self, deadline: Option<Instant>, blocked: &'a BlockedSignals) -> Trials<'a> {
        let recorder = Recorder {
            catch: self,
            longest_run: self.summary.longest_run(),
            attempts: Vec::new(),
            capacity: self.summary.capacity.for_trials(),
            launchers: Launchers::default(),
            blocked,
        };
        Trials::new(recorder, self.found, self.summary.usual.clone(), deadline)
    }
}

impl Recorder<'_> {
    fn timeout(&self, clock_divisor: Option<u32>) -> Duration {
        let Catch { options, found, .. } = self.catch;
        let Some(longest) = self.longest_run else { return options.timeout };
        let time = if found.identity.is_hang() {
            longest * TRIAL_FACTOR
        } else if self.capacity.has_seen_sharing() {
            // A trial that is only slow must get to restore the files that it has changed.
            return options.timeout;
        } else {
            longest.max(found.elapsed) * TRIAL_FACTOR_WITHOUT_HANG
        };
        options.timeout.min(time * clock_divisor.unwrap_or(1) + TRIAL_MARGIN)
    }

    fn running(&self) -> impl Iterator<Item = &Job> + Clone {
        self.attempts.iter().filter(|it| it.trial.is_none()).map(|it| &it.job)
    }

    /// Starts those of `wanted` that have not been started, as far as there is room. The first can go beside any others
    /// unless runs share something.
    fn start(&mut self, wanted: &[&Experiment]) -> Result<(), Stop> {
        for (index, &experiment) in wanted.iter().enumerate() {
            let earlier = wanted[..index].iter().filter(|&&it| it == experiment).count();
            if self.attempts.iter().filter(|it| it.asked == *experiment).count() > earlier {
                continue;
            }
            let is_full = !self.capacity.admits(self.running()) && (index > 0 || self.capacity.most() == 1);
            if is_full || self.running().any(Job::is_unseen) {
                break;
            }
            let options = self.catch.options;
            let (asked, mut experiment) = (experiment.clone(), experiment.clone());
            experiment.plan.longest_run = self.longest_run;
            let timeout = self.timeout(experiment.plan.clock_divisor);
            let files = RunFiles(options.scratch.join(format!("trial-{}", TRIALS.fetch_add(1, Relaxed))));
            (self.catch.on_trial)();
            let limits = (timeout, self.capacity.needs_guard());
            let job = Job::start(options, (0, files), experiment, limits, &mut self.launchers, self.blocked)?;
            self.attempts.push(Attempt { asked, job, trial: None });
        }
        Ok(())
    }

    /// Gives up the first `count` attempts.
    fn abandon(&mut self, count: usize) -> Result<(), Stop> {
        let jobs = self.attempts.drain(..count).filter(|it| it.trial.is_none()).map(|it| it.job).collect();
        ending::finish(jobs, self.catch.options, &mut self.launchers, self.blocked)
    }

    fn finish(&mut self, index: usize, failure: Option<Failure>) -> io::Result<()> {
        let Attempt { job, trial, .. } = &mut self.attempts[index];
        if failure.is_none() {
            self.longest_run.get_or_insert(job.elapsed());
        }
        self.capacity.learn(job);
        let thread_runs = job.thread_runs()?;
        *trial = Some(Trial {
            identity: job.identity(failure)?,
            visits: job.visits()?,
            is_too_long: thread_runs.is_none(),
            thread_runs: thread_runs.unwrap_or_default(),
            files: Files(Some(job.files.clone())),
            ..Trial::default()
        });
        Ok(())
    }
}

impl Drop for Recorder<'_> {
    fn drop(&mut self) {
        // The caller's next wait sees a signal again.
        let _ = self.abandon(self.attempts.len());
    }
}

impl Oracle for Recorder<'_> {
    fn width(&self) -> usize {
        self.capacity.most()
    }

    fn run(&mut self, experiment: &Experiment, ahead: &[Experiment], deadline: Option<Instant>) -> Result<Trial, Stop> {
        let options = self.catch.options;
        let wanted: Vec<&Experiment> = [experiment].into_iter().chain(ahead).collect();
        self.abandon(self.attempts.len().saturating_sub(SPARE_MAX))?;
        loop {
            self.start(&wanted)?;
            let own = self.attempts.iter().position(|it| it.asked == *experiment);
            if let Some(index) = own.filter(|&index| self.attempts[index].trial.is_some()) {
                return Ok(self.attempts.remove(index).trial.expect("it has ended"));
            }
            wait_for(self.running(), self.blocked)?;
            if deadline.is_some_and(|deadline| Instant::now() >= deadline) {
                self.abandon(self.attempts.len())?;
                return Err(Stop::OutOfTime);
            }
            self.capacity.watch();
            for index in 0..self.attempts.len() {
                let Attempt { job, trial: None, .. } = &mut self.attempts[index] else { continue };
                match job.advance(options, &mut self.launchers, self.blocked)? {
                    Progress::Failed(failure) => self.finish(index, Some(failure))?,
                    Progress::Passed => self.finish(index, None)?,
                    Progress::Shares(shared, _) => {
                        self.abandon(self.attempts.len())?;
                        self.capacity.note(shared);
                        break;
                    }
                    Progress::Busy | Progress::Analysed(..) => {}
                }
            }
        }
    }
}
