//! `relive hunt`: records a program again and again under adversarial schedules, until a run fails.
//!
//! A `relive record --chaos` process makes one run at a time, so runs can go in parallel and none can disturb the next.
//! Passing runs teach later ones how many scheduling points to expect. A few of them also go through the race
//! detector, whose reports name the instructions at which a preemption matters most.
#![forbid(unsafe_code)]

pub mod again;
mod budget;
mod causes;
pub mod choices;
mod control;
mod costs;
mod differences;
mod edits;
mod error;
mod files;
mod findings;
mod inspect;
mod job;
mod knowledge;
mod launchers;
mod native;
mod own_cost;
mod phase;
mod planner;
pub mod recipe;
mod recorder;
pub mod report;
mod runners;
mod script;
mod shared_file;
mod shrink;
mod stalls;
mod test_programs;
mod trials;
mod trouble;
mod visit;
mod windows;

use budget::Budget;
pub use causes::{ByChanges, ByInput, Decided, Decider, Source, explain};
use control::Control;
pub use costs::Costs;
pub use error::HuntError;
use findings::Conclusion;
pub use findings::Findings;
pub use inspect::{InspectError, compare};
use job::{Analysis, Job, Progress};
use launchers::Launchers;
pub use launchers::{Request, Requests};
use own_cost::Cause;
pub use own_cost::Doubt;
use planner::Planner;
use relive_processes::launch::signals::BlockedSignals;
use relive_processes::launch::supervise::Outcome;
use relive_session::record::Plan;
use relive_trace::interference::Kind;
use relive_trace::manifest::Chaos;
use relive_trace::script::ThreadRun;
use runners::KnownSigns;
pub use runners::NoTest;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
pub use shrink::{Overruling, Pair, RUNS_MAX, Shrunk};
pub use stalls::{Made, Variation};
use std::ffi::{OsStr, OsString};
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};
pub use test_programs::TestPrograms;
use trials::Stop;

/// How often the time limits are checked.
const TICK: Timespec = Timespec { tv_sec: 0, tv_nsec: 100_000_000 };

/// The search for candidates watches all data under locks, so it may take this many times as long as an analysis.
const CANDIDATES_FACTOR: u32 = 10;
const CANDIDATES_MARGIN: Duration = Duration::from_secs(5);
/// The clocks stay slower if they were needed for more than one run in this many, because the trials cost more then.
const RUNS_PER_TOO_SLOW_RUN: u64 = 8;
/// A run may hang if it has taken this many times as long as the longest one that has passed, plus the margin.
const UNFINISHED_FACTOR: u32 = 3;
const UNFINISHED_MARGIN: Duration = Duration::from_secs(1);

/// What to hunt in, and for how long.
#[derive(Clone, Debug)]
pub struct HuntOptions<'a> {
    /// The `relive` executable.
    pub relive: &'a Path,
    /// The program and its arguments.
    pub command: &'a [OsString],
    /// Where that command comes from, if it stands in for a test runner.
    pub test_programs: Option<&'a TestPrograms>,
    /// Further options for `relive record`.
    pub record_options: &'a [OsString],
    /// The absolute path of an empty folder for the runs. The caller removes it.
    pub scratch: &'a Path,
    /// The most runs.
    pub runs: u64,
    /// Only the first run, and one that may hang, goes on after this time.
    pub time: Option<Duration>,
    /// A run or a check that takes longer has failed.
    pub timeout: Duration,
    /// The most that the stalls of one run add up to.
    pub max_stall: Duration,
    /// What some runs change besides the timing.
    pub variations: &'a [Variation],
    /// The first seed. The further ones are the next numbers.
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
    /// Each run logs its thread runs, so that [`explain`] can start from the failed one.
    pub logs_thread_runs: bool,
    /// Most runs follow this recipe.
    pub again: Option<again::Again<'a>>,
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
    /// Set if relive's own cost may have caused the failure.
    pub doubt: Option<Doubt>,
    /// Its stalls and variations.
    pub made: Vec<Made>,
    plan: Plan,
    /// The key of each process, by its index.
    process_keys: Vec<u64>,
    started: SystemTime,
    elapsed: Duration,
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
    /// The runs that were still busy at their timeout, and then ended well.
    pub overdue: u64,
    /// The runs in which relive's cost has used up a time limit of the program.
    pub too_slow: u64,
    /// How many times more slowly the program's clocks have run since.
    pub clock_divisor: Option<u32>,
    /// What each strategy has cost.
    pub strategies: Costs,
    /// The longest time for which a run was stalled.
    pub longest_stall: Duration,
    /// The longest wait of a plain run that has lasted until its limit.
    pub longest_sleep: Duration,
    /// The variations for which such a run had a call.
    pub variations: Vec<Variation>,
    /// How many of the runs have followed the recipe.
    pub aimed: u64,
    /// What has become of its places. Empty if no plain run has passed.
    pub places: Vec<again::Reach>,
    /// Where the failed run was held.
    pub holds: Vec<String>,
    /// Some run has passed without its sanitizer's leak check.
    lacks_leak_check: bool,
    longest_run: Duration,
    most_cpu_time: Duration,
}

