//! `relive hunt`: records a program again and again under adversarial schedules, until a run fails.
//!
//! A `relive record --chaos` process makes one run at a time, so runs can go in parallel and none can disturb the next.
//! Passing runs teach later ones how many scheduling points to expect. A few of them also go through the race
//! detector, whose reports name the instructions at which a preemption matters most.

mod budget;
pub mod choices;
mod differences;
mod edits;
mod files;
mod findings;
mod inspect;
mod job;
mod knowledge;
mod launchers;
mod recorder;
mod runners;
mod script;
mod shrink;
mod trials;
mod visit;
mod windows;

use budget::Budget;
use files::RunFiles;
use findings::Conclusion;
pub use findings::Findings;
pub use inspect::{InspectError, compare};
use job::{Analysis, Job, Progress, RunPlan};
use knowledge::Knowledge;
use launchers::Launchers;
pub use launchers::{Request, Requests};
use relive_host::launch::signals::BlockedSignals;
use relive_host::launch::supervise::Outcome;
use relive_trace::manifest::Chaos;
use relive_trace::script::ThreadRun;
use runners::KnownSigns;
pub use runners::NoTest;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
pub use shrink::{Pair, RUNS_MAX, Shrunk, shrink};
use std::ffi::{OsStr, OsString};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// How often the time limits are checked.
const TICK: Timespec = Timespec { tv_sec: 0, tv_nsec: 100_000_000 };

/// The search for candidates watches all data under locks, so it may take this many times as long as an analysis.
const CANDIDATES_FACTOR: u32 = 10;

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
    /// A run counts even if its test runner says that it ran no test.
    pub allows_no_tests: bool,
    /// Every run is analysed, and a data race is a failure.
    pub fails_on_races: bool,
    /// Files that hide races.
    pub suppressions: &'a [PathBuf],
    /// Each run logs its thread runs, so that [`shrink`] can start from the failed one.
    pub logs_thread_runs: bool,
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
    /// The trace has a data race.
    Race,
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
    /// `None` if they were not logged, or were too many.
    thread_runs: Option<Vec<ThreadRun>>,
    /// The times and random words that it has read, each after its tag.
    inputs: Vec<[u64; 2]>,
}

/// What the runs that passed have shown.
#[derive(Clone, Debug, Default)]
pub struct Summary {
    /// Their number.
    pub passed: u64,
    /// How many of them were analysed to their end.
    pub analysed: u64,
    /// How many of those have a possible race outside the system's libraries, and no other race.
    pub undecided: u64,
    /// What would decide the first of them.
    pub to_decide: Vec<String>,
    /// A sentence for each data race.
    pub races: Vec<String>,
    /// The pairs of accesses that only a lock's order kept from racing.
    pub candidates: usize,
    /// What relive has said during the first of them, such as that a program was not recorded.
    pub warnings: Vec<String>,
    longest_run: Duration,
}

impl Summary {
    fn longest_run(&self) -> Option<Duration> {
        Some(self.longest_run).filter(|time| !time.is_zero())
    }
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
    /// The command is a test runner that has run no test.
    #[error("hunt: {0}")]
    NoTest(NoTest),
    /// A run has passed, but a part of it ran without the scheduler, and a failure there would not have replayed.
    #[error("hunt: run {run} passed, but was recorded only in part: {why}")]
    Partial {
        /// The number of the run.
        run: u64,
        /// What the runtime has said, or else what to do.
        why: String,
    },
    /// The race analysis has claimed a verdict, but its result cannot be read.
    #[error("read the race analysis of run {run}: {cause}")]
    Findings {
        /// The number of the run.
        run: u64,
        /// What is wrong with the result.
        cause: serde_json::Error,
    },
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
pub fn hunt(options: &HuntOptions<'_>, on_passed: &mut dyn FnMut()) -> Result<(Hunted, Summary), HuntError> {
    let blocked = BlockedSignals::new()?;
    let mut hunt = Hunt {
        options,
        launchers: Launchers::default(),
        blocked,
        knowledge: Knowledge::default(),
        budget: Budget::new(options),
        summary: Summary::default(),
    };
    let hunted = hunt.run(on_passed)?;
    Ok((hunted, Summary { candidates: hunt.knowledge.candidate_count(), races: hunt.knowledge.seen, ..hunt.summary }))
}

/// Waits until one of `jobs` may have advanced. Returns the signal with which the user has ended the hunt, if any.
fn wait(jobs: &[Job], blocked: &BlockedSignals) -> Option<i32> {
    let sources = jobs.iter().filter_map(Job::descriptor).chain([blocked.descriptor()]);
    let mut sources: Vec<PollFd<'_>> = sources.map(|fd| PollFd::from_borrowed_fd(fd, PollFlags::IN)).collect();
    // After any error the jobs are simply looked at again.
    let _ = poll(&mut sources, Some(&TICK));
    // A signal from the terminal has also reached the programs, whose deaths are then no findings.
    blocked.last().and(blocked.termination_signal())
}

struct Hunt<'a> {
    options: &'a HuntOptions<'a>,
    launchers: Launchers,
    blocked: BlockedSignals,
    knowledge: Knowledge,
    budget: Budget,
    summary: Summary,
}

