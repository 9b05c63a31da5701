//! Chooses the seed, the strategy and the limits of each run of a hunt, from what the earlier ones have cost.

use super::again::{Aimed, Aimer, Run};
use super::files::RunFiles;
use super::job::{Job, RunPlan};
use super::knowledge::Knowledge;
use super::stalls::{Log, Planned, Stalls, is_file_allowed};
use super::{HuntOptions, Summary};
use relive_session::record::{Chaos, Plan, Steering};
use std::collections::HashSet;
use std::io;
use std::time::Duration;

/// The first run is plain, and one in this many after it. Those runs use up no seed.
const RUNS_PER_PLAIN_RUN: u64 = 32;
/// A name proves nothing, so one run in this many disturbs the tools too.
const RUNS_PER_RUN_WITH_TOOLS: u64 = 7;
/// A run may have one switch for this much CPU time of the cheapest earlier one.
const CPU_US_PER_SWITCH: u64 = 256;
/// A run that is busy at its timeout gets this many times as long as the longest plain run, plus the margin.
const OVERTIME_FACTOR: u32 = 3;
const OVERTIME_MARGIN: Duration = Duration::from_secs(1);
/// A delay must outlast the other threads, so it is this many times the shortest run, plus the minimum.
const DELAY_FACTOR: u32 = 2;
const DELAY_MIN: Duration = Duration::from_millis(20);
/// It must not cause a timeout, so it takes at most one part in this many of the time that a run has to spare.
const SPARE_TIME_PARTS: u32 = 4;
/// One run in this many may have stalls or a variation. It uses up no seed either.
const RUNS_PER_STALLED_RUN: u64 = 3;
/// If a plain run takes this long, two runs in three may have them, or all if no process has threads. Such a run mostly
/// sleeps, or starts a runtime on which the other strategies spend their switches.
const LONG_RUN: Duration = Duration::from_millis(500);
/// Stalls may take half as long as the rest of the hunt, plus this.
const STALLS_MARGIN: Duration = Duration::from_secs(2);
/// A visit gets this many tries for each aim, and one more after so many runs.
const TRIES: u64 = 3;
const RUNS_PER_FURTHER_TRY: u64 = 128;
/// Under `--again`, one run in this many is not aimed, because a fix often brings another bug.
const RUNS_PER_ORDINARY_RUN: u64 = 4;

#[derive(Debug)]
pub(super) struct Planner {
    pub(super) knowledge: Knowledge,
    /// Present under `--again`, once a plain run has passed.
    pub(super) aimer: Option<Box<dyn Aimer>>,
    /// The numbers of the aimed runs that have not passed yet.
    aimed: HashSet<u64>,
    /// The number of all runs, and of those that are not aimed.
    started: u64,
    runs: u64,
    seeds_used: u64,
    is_mpi_job: bool,
    stalls: Stalls,
    /// How long the runs that have passed were stalled, and how long they took otherwise.
    time_stalled: Duration,
    time_running: Duration,
    least_cpu_us: Option<u64>,
    longest_plain_run: Option<Duration>,
}