impl Summary {
    /// The number of runs that count neither as passed nor as failed.
    pub fn dropped(&self) -> u64 {
        self.overdue + self.too_slow
    }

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
        planner: Planner::new(options.seed),
        budget: Budget::new(options),
        summary: Summary { clock_divisor: options.again.and_then(|it| it.recipe.clock_divisor), ..Summary::default() },
    };
    let hunted = hunt.run(on_passed)?;
    hunt.summary.places = hunt.planner.aimer.map(|aimer| aimer.reach()).unwrap_or_default();
    let knowledge = hunt.planner.knowledge;
    Ok((hunted, Summary { candidates: knowledge.candidate_count(), races: knowledge.seen, ..hunt.summary }))
}

/// Waits until one of `jobs` may have advanced. Returns the signal with which the user has ended the hunt, if any.
fn wait(jobs: &[Job], blocked: &BlockedSignals) -> Option<i32> {
    let sources = jobs.iter().filter_map(Job::descriptor).chain([blocked.descriptor()]);
    let mut sources: Vec<PollFd<'_>> = sources.map(|fd| PollFd::from_borrowed_fd(fd, PollFlags::IN)).collect();
    // After any error the jobs are simply looked at again.
    let _ = poll(&mut sources, Some(&TICK));
    // A signal from the terminal has also reached the programs, whose deaths are then no findings.
    blocked.poll_termination()
}

struct Hunt<'a> {
    options: &'a HuntOptions<'a>,
    launchers: Launchers,
    blocked: BlockedSignals,
    planner: Planner,
    budget: Budget,
    summary: Summary,
}

