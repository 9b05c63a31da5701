//! Makes runs until one fails. They can go in parallel, and a few of those that pass go through the race detector.

mod budget;
mod company;
mod control;

use crate::experiments::Stop;
use crate::experiments::identity::Identity;
use crate::generators::Planner;
use crate::generators::findings::Conclusion;
use crate::recipes::Run;
use crate::runs::capacity::Capacity;
use crate::runs::files::RunFiles;
use crate::runs::job::ending;
use crate::runs::job::{Analysis, Job, Progress};
use crate::runs::launchers::Launchers;
use crate::runs::wait_for;
use crate::{Failure, Findings, Found, HuntError, HuntOptions, Hunted, Summary};
use budget::Budget;
use control::NativeRun;
use relive_debuginfo::frames::VirtualMachine;
use relive_processes::launch::signals::BlockedSignals;
use relive_runners::KnownSigns;
use relive_store::saved_files::binaries;
use relive_trace::recording::Recording;
use std::io;
use std::time::Duration;

/// The search for candidates watches all data under locks, so it may take this many times as long as an analysis.
const CANDIDATES_FACTOR: u32 = 10;
/// The margin of that search. If it exceeds its time, no run is steered towards its races, and the expiry is silent.
const CANDIDATES_MARGIN: Duration = Duration::from_secs(5);
const UNFINISHED_FACTOR: u32 = 3;
/// A run may hang after [`UNFINISHED_FACTOR`] times the longest passing one, plus this. It then outlasts `--time`.
const UNFINISHED_MARGIN: Duration = Duration::from_secs(1);
/// The output of this many of the first runs shows what passing runs print.
const USUAL_RUNS: u64 = 16;
/// Each job makes this many runs between two pauses for native runs, since a pause idles it for about half a run.
const RUNS_PER_PAUSE: u64 = 16;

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
        summary: Summary {
            clock_divisor: options.again.and_then(|it| it.recipe.clock_divisor),
            capacity: Capacity::new(options.jobs),
            ..Summary::default()
        },
        jobs: Vec::new(),
        next_pause: 0,
        native_runs: Vec::new(),
        too_slow: Vec::new(),
    };
    let result = hunt.run(on_passed);
    let finished = hunt.finish_jobs();
    let hunted = match result.and_then(|found| finished.map(|()| found)) {
        Ok(found) => found.map_or(Hunted::Nothing, |found| Hunted::Found(Box::new(found))),
        Err(Stop::Interrupted(signal)) => Hunted::Interrupted(signal),
        Err(Stop::OutOfTime) => unreachable!("each step with a deadline deals with that"),
        Err(Stop::Error(error)) => return Err(error),
    };
    hunt.summary.places = hunt.planner.aimer.map_or_default(|aimer| aimer.reach());
    let knowledge = hunt.planner.knowledge;
    Ok((hunted, Summary { candidates: knowledge.candidate_count(), races: knowledge.seen, ..hunt.summary }))
}

struct Hunt<'a> {
    options: &'a HuntOptions<'a>,
    launchers: Launchers,
    blocked: BlockedSignals,
    planner: Planner,
    budget: Budget,
    summary: Summary,
    jobs: Vec<Job>,
    /// How many runs must have passed before the jobs pause again for native runs.
    next_pause: u64,
    native_runs: Vec<NativeRun>,
    /// The failures that relive's own cost has been shown to cause.
    too_slow: Vec<Identity>,
}