impl Hunt<'_> {
    fn run(&mut self, on_passed: &mut dyn FnMut()) -> Result<Hunted, HuntError> {
        let mut started = 0;
        let mut jobs: Vec<Job> = Vec::new();
        let signs = KnownSigns::default();
        loop {
            while jobs.len() < self.options.jobs && started < self.options.runs && !self.budget.time_left().is_zero() {
                started += 1;
                let plan = self.plan(started);
                jobs.push(Job::start(self.options, &plan, &mut self.launchers, &self.blocked)?);
            }
            if jobs.is_empty() {
                return Ok(Hunted::Nothing);
            }
            if let Some(signal) = wait(&jobs, &self.blocked) {
                return Ok(Hunted::Interrupted(signal));
            }
            for index in (0..jobs.len()).rev() {
                let job = &mut jobs[index];
                let progress = job.advance(self.options, &mut self.launchers, &self.blocked)?;
                job.check_verdict(&progress, self.options, &signs)?;
                let next = match progress {
                    Progress::Busy => continue,
                    Progress::Failed(failure) => return Ok(Hunted::Found(Box::new(job.found(failure)?))),
                    Progress::Analysed(Analysis::Races, Findings { verdict: Conclusion::Races, .. })
                        if self.options.fails_on_races =>
                    {
                        return Ok(Hunted::Found(Box::new(job.found(Failure::Race)?)));
                    }
                    Progress::Passed => self.after_run(job),
                    Progress::Analysed(analysis, findings) => self.after_analysis(job, analysis, findings),
                };
                if let Some((analysis, time)) = next.filter(|(_, time)| !time.is_zero()) {
                    job.analyse(analysis, time, self.options, &self.blocked)?;
                } else {
                    jobs.swap_remove(index).remove_files();
                    self.summary.passed += 1;
                    on_passed();
                }
            }
        }
    }

    fn plan(&mut self, run: u64) -> RunPlan<'static> {
        const DELAY_MIN: Duration = Duration::from_millis(20);
        let seed = self.options.seed.wrapping_add(run - 1);
        // The delay must outlast the other threads, and must not cause a timeout.
        let delay = (self.budget.shortest_run() * 2 + DELAY_MIN)
            .min(self.options.timeout.saturating_sub(self.summary.longest_run) / 4);
        let steered = if run.is_multiple_of(2) { self.knowledge.next_candidate(delay) } else { None };
        let mut plan =
            steered.or_else(|| self.knowledge.next_order(seed, delay)).unwrap_or_else(|| self.knowledge.plan(seed));
        plan.longest_run = self.summary.longest_run();
        RunPlan {
            run,
            files: RunFiles(self.options.scratch.join(run.to_string())),
            seed,
            plan,
            timeout: self.options.timeout,
            script: &[],
            given: None,
        }
    }

    /// Learns from a run that has passed. Returns its analysis and the time for that, if it gets one.
    fn after_run(&mut self, job: &Job) -> Option<(Analysis, Duration)> {
        self.knowledge.add_points(&job.chaos.process_points);
        self.budget.add_run(job.elapsed());
        if job.run == 1 {
            self.summary.warnings = job.own_lines().unwrap_or_default();
        }
        self.summary.longest_run = self.summary.longest_run.max(job.elapsed());
        if job.is_mpi_job() {
            return None;
        }
        let time = if self.options.fails_on_races { self.budget.time_left() } else { self.budget.reserve(job.run)? };
        Some((Analysis::Races, time))
    }

    fn after_analysis(&mut self, job: &Job, analysis: Analysis, findings: Findings) -> Option<(Analysis, Duration)> {
        if analysis == Analysis::Candidates {
            self.knowledge.add_candidates(&findings.races);
            return None;
        }
        let is_complete = findings.verdict != Conclusion::Unfinished && !job.was_cut_short();
        if let Conclusion::Undecided(to_decide) = findings.verdict {
            self.summary.undecided += 1;
            if self.summary.to_decide.is_empty() {
                self.summary.to_decide = to_decide;
            }
        }
        self.knowledge.add_races(&findings.races);
        self.summary.analysed += u64::from(is_complete);
        if !self.options.fails_on_races {
            self.budget.settle(job.elapsed(), is_complete);
            return None;
        }
        let time = (job.elapsed() * CANDIDATES_FACTOR + Duration::from_secs(5)).min(self.budget.time_left());
        (job.run.is_power_of_two() && job.run < self.options.runs).then_some((Analysis::Candidates, time))
    }
}