impl Hunt<'_> {
    fn run(&mut self, on_passed: &mut dyn FnMut()) -> Result<Hunted, HuntError> {
        let mut jobs: Vec<Job> = Vec::new();
        let signs = KnownSigns::default();
        loop {
            self.start_or_end(&mut jobs)?;
            if jobs.is_empty() {
                return self.without_failure();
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
                    Progress::Failed(failure) => {
                        let (found, refusal) = (self.describe(job, failure)?, job.interference(Kind::RefusedCall));
                        // The other runs would disturb the trials.
                        let files: Vec<_> = jobs.drain(..).map(|job| job.files.clone()).collect();
                        if let Some(found) = self.unless_own_cost(found) {
                            if let (Some(refusal), 0) = (refusal, self.summary.passed) {
                                self.control().check_refusal(&found, refusal)?;
                            }
                            return Ok(Hunted::Found(Box::new(found)));
                        }
                        files.iter().for_each(files::RunFiles::remove);
                        break;
                    }
                    Progress::Passed if job.chaos.was_busy => {
                        self.add_cost(job);
                        self.summary.overdue += 1;
                        jobs.swap_remove(index).remove_files();
                        continue;
                    }
                    Progress::Analysed(Analysis::Races, Findings { verdict: Conclusion::Races, .. })
                        if self.options.fails_on_races =>
                    {
                        return Ok(Hunted::Found(Box::new(job.found(Failure::Race)?)));
                    }
                    Progress::Passed => {
                        self.planner.learn(job, self.options, &mut self.summary)?;
                        self.after_run(job)
                    }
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

    fn control(&mut self) -> Control<'_> {
        Control { options: self.options, launchers: &mut self.launchers, blocked: &self.blocked }
    }

    /// Describes the run of `job`, which has failed.
    fn describe(&mut self, job: &Job, failure: Failure) -> Result<Found, HuntError> {
        let found = job.found(failure)?;
        if job.run == 1
            && let Some(tool) = self.options.again.and_then(|it| it.failed_tool(&found.trace))
        {
            return Err(HuntError::NotStarted(tool));
        }
        if let Some(aimer) = &self.planner.aimer {
            self.summary.holds = aimer.holds_in(&job.visits()?);
        }
        Ok(found)
    }

    /// Ends a hunt in which no run has failed.
    fn without_failure(&mut self) -> Result<Hunted, HuntError> {
        if !self.summary.lacks_leak_check {
            return Ok(Hunted::Nothing);
        }
        match self.control().check_leaks() {
            Ok(()) => Ok(Hunted::Nothing),
            Err(Stop::Interrupted(signal)) => Ok(Hunted::Interrupted(signal)),
            Err(Stop::Error(error)) => Err(error),
            Err(Stop::OutOfTime) => unreachable!("the native run has no deadline"),
        }
    }

    /// Starts the runs for which there is room, or ends those for which there is no more time.
    fn start_or_end(&mut self, jobs: &mut Vec<Job>) -> io::Result<()> {
        let ended = self.summary.passed + self.summary.dropped();
        let mut most = (self.options.jobs as u64).min(self.options.runs - ended);
        if self.budget.time_left().is_zero() {
            most = u64::from(ended == 0);
            // An analysis has a deadline of its own, and still reports what it has.
            jobs.retain(|job| job.run == 1 || job.is_in_analysis() || self.may_hang(job));
        }
        while (jobs.len() as u64) < most {
            let plan = self.planner.next(self.options, &mut self.summary, self.budget.shortest_run());
            jobs.push(Job::start(self.options, &plan, &mut self.launchers, &self.blocked)?);
        }
        Ok(())
    }

    /// Whether the run had taken far longer than all others when the time was up. Only its timeout can decide then.
    fn may_hang(&self, job: &Job) -> bool {
        let Some((deadline, longest)) = self.budget.deadline().zip(self.summary.longest_run()) else { return false };
        deadline.saturating_duration_since(job.started)
            > longest * UNFINISHED_FACTOR + UNFINISHED_MARGIN + job.stall_time()
    }

    /// Returns the failed run, unless relive's cost has caused the failure.
    fn unless_own_cost(&mut self, found: Found) -> Option<Found> {
        // Those trials would lack the holds, which the report names.
        if !self.summary.holds.is_empty() {
            return Some(found);
        }
        let mut trials = own_cost::Trials {
            options: self.options,
            found: &found,
            deadline: self.budget.deadline(),
            launchers: &mut self.launchers,
            blocked: &self.blocked,
        };
        match trials.cause(&self.summary) {
            Cause::Program => Some(found),
            Cause::Unknown(doubt) => Some(Found { doubt: Some(doubt), ..found }),
            Cause::OwnCost(divisor) => {
                self.summary.too_slow += 1;
                if self.summary.too_slow * RUNS_PER_TOO_SLOW_RUN > self.summary.passed {
                    self.summary.clock_divisor = Some(divisor);
                }
                None
            }
        }
    }

    fn add_cost(&mut self, job: &Job) {
        let cpu_time = Duration::from_micros(job.chaos.cpu_us.unwrap_or(0));
        self.summary.strategies.add(&job.chaos.strategy, job.elapsed().as_secs_f64(), cpu_time.as_secs_f64());
        self.summary.most_cpu_time = self.summary.most_cpu_time.max(cpu_time);
    }

    /// Counts a run that has passed. Returns its analysis and the time for that, if it gets one.
    fn after_run(&mut self, job: &Job) -> Option<(Analysis, Duration)> {
        self.add_cost(job);
        self.budget.add_run(job.elapsed());
        self.summary.lacks_leak_check |= job.interference(Kind::LeakCheck).is_some();
        if job.run == 1 {
            self.summary.warnings = job.own_lines().unwrap_or_default();
        }
        if job.is_mpi_job() {
            return None;
        }
        let time = if self.options.fails_on_races { self.budget.time_left() } else { self.budget.reserve(job.run)? };
        Some((Analysis::Races, time))
    }

    fn after_analysis(&mut self, job: &Job, analysis: Analysis, findings: Findings) -> Option<(Analysis, Duration)> {
        if analysis == Analysis::Candidates {
            self.planner.knowledge.add_candidates(&findings.races);
            return None;
        }
        let is_complete = findings.verdict != Conclusion::Unfinished && !job.was_cut_short();
        if let Conclusion::Undecided(to_decide) = findings.verdict {
            self.summary.undecided += 1;
            if self.summary.to_decide.is_empty() {
                self.summary.to_decide = to_decide;
            }
        }
        self.planner.knowledge.add_races(&findings.races);
        self.summary.analysed += u64::from(is_complete);
        if !self.options.fails_on_races {
            self.budget.settle(job.elapsed(), is_complete);
            if findings.races.iter().any(|race| race.counts) {
                self.budget.skip_next();
            }
            return None;
        }
        let time = (job.elapsed() * CANDIDATES_FACTOR + CANDIDATES_MARGIN).min(self.budget.time_left());
        (job.run.is_power_of_two() && job.run < self.options.runs).then_some((Analysis::Candidates, time))
    }
}