impl Hunt<'_> {
    fn run(&mut self, on_passed: &mut dyn FnMut()) -> Result<Option<Found>, Stop> {
        let signs = KnownSigns::default();
        loop {
            self.start_or_end()?;
            if self.jobs.is_empty() {
                return Ok(None);
            }
            wait_for(self.jobs.iter(), &self.blocked)?;
            self.summary.capacity.watch();
            for index in (0..self.jobs.len()).rev() {
                let progress = self.jobs[index].advance(self.options, &mut self.launchers, &self.blocked)?;
                self.jobs[index].check_verdict(&progress, self.options, &signs)?;
                if matches!(progress, Progress::Busy) {
                    continue;
                }
                let mut job = self.jobs.remove(index);
                let next = match progress {
                    Progress::Passed | Progress::Failed(_) if job.is_native => {
                        self.after_native_run(&job, &progress)?;
                        continue;
                    }
                    Progress::Failed(failure) => match self.after_failure(&job, failure)? {
                        Some(found) => return Ok(Some(found)),
                        None => break,
                    },
                    Progress::Shares(shared, failure) => match self.after_sharing(job, shared, failure)? {
                        Some(found) => return Ok(Some(found)),
                        None => break,
                    },
                    Progress::Passed if job.chaos.was_busy => {
                        self.add_cost(&job);
                        self.summary.overdue += 1;
                        job.files.remove();
                        continue;
                    }
                    Progress::Analysed(Analysis::Races, Findings { verdict: Conclusion::Races, .. })
                        if self.options.fails_on_races =>
                    {
                        return Ok(Some(job.found(Failure::Race)?));
                    }
                    Progress::Analysed(analysis, findings) => self.after_analysis(&job, analysis, findings),
                    Progress::Passed | Progress::Busy => self.after_run(&job)?,
                };
                if let Some((analysis, time)) = next.filter(|(_, time)| !time.is_zero()) {
                    job.analyse(analysis, time, self.options, &self.blocked)?;
                    self.jobs.insert(index, job);
                } else {
                    job.files.remove();
                    self.summary.passed += 1;
                    on_passed();
                }
            }
        }
    }

    fn finish_jobs(&mut self) -> Result<(), Stop> {
        ending::finish(std::mem::take(&mut self.jobs), self.options, &mut self.launchers, &self.blocked)
    }

    /// Returns the run of `job`, unless relive has made it fail.
    fn after_failure(&mut self, job: &Job, failure: Failure) -> Result<Option<Found>, Stop> {
        let found = self.describe(job, failure)?;
        // They would disturb any trial.
        self.finish_jobs()?;
        let found = if found.skips_seconds() { found } else { self.with_load(found, job.beside)? };
        self.unless_harmless(found, job.refusal(), &job.files)
    }

    /// Returns `found`, or removes its `files`. `refusal` names a call that relive has refused it.
    fn unless_harmless(
        &mut self,
        found: Found,
        refusal: Option<String>,
        files: &RunFiles,
    ) -> Result<Option<Found>, Stop> {
        let found = if found.skips_seconds() {
            self.follow_skipped_seconds(&found).map(|()| None)?
        } else {
            self.unless_own_doing(found, refusal)?
        };
        if found.is_none() {
            files.remove();
        }
        Ok(found)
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

    /// Starts the runs for which there is room, or ends those for which there is no more time.
    fn start_or_end(&mut self) -> Result<(), HuntError> {
        let ended = self.summary.passed + self.summary.dropped();
        let mut runs_left = self.options.runs - ended;
        if self.budget.time_left().is_zero() {
            runs_left = u64::from(ended == 0);
            // An analysis has a deadline of its own, and still reports what it has.
            let jobs = std::mem::take(&mut self.jobs).into_iter();
            let (staying, late) = jobs.partition(|job| job.run == 1 || job.is_in_analysis() || self.may_hang(job));
            self.jobs = staying;
            self.jobs.extend(ending::withdraw(late)?);
        }
        while self.has_room() {
            let is_native = self.jobs.iter().all(Job::is_in_analysis) && self.is_native_run_due();
            let Self { options, launchers, blocked, jobs, .. } = self;
            if is_native {
                self.next_pause = self.summary.passed + RUNS_PER_PAUSE * self.summary.jobs as u64;
                jobs.push(Job::native(options, launchers, blocked)?);
            } else if (jobs.len() as u64) < runs_left {
                let (run, experiment) = self.planner.next(options, &mut self.summary, self.budget.shortest_run());
                let files = RunFiles(options.scratch.join(run.to_string()));
                let limits = (options.timeout, self.summary.capacity.needs_guard());
                jobs.push(Job::start(options, (run, files), experiment, limits, launchers, blocked)?);
            } else {
                break;
            }
        }
        self.summary.jobs = self.summary.jobs.max(self.jobs.len());
        Ok(())
    }

    fn has_room(&self) -> bool {
        let (capacity, jobs) = (&self.summary.capacity, &self.jobs);
        // relive can't see what a native run does, so that goes alone.
        let pauses = self.summary.passed >= self.next_pause && self.is_native_run_due();
        let must_wait = jobs.iter().any(|job| job.is_unseen() || pauses && !job.is_in_analysis());
        // It would only be withdrawn.
        let has_time = self.budget.time_left() > capacity.usual_time();
        jobs.is_empty() || !must_wait && has_time && capacity.admits(jobs.iter())
    }

    /// Whether the run had taken far longer than all others when the time was up. Only its timeout can decide then.
    fn may_hang(&self, job: &Job) -> bool {
        let Some((deadline, longest)) = self.budget.deadline().zip(self.summary.longest_run()) else { return false };
        deadline.saturating_duration_since(job.started)
            > longest * UNFINISHED_FACTOR + UNFINISHED_MARGIN + job.stall_time()
    }

    fn add_cost(&mut self, job: &Job) {
        let cpu_time = Duration::from_micros(job.chaos.cpu_us.unwrap_or(0));
        self.summary.strategies.add(&job.chaos.strategy, job.elapsed().as_secs_f64(), cpu_time.as_secs_f64());
        self.summary.most_cpu_time = self.summary.most_cpu_time.max(cpu_time);
    }

    /// Counts a run that has passed. Returns its analysis and the time for that, if it gets one.
    fn after_run(&mut self, job: &Job) -> io::Result<Option<(Analysis, Duration)>> {
        self.summary.capacity.learn(job);
        self.planner.learn(job, self.options, &mut self.summary)?;
        if self.summary.passed < USUAL_RUNS {
            self.summary.usual.add(&job.identity(None)?);
        }
        self.add_cost(job);
        self.budget.add_run(job.elapsed());
        if job.run == 1 {
            self.summary.warnings = job.own_lines().unwrap_or_default();
        }
        let time = match (job.is_mpi_job(), self.options.fails_on_races) {
            (true, _) => None,
            (false, true) => Some(self.budget.time_left()),
            (false, false) => self.budget.reserve(job.run).filter(|_| may_give_hints(job)),
        };
        Ok(time.map(|time| (Analysis::Races, time)))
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

/// A race analysis of a virtual machine takes longer than a hunt has to spare, and shows the machine's own races.
fn may_give_hints(job: &Job) -> bool {
    let trace = job.files.trace();
    let Ok(recording) = Recording::open(&trace) else { return false };
    let binaries = binaries(&trace, &recording);
    recording.processes().any(|it| it.threads.len() > 1 && !Run { trace: &trace, visits: &[] }.is_go(it.index))
        && binaries.iter().all(|(path, _)| VirtualMachine::language_of(path).is_none())
}
