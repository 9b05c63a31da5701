//! Chooses the experiment of each run of a hunt. The generators take turns by the weights in one table.

mod costs;
pub(crate) mod findings;
mod knowledge;
pub(crate) mod log;
pub(crate) mod stalls;

use crate::experiments::Experiment;
use crate::experiments::changes::{SECOND, phase_before};
use crate::recipes::{Aimer, Run};
use crate::runs::job::Job;
use crate::{HuntOptions, Made, Summary};
pub use costs::Costs;
pub use findings::Findings;
use knowledge::Knowledge;
use log::Log;
use relive_session::record::{Chaos, Steering};
use relive_trace::stalls::{Action, Change};
use stalls::Stalls;
pub use stalls::Variation;
use std::collections::HashSet;
use std::io;
use std::time::Duration;

/// What proposes experiments. Each looks for one kind of bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Generator {
    /// A known failure that a fix has missed. One run in four stays ordinary, because a fix often brings another bug.
    Recipe,
    /// A few preemptions at unknown places. The seed chooses a strategy for them.
    Seed,
    /// A race that only the order of unrelated critical sections has hidden. Each has few places to try.
    Candidate,
    /// A known race in its other order.
    OrderOfRaces,
    /// The same where the other thread sleeps, so that no order of the runnable threads helps.
    SleepAtRace,
    /// A failure that a native run has shown, and that relive's cost hides.
    SlowerClocks,
    /// A failure that needs no perturbation. These runs also renew the log of visits.
    Plain,
    /// A thread's work comes after the end of another one's sleep or time limit.
    LateWork,
    /// The others go first at each of one thread's next interactions. One run thus tries many places.
    SlowThread,
    /// The program compares readings of a clock, or counts its sleeps, so no wait shows its limit.
    HiddenLimit,
    /// Two processes make their calls in the other order.
    OrderOfProcesses,
    /// A second ends between two readings of the wall clock, or two changes of a folder.
    EndOfSecond,
    /// The same at all readings at once. One such run is enough.
    EveryEndOfSecond,
    /// The program relies on the usual result of a call.
    Vary(Variation),
}

/// A generator that has nothing to try loses its turn. Stalls have about a third of the runs, because they cost time.
const WEIGHTS: [(Generator, u64); 16] = [
    (Generator::Recipe, 288),
    (Generator::Seed, 48),
    (Generator::Candidate, 48),
    (Generator::OrderOfRaces, 12),
    (Generator::SleepAtRace, 4),
    (Generator::SlowerClocks, 24),
    (Generator::Plain, 3),
    (Generator::LateWork, 14),
    (Generator::SlowThread, 9),
    (Generator::HiddenLimit, 5),
    (Generator::OrderOfProcesses, 5),
    (Generator::EndOfSecond, 2),
    (Generator::EveryEndOfSecond, 4),
    (Generator::Vary(Variation::Reads), 10),
    (Generator::Vary(Variation::Folders), 10),
    (Generator::Vary(Variation::Clock), 10),
];
/// Seeds get one of this many turns if no process has threads, or if a plain run is long. Such a run mostly sleeps, or
/// starts a runtime on which a strategy spends its switches.
const TURNS_PER_RARE_SEED: u64 = 4;
/// A plain run that takes longer counts as long, so that more runs have stalls.
const LONG_RUN: Duration = Duration::from_millis(500);
/// A name proves nothing, so one run in this many disturbs the tools too.
const RUNS_PER_RUN_WITH_TOOLS: u64 = 7;
/// A run may have one switch for this much CPU time of the cheapest earlier one.
const CPU_US_PER_SWITCH: u64 = 256;
const OVERTIME_FACTOR: u32 = 3;
/// A run that is busy at its timeout gets [`OVERTIME_FACTOR`] times as long as the longest plain run, plus this, and is
/// then reported as failed. Any run's strategy silently becomes the plain one after the same time.
const OVERTIME_MARGIN: Duration = Duration::from_secs(1);
/// A delay must outlast the other threads, so it is twice the shortest run plus this. It must not cause a timeout, so it
/// takes at most a quarter of the time that a run has to spare.
const DELAY_MIN: Duration = Duration::from_millis(20);
/// Stalls may take half as long as the rest of the hunt, plus this. Beyond that the next runs have none.
const STALLS_MARGIN: Duration = Duration::from_secs(2);
/// A visit gets this many tries from each generator, and one more after so many runs.
const TRIES: u64 = 3;
const RUNS_PER_FURTHER_TRY: u64 = 128;

