//! Chooses the seed, the strategy and the limits of each run of a hunt, from what the earlier ones have cost.

use super::files::RunFiles;
use super::job::{Job, RunPlan};
use super::knowledge::Knowledge;
use super::{HuntOptions, Summary};
use relive_host::program_names::Kind;
use relive_session::record::{Chaos, Plan, Steering};
use relive_store::process_tree::{self, Member};
use relive_trace::recording::Recording;
use std::collections::BTreeSet;
use std::path::Path;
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
const DELAY_MIN: Duration = Duration::from_millis(20);

#[derive(Debug, Default)]
pub(super) struct Planner {
    pub(super) knowledge: Knowledge,
    runs: u64,
    seeds_used: u64,
    is_mpi_job: bool,
    tools: Vec<String>,
    least_cpu_us: Option<u64>,
    longest_plain_run: Option<Duration>,
}

/// The runners, compilers and linkers in `trace`, unless it has nothing else: then such a tool is under test.
fn tools_in(trace: &Path) -> Vec<String> {
    let Ok(recording) = Recording::open(trace) else { return Vec::new() };
    let names: BTreeSet<String> = process_tree::members(&recording, trace).iter().map(Member::name).collect();
    let is_tool = |name: &&String| Kind::Tool.includes(name) || names.contains("go") && Kind::GoTool.includes(name);
    let tools: Vec<String> = names.iter().filter(is_tool).cloned().collect();
    if tools.len() < names.len() { tools } else { Vec::new() }
}

impl Planner {
    /// Learns from a run that has passed.
    pub(super) fn learn(&mut self, job: &Job) {
        self.knowledge.add_points(&job.chaos.process_points);
        self.least_cpu_us = self.least_cpu_us.into_iter().chain(job.chaos.cpu_us).min();
        self.is_mpi_job = job.is_mpi_job();
        if self.is_mpi_job {
            // A job has no plain strategy, so its first run has used a seed.
            self.seeds_used = self.seeds_used.max(1);
        } else if job.plan.steering == Steering::Plain {
            if self.longest_plain_run.is_none() {
                self.tools = tools_in(&job.files.trace());
            }
            self.longest_plain_run = self.longest_plain_run.max(Some(job.elapsed()));
        }
    }

    pub(super) fn next(
        &mut self,
        options: &HuntOptions<'_>,
        summary: &mut Summary,
        shortest_run: Duration,
    ) -> RunPlan<'static> {
        // The delay must outlast the other threads, and must not cause a timeout.
        let delay = (shortest_run * 2 + DELAY_MIN).min(options.timeout.saturating_sub(summary.longest_run) / 4);
        let is_first_with_slow_clocks = summary.clock_divisor.is_some() && self.longest_plain_run.is_none();
        let is_plain = self.runs.is_multiple_of(RUNS_PER_PLAIN_RUN) && !self.is_mpi_job || is_first_with_slow_clocks;
        self.runs += 1;
        let Chaos { seed, plan, .. } = loop {
            let seed = options.seed.wrapping_add(self.seeds_used);
            let plan =
                if is_plain { Plan { steering: Steering::Plain, ..Plan::default() } } else { self.steer(seed, delay) };
            // There are few delays, and each is tried only once.
            let is_exempt = matches!(plan.steering, Steering::Plain | Steering::Delay { .. });
            let chaos = Chaos { seed, plan, ..Chaos::default() };
            if is_exempt || summary.strategies.admits(&chaos.strategy_name()) {
                break chaos;
            }
        };
        let divisor = summary.clock_divisor.unwrap_or(1);
        let plan = Plan {
            expected_points: self.knowledge.expected_points(),
            longest_run: summary.longest_run(),
            overtime: self
                .longest_plain_run
                .map_or(Duration::ZERO, |time| time * OVERTIME_FACTOR * divisor + OVERTIME_MARGIN),
            // Rounding keeps noise from changing what a seed does.
            switches: (self.least_cpu_us.unwrap_or(0) / CPU_US_PER_SWITCH).next_power_of_two(),
            spared: if self.runs.is_multiple_of(RUNS_PER_RUN_WITH_TOOLS) { Vec::new() } else { self.tools.clone() },
            clock_divisor: summary.clock_divisor,
            ..plan
        };
        let files = RunFiles(options.scratch.join(self.runs.to_string()));
        RunPlan { run: self.runs, files, seed, plan, timeout: options.timeout, script: &[], given: None }
    }

    fn steer(&mut self, seed: u64, delay: Duration) -> Plan {
        self.seeds_used += 1;
        let steered = if self.runs.is_multiple_of(2) { self.knowledge.next_candidate(delay) } else { None };
        steered.or_else(|| self.knowledge.next_order(seed, delay)).unwrap_or_else(|| self.knowledge.plan(seed))
    }
}