impl Planner {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            knowledge: Knowledge::default(),
            aimer: None,
            aimed: HashSet::new(),
            started: 0,
            runs: 0,
            seeds_used: 0,
            is_mpi_job: false,
            stalls: Stalls::new(seed, Log::default()),
            time_stalled: Duration::ZERO,
            time_running: Duration::ZERO,
            least_cpu_us: None,
            longest_plain_run: None,
        }
    }

    /// Learns from a run that has passed.
    pub(super) fn learn(&mut self, job: &Job, options: &HuntOptions<'_>, summary: &mut Summary) -> io::Result<()> {
        let visits = job.visits()?;
        let run = Run { trace: &job.files.trace(), visits: &visits };
        match (&mut self.aimer, options.again) {
            (Some(aimer), _) if self.aimed.remove(&job.run) => {
                aimer.learn(run);
                summary.aimed += 1;
                return Ok(());
            }
            (None, Some(again)) if job.plan.steering == Steering::Plain => self.aimer = Some(again.aimer(run, options)),
            _ => {}
        }
        let made = job.made(&visits);
        log::debug!("run {} has passed after {:?}, with {} changes", job.run, job.elapsed(), made.len());
        let stalled: Duration = made.iter().filter_map(super::Made::stall).sum();
        summary.longest_stall = summary.longest_stall.max(stalled);
        let stalled = stalled * job.plan.clock_divisor.unwrap_or(1);
        let running = job.elapsed().saturating_sub(stalled);
        self.time_stalled += stalled;
        self.time_running += running;
        summary.longest_run = summary.longest_run.max(running);
        self.knowledge.add_points(&job.chaos.process_points);
        self.least_cpu_us = self.least_cpu_us.into_iter().chain(job.chaos.cpu_us).min();
        self.is_mpi_job = job.is_mpi_job();
        if self.is_mpi_job {
            // A job has no plain strategy, so its first run has used a seed.
            self.seeds_used = self.seeds_used.max(1);
        } else if job.plan.steering == Steering::Plain || job.plan.steering == Steering::Stalls && stalled.is_zero() {
            self.longest_plain_run = self.longest_plain_run.max(Some(running));
            let earlier = std::mem::replace(&mut self.stalls.log, Log::new(visits, &job.files.trace()));
            self.stalls.log.compare_with(&earlier.visits);
            summary.longest_sleep = self.stalls.log.longest_sleep();
            summary.variations = self.stalls.log.variations();
        } else if !visits.is_empty() {
            self.stalls.log.compare_with(&visits);
        }
        Ok(())
    }

    fn next_changes(&mut self, options: &HuntOptions<'_>) -> Option<Planned> {
        let is_long = self.longest_plain_run > Some(LONG_RUN);
        let turn = self.runs % RUNS_PER_STALLED_RUN;
        let has_turn = if is_long { turn != 1 || !self.stalls.log.has_threads() } else { turn == 0 };
        if !has_turn || self.time_stalled > self.time_running / 2 + STALLS_MARGIN {
            return None;
        }
        self.stalls.next(options.max_stall, options.variations, TRIES + self.runs / RUNS_PER_FURTHER_TRY)
    }

    /// The seed and the plan of the next run, if that follows the recipe.
    fn next_aimed(&mut self, options: &HuntOptions<'_>, summary: &Summary) -> Option<(u64, Aimed)> {
        let recipe = options.again?.recipe;
        if self.started % RUNS_PER_ORDINARY_RUN == 1 {
            return None;
        }
        let mut aimed = self.aimer.as_mut()?.next()?;
        self.aimed.insert(self.started);
        aimed.plan.longest_run = summary.longest_run();
        aimed.plan.overtime = self.overtime(summary);
        aimed.plan.clock_divisor = summary.clock_divisor;
        Some((recipe.seed, aimed))
    }

    fn overtime(&self, summary: &Summary) -> Duration {
        let divisor = summary.clock_divisor.unwrap_or(1);
        self.longest_plain_run.map_or(Duration::ZERO, |time| time * OVERTIME_FACTOR * divisor + OVERTIME_MARGIN)
    }

    pub(super) fn next(
        &mut self,
        options: &HuntOptions<'_>,
        summary: &mut Summary,
        shortest_run: Duration,
    ) -> RunPlan<'static> {
        self.started += 1;
        let run = self.started;
        let files = RunFiles(options.scratch.join(run.to_string()));
        let timeout = options.timeout;
        if let Some((seed, Aimed { plan, changes })) = self.next_aimed(options, summary) {
            return RunPlan { run, files, seed, plan, timeout, script: &[], given: None, changes: Some(changes) };
        }
        let spare_time = options.timeout.saturating_sub(summary.longest_run);
        let delay = (shortest_run * DELAY_FACTOR + DELAY_MIN).min(spare_time / SPARE_TIME_PARTS);
        let is_first_with_slow_clocks = summary.clock_divisor.is_some() && self.longest_plain_run.is_none();
        let is_plain = self.runs.is_multiple_of(RUNS_PER_PLAIN_RUN) && !self.is_mpi_job || is_first_with_slow_clocks;
        self.runs += 1;
        let planned = if is_plain { None } else { self.next_changes(options) };
        let plain_steering = match &planned {
            Some(planned) => Some(if planned.is_variation { Steering::Variation } else { Steering::Stalls }),
            None => is_plain.then_some(Steering::Plain),
        };
        let Chaos { seed, plan, .. } = loop {
            let seed = options.seed.wrapping_add(self.seeds_used);
            let plan =
                plain_steering.map_or_else(|| self.steer(seed, delay), |steering| Plan { steering, ..Plan::default() });
            // There are few delays, and each is tried only once.
            let is_exempt = plan.steering.is_plain() || matches!(plan.steering, Steering::Delay { .. });
            let chaos = Chaos { seed, plan, ..Chaos::default() };
            if is_exempt || summary.strategies.admits(&chaos.strategy_name()) {
                break chaos;
            }
        };
        let plan = Plan {
            expected_points: self.knowledge.expected_points(),
            longest_run: summary.longest_run(),
            overtime: self.overtime(summary),
            // Rounding keeps noise from changing what a seed does.
            switches: (self.least_cpu_us.unwrap_or(0) / CPU_US_PER_SWITCH).next_power_of_two(),
            spared: if self.runs.is_multiple_of(RUNS_PER_RUN_WITH_TOOLS) {
                Vec::new()
            } else {
                self.stalls.log.tools.clone()
            },
            clock_divisor: summary.clock_divisor,
            day_ends_after: planned.as_ref().and_then(|planned| planned.day_ends_after),
            ..plan
        };
        let changes = planned.map(|planned| planned.changes).or((is_plain && is_file_allowed()).then(Vec::new));
        // The seed chooses the points that are visits, so the aimed runs can use only the numbers from a run with theirs.
        let seed = match options.again {
            Some(again) if is_plain && self.aimer.is_none() => again.recipe.seed,
            _ => seed,
        };
        RunPlan { run, files, seed, plan, timeout, script: &[], given: None, changes }
    }

    fn steer(&mut self, seed: u64, delay: Duration) -> Plan {
        self.seeds_used += 1;
        let steered = if self.runs.is_multiple_of(2) { self.knowledge.next_candidate(delay) } else { None };
        steered.or_else(|| self.knowledge.next_order(seed, delay)).unwrap_or_else(|| self.knowledge.plan(seed))
    }
}