/// How often it has been each generator's turn. A hunt of ten runs cannot leave the shares to chance.
#[derive(Debug, Default)]
pub(crate) struct Turns([u64; WEIGHTS.len()]);

impl Turns {
    /// The next generator, and the number of its earlier turns.
    pub(crate) fn next(&mut self) -> (Generator, u64) {
        let due = |&row: &usize| ((2 * self.0[row] + 1) << 16) / WEIGHTS[row].1;
        let row = (0..WEIGHTS.len()).min_by_key(due).expect("the table has rows");
        self.0[row] += 1;
        (WEIGHTS[row].0, self.0[row] - 1)
    }
}

#[derive(Debug, Default)]
pub(crate) struct Planner {
    pub(crate) knowledge: Knowledge,
    /// Present under `--again`, once a plain run has passed.
    pub(crate) aimer: Option<Box<dyn Aimer>>,
    /// The divisor that takes relive's cost off the clocks, once a native run has failed.
    pub(crate) slower_clocks: Option<u32>,
    /// The numbers of the aimed runs that have not passed yet.
    aimed: HashSet<u64>,
    /// These come before any other.
    urgent: Vec<Experiment>,
    turns: Turns,
    runs: u64,
    next_seed: u64,
    is_mpi_job: bool,
    stalls: Stalls,
    /// How long the runs that have passed were stalled, and how long they took otherwise.
    time_stalled: Duration,
    time_running: Duration,
    least_cpu_us: Option<u64>,
    longest_plain_run: Option<Duration>,
}

impl Planner {
    pub(crate) fn new(seed: u64) -> Self {
        Self { next_seed: seed, stalls: Stalls::new(seed, Log::default()), ..Self::default() }
    }

    /// Learns from a run that has passed.
    pub(crate) fn learn(&mut self, job: &Job, options: &HuntOptions<'_>, summary: &mut Summary) -> io::Result<()> {
        let (visits, plan) = (job.visits()?, &job.experiment.plan);
        let run = Run { trace: &job.files.trace(), visits: &visits };
        match (&mut self.aimer, options.again) {
            (Some(aimer), _) if self.aimed.remove(&job.run) => {
                aimer.learn(run);
                summary.aimed += 1;
                return Ok(());
            }
            (None, Some(again)) if plan.steering == Steering::Plain => self.aimer = Some(again.aimer(run, options)),
            _ if plan.clock_divisor > summary.clock_divisor => return Ok(()),
            _ => {}
        }
        let stalled: Duration = job.made(&visits).iter().filter_map(Made::stall).sum();
        summary.longest_stall = summary.longest_stall.max(stalled);
        let stalled = stalled * plan.clock_divisor.unwrap_or(1);
        let running = job.elapsed().saturating_sub(stalled);
        self.time_stalled += stalled;
        self.time_running += running;
        summary.longest_run = summary.longest_run.max(running);
        self.knowledge.add_points(&job.chaos.process_points);
        self.least_cpu_us = self.least_cpu_us.into_iter().chain(job.chaos.cpu_us).min();
        self.is_mpi_job = job.is_mpi_job();
        if self.is_mpi_job {
            // A job has no plain strategy, so its first run has used a seed.
            self.next_seed = self.next_seed.wrapping_add(u64::from(self.next_seed == options.seed));
        } else if plan.steering == Steering::Plain || plan.steering == Steering::Stalls && stalled.is_zero() {
            self.longest_plain_run = self.longest_plain_run.max(Some(running));
            let earlier = std::mem::replace(&mut self.stalls.log, Log::new(visits, &job.files.trace()));
            self.stalls.log.compare_with(&earlier.visits);
            summary.longest_sleep = self.stalls.log.longest_sleep();
            summary.variations = self.stalls.log.variations();
        } else {
            self.stalls.log.compare_with(&visits);
        }
        Ok(())
    }

    /// Plans runs in which a second ends during a stall at the visit of `change`. The time of that visit varies.
    pub(crate) fn end_second_at(&mut self, change: Change, max_stall: Duration) {
        let length = max_stall.min(SECOND);
        let stall = Change { action: Action::EndSecond(length.as_nanos() as u64), ..change };
        let phase = Some(phase_before(self.stalls.log.time_until(change) + length / 2));
        self.urgent = vec![Experiment { phase, ..Experiment::default().with_changes(&[stall]) }; 2];
    }

    /// The number and the experiment of the next run.
    pub(crate) fn next(
        &mut self,
        options: &HuntOptions<'_>,
        summary: &mut Summary,
        shortest: Duration,
    ) -> (u64, Experiment) {
        self.runs += 1;
        let delay = (shortest * 2 + DELAY_MIN).min(options.timeout.saturating_sub(summary.longest_run) / 4);
        if self.runs == 1 || summary.clock_divisor.is_some() && self.longest_plain_run.is_none() {
            self.urgent.push(Experiment::of(Steering::Plain));
        }
        let mut seed = self.next_seed;
        let mut proposed = self.urgent.pop();
        while proposed.is_none() {
            let (generator, turn) = self.turns.next();
            seed = self.next_seed;
            proposed = self.propose(generator, turn, options, summary, delay);
        }
        let mut experiment = proposed.expect("the loop has ended");
        let plan = &mut experiment.plan;
        let is_aimed = self.aimed.contains(&self.runs);
        let divisor = plan.clock_divisor.max(summary.clock_divisor);
        let overtime = |time| time * OVERTIME_FACTOR * divisor.unwrap_or(1) + OVERTIME_MARGIN;
        plan.overtime = self.longest_plain_run.map_or(Duration::ZERO, overtime);
        plan.longest_run = summary.longest_run();
        plan.clock_divisor = divisor;
        if !is_aimed {
            plan.expected_points = self.knowledge.expected_points();
            // Rounding keeps noise from changing what a seed does.
            plan.switches = (self.least_cpu_us.unwrap_or(0) / CPU_US_PER_SWITCH).next_power_of_two();
            if !self.runs.is_multiple_of(RUNS_PER_RUN_WITH_TOOLS) {
                plan.spared.clone_from(&self.stalls.log.tools);
            }
        }
        // The seed chooses the points that are visits, so the aimed runs can use only the numbers from a run with theirs.
        let is_for_recipe = is_aimed || plan.steering == Steering::Plain && self.aimer.is_none();
        experiment.seed = options.again.filter(|_| is_for_recipe).map_or(seed, |again| again.recipe.seed);
        (self.runs, experiment)
    }

    fn propose(
        &mut self,
        generator: Generator,
        turn: u64,
        options: &HuntOptions<'_>,
        summary: &mut Summary,
        delay: Duration,
    ) -> Option<Experiment> {
        let has_few_schedules =
            self.longest_plain_run.is_some_and(|time| time > LONG_RUN || !self.stalls.log.has_threads());
        let plan = match generator {
            Generator::Seed if has_few_schedules && !turn.is_multiple_of(TURNS_PER_RARE_SEED) => return None,
            Generator::Seed => {
                self.next_seed = self.next_seed.wrapping_add(1);
                self.knowledge.plan(self.next_seed.wrapping_sub(1))
            }
            _ if self.is_mpi_job => return None,
            Generator::Recipe => return self.aimer.as_mut()?.next().inspect(|_| _ = self.aimed.insert(self.runs)),
            Generator::Candidate => self.knowledge.next_candidate(delay)?,
            Generator::OrderOfRaces => self.knowledge.next_order(self.next_seed)?,
            Generator::SleepAtRace => self.knowledge.next_sleep(delay)?,
            Generator::SlowerClocks if !self.stalls.log.visits.iter().any(stalls::is_timed) => return None,
            Generator::SlowerClocks => {
                return Some(Experiment::of(Steering::Plain).with_clock_divisor(self.slower_clocks?));
            }
            Generator::Plain => return Some(Experiment::of(Steering::Plain)),
            Generator::Vary(variation) if !options.variations.contains(&variation) => return None,
            Generator::EveryEndOfSecond if turn > 0 => return None,
            _ if self.time_stalled > self.time_running / 2 + STALLS_MARGIN => return None,
            _ => return self.stalls.draw(generator, options.max_stall, TRIES + self.runs / RUNS_PER_FURTHER_TRY),
        };
        // There are few delays, and each is tried only once.
        let is_exempt = matches!(plan.steering, Steering::Delay { .. });
        let chaos = Chaos { seed: self.next_seed.wrapping_sub(1), plan, ..Chaos::default() };
        let is_admitted = is_exempt || summary.strategies.admits(&chaos.strategy_name());
        is_admitted.then(|| Experiment { plan: chaos.plan, ..Experiment::default() })
    }
}

#[cfg(test)]
mod tests {
    use super::{Turns, WEIGHTS};

    #[test]
    fn each_generator_has_as_many_turns_in_a_round_as_its_weight() {
        let mut turns = Turns::default();
        for _ in 0..WEIGHTS.iter().map(|(_, weight)| weight).sum() {
            turns.next();
        }
        assert_eq!(turns.0, WEIGHTS.map(|(_, weight)| weight));
    }
}
