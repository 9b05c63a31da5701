//! Compares recorded runs with native ones, so that relive neither causes a failure nor hides one.
//!
//! A program can notice relive's cost by any reading of a clock, so only trials can tell whether that has made it fail.

use super::Hunt;
use crate::experiments::identity::Identity;
use crate::experiments::minimise::least;
use crate::experiments::sequential::sides;
use crate::experiments::{Experiment, Stop, Trials, Verdict};
use crate::runs::job::{Job, Progress};
use crate::runs::wait_for;
use crate::{Catch, Doubt, Failure, Found, HuntError};
use relive_processes::launch::supervise::Outcome;
use relive_session::record::Steering;
use relive_sys::linux::constants::{SIGBUS, SIGSEGV};
use relive_sys::linux::syscall::number::{
    ALARM, CLOCK_GETTIME, GETTIMEOFDAY, SETITIMER, TIME, TIMER_SETTIME, TIMERFD_SETTIME,
};
use relive_trace::record::Record;
use relive_trace::recording::Recording;
use relive_trace::stalls::Action;
use std::io;
use std::rc::Rc;
use std::time::{Duration, Instant};

/// One native run follows so many passing ones, and four times as many once there have been enough.
const RUNS_PER_NATIVE_RUN: u64 = 4;
/// Where runs go in parallel, the native ones get at most one part in this many of the hunt's time.
const TIME_PARTS: u32 = 16;
/// So many runs miss a failure of every second one with a probability of under 1 %.
const ENOUGH_NATIVE_RUNS: usize = 7;
/// A run with less CPU time has cost no more than a busy machine delays any program. With more, reported trials decide.
const COST_MIN: Duration = Duration::from_millis(100);
/// A smaller slowdown is within what machines differ by.
const SLOWDOWN_MIN: f64 = 1.5;
/// Slower clocks make each sleep longer, so the first divisor is tried before a greater one. Code that runs for the
/// first time is far slower than the run as a whole, so the second is tried at least while no run has passed.
const DIVISORS: [f64; 3] = [4.0, 16.0, 32.0];
/// The clocks stay slower if they were needed for more than one run in this many, because the trials cost more then.
const RUNS_PER_TOO_SLOW_RUN: u64 = 8;
/// A refusal is taken for the cause of a failure if this many further seeds fail too. Many programs only probe for a
/// call such as `io_uring_setup`, and pass without it.
const FURTHER_SEEDS: u64 = 4;
const CALLS_OF_TIME: [usize; 7] = [CLOCK_GETTIME, GETTIMEOFDAY, TIME, ALARM, SETITIMER, TIMER_SETTIME, TIMERFD_SETTIME];

/// How a native run has ended, and what it has cost.
#[derive(Clone, Debug)]
pub(super) struct NativeRun {
    identity: Identity,
    cpu_time: Duration,
    elapsed: Duration,
}

/// What has caused a failure.
enum Blame {
    Program,
    /// The run passes with clocks that are this many times slower.
    OwnCost(u32),
    /// With the slowdown, if that was measured.
    Unknown(Option<f64>),
}

impl Found {
    /// Whether a process has read a clock, started a timer, or made a call that can have a time limit.
    pub(crate) fn depends_on_time(&self) -> bool {
        let has_limit = |number| relive_syscall_table::find(number).is_some_and(|row| row.timeout.is_some());
        let is_of_time = |number: usize| CALLS_OF_TIME.contains(&number) || has_limit(number);
        let Ok(recording) = Recording::open(&self.trace) else { return false };
        let mut entries = recording.threads().flat_map(|thread| thread.entries());
        entries.any(|entry| matches!(entry.record, Record::Call { number, .. } if is_of_time(number.into())))
    }

    pub(super) fn skips_seconds(&self) -> bool {
        self.experiment.changes.iter().any(|change| change.action == Action::SkipSecond)
    }

    fn may_be_own_cost(&self) -> bool {
        match self.failure {
            Failure::Deadlock | Failure::Race => false,
            Failure::Ended(Outcome::Killed(signal)) if [SIGSEGV, SIGBUS].contains(&signal.cast_unsigned()) => false,
            Failure::Timeout => self.chaos.was_busy && self.experiment.plan.overtime.is_zero(),
            Failure::Ended(_) | Failure::Check(_) => self.cpu_time() >= COST_MIN && self.depends_on_time(),
        }
    }
}

impl Hunt<'_> {
    /// These go one at a time, since they are about time or about company.
    pub(super) fn trials_until<'a>(&'a self, found: &'a Found, deadline: Option<Instant>) -> Trials<'a> {
        let catch = Catch { options: self.options, summary: &self.summary, found, on_trial: &|| {} };
        catch.trials(deadline, &self.blocked).one_at_a_time()
    }

    /// Names a run that is dropped, and its failure.
    pub(super) fn phrase_for(&self, found: &Found) -> String {
        format!("run {}, which {}", found.run, found.identity.describe(&self.summary.usual))
    }

    fn trials<'a>(&'a self, found: &'a Found) -> Trials<'a> {
        self.trials_until(found, self.budget.deadline())
    }

    /// Makes native runs until there are `count`, or one has failed as `found` has. Returns whether one has.
    fn fails_natively(&mut self, found: &Found, count: usize) -> Result<bool, Stop> {
        while !self.native_runs.iter().any(|run| run.identity.is_like(&found.identity, &self.summary.usual)) {
            if self.native_runs.len() >= count {
                return Ok(false);
            }
            if self.budget.time_left().is_zero() {
                return Err(Stop::OutOfTime);
            }
            self.run_natively()?;
        }
        Ok(true)
    }

    /// Makes a native run while no other is going. Once it has started, it may finish.
    fn run_natively(&mut self) -> Result<(), Stop> {
        self.jobs = vec![Job::native(self.options, &mut self.launchers, &self.blocked)?];
        loop {
            wait_for(self.jobs.iter(), &self.blocked).or_else(|stop| self.finish_jobs().and(Err(stop)))?;
            let progress = self.jobs[0].advance(self.options, &mut self.launchers, &self.blocked)?;
            if !matches!(progress, Progress::Busy) {
                let job = self.jobs.remove(0);
                return Ok(self.after_native_run(&job, &progress)?);
            }
        }
    }

    pub(super) fn after_native_run(&mut self, job: &Job, progress: &Progress) -> io::Result<()> {
        let failure = if let Progress::Failed(failure) = progress { Some(*failure) } else { None };
        let cpu_time = Duration::from_micros(job.chaos.cpu_us.unwrap_or(0).max(1));
        let mut run = NativeRun { identity: job.identity(failure)?, cpu_time, elapsed: job.elapsed() };
        job.files.remove();
        self.summary.native_runs += 1;
        if failure.is_some() {
            self.summary.native_failures.push(run.identity.describe(&self.summary.usual));
            // relive's cost may keep the recorded runs from that failure.
            let slowdown = self.summary.most_cpu_time.div_duration_f64(run.cpu_time);
            self.planner.slower_clocks = Some(slowdown.clamp(DIVISORS[0], DIVISORS[2]) as u32);
        } else {
            self.summary.usual.add(&std::mem::take(&mut run.identity));
        }
        self.native_runs.push(run);
        Ok(())
    }

    pub(super) fn is_native_run_due(&self) -> bool {
        let made = self.native_runs.len();
        let periods = made + 1 + 3 * (made + 1).saturating_sub(ENOUGH_NATIVE_RUNS);
        // It goes alone, so it keeps all other jobs waiting.
        let spent: Duration = self.native_runs.iter().map(|run| run.elapsed).sum();
        let is_affordable = self.summary.capacity.most() == 1 || spent * TIME_PARTS <= self.budget.elapsed();
        self.summary.passed >= RUNS_PER_NATIVE_RUN * periods as u64
            && is_affordable
            && !self.budget.time_left().is_zero()
    }

    /// Returns the failed run, unless relive has caused the failure. `refusal` names a call that relive has refused it.
    pub(super) fn unless_own_doing(&mut self, found: Found, refusal: Option<String>) -> Result<Option<Found>, Stop> {
        // No error may lose the failure. Trials would lack the holds of a recipe, which the report names.
        let is_suspect = self.summary.holds.is_empty() && found.may_be_own_cost();
        let doubt = match if is_suspect { self.blame(&found).unwrap_or(Blame::Unknown(None)) } else { Blame::Program } {
            Blame::Program => None,
            Blame::Unknown(slowdown) => Some(Doubt { slowdown }),
            Blame::OwnCost(divisor) => {
                self.too_slow.push(found.identity);
                self.summary.too_slow += 1;
                if self.summary.too_slow * RUNS_PER_TOO_SLOW_RUN > self.summary.passed {
                    self.summary.clock_divisor = Some(divisor);
                }
                return Ok(None);
            }
        };
        match refusal {
            Some(refusal) if self.summary.passed == 0 && self.fails_only_when_recorded(&found).unwrap_or(false) => {
                Err(HuntError::Refused(refusal).into())
            }
            _ => Ok(Some(Found { doubt, ..found })),
        }
    }

    /// No machine skips seconds, so that failure is no finding. It shows the reading before which to try a stall.
    pub(super) fn follow_skipped_seconds(&mut self, found: &Found) -> Result<(), Stop> {
        self.summary.skipped_seconds = Some(self.phrase_for(found));
        let skips = &found.experiment.changes;
        let last_needed = self.trials(found).within(0.5, u64::from(usize::BITS), |trials| {
            let prefix = |last| found.plain().with_changes(&skips[..=last]);
            least(trials, skips.len() - 1, prefix, |trials, _, prefix| trials.has(prefix, Verdict::Fails))
        })?;
        last_needed.inspect(|&index| self.planner.end_second_at(skips[index], self.options.max_stall));
        Ok(())
    }

    fn fails_only_when_recorded(&mut self, found: &Found) -> Result<bool, Stop> {
        self.run_natively()?;
        let mut trials = self.trials(found);
        for step in 1..=FURTHER_SEEDS {
            let seed = found.chaos.seed.wrapping_add(step);
            let experiment = Experiment { seed, ..found.plain().steered(Steering::Seed) };
            if !self.summary.native_failures.is_empty() || trials.has(&experiment, Verdict::Passes)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn blame(&mut self, found: &Found) -> Result<Blame, Stop> {
        let needs_its_changes = !found.made.is_empty() && self.trials(found).has(&found.plain(), Verdict::Passes)?;
        if needs_its_changes || self.fails_natively(found, 1)? {
            return Ok(Blame::Program);
        }
        // The first ratio misses that the threads no longer run in parallel, and sleeps dilute the second.
        let NativeRun { cpu_time, elapsed, .. } = self.native_runs[0];
        let slowdown = found.cpu_time().div_duration_f64(cpu_time).max(found.elapsed.div_duration_f64(elapsed));
        let present = f64::from(found.experiment.plan.clock_divisor.unwrap_or(1));
        // A longer trial could not tell a livelock from slowness either.
        if found.failure == Failure::Timeout {
            return Ok(Blame::Unknown(Some(slowdown)));
        } else if slowdown.min(DIVISORS[2]) < SLOWDOWN_MIN * present {
            return Ok(Blame::Program);
        }
        let most = slowdown.clamp(if self.summary.passed == 0 { DIVISORS[1] } else { 0.0 }, DIVISORS[2]).ceil();
        let mut divisors = vec![most.min(DIVISORS[0] * present) as u32, most as u32];
        divisors.dedup();
        Ok(match self.by_slower_clocks(found, &divisors).unwrap_or(Blame::Unknown(None)) {
            Blame::OwnCost(_) if self.fails_natively(found, ENOUGH_NATIVE_RUNS)? => Blame::Program,
            // A run that has cost more than this one has met the program's limits.
            Blame::Unknown(_) if found.cpu_time() <= self.summary.most_cpu_time => Blame::Program,
            Blame::Unknown(_) => Blame::Unknown(Some(slowdown)),
            blame => blame,
        })
    }

    /// Looks for the first of `divisors` that removes the failure.
    fn by_slower_clocks(&self, found: &Found, divisors: &[u32]) -> Result<Blame, Stop> {
        let mut trials = self.trials(found);
        for &divisor in divisors {
            let slower = found.experiment.with_clock_divisor(divisor);
            self.remove_newer_caches(found)?;
            if trials.has(&slower, Verdict::Fails)? {
                continue;
            }
            if self.too_slow.iter().any(|known| known.is_like(&found.identity, &self.summary.usual)) {
                return Ok(Blame::OwnCost(divisor));
            }
            let mut has_failed = false;
            let mut made = 0;
            let evidence = trials.compare_by(None, sides(&found.experiment, &slower), |trials, experiment| {
                self.remove_newer_caches(found)?;
                let trial = trials.run(experiment)?;
                made += 1;
                // A limit that the cost exceeds does not need much luck, and the user is waiting.
                has_failed |= trial.verdict == Verdict::Fails;
                if made > 1 && !has_failed { Err(Stop::OutOfTime) } else { Ok(Rc::new(trial)) }
            })?;
            match evidence {
                Some(evidence) if !evidence.is_confirmed => return Ok(Blame::Unknown(None)),
                Some(evidence) if evidence.tally.without.failed == 0 => return Ok(Blame::OwnCost(divisor)),
                _ => {}
            }
        }
        Ok(Blame::Program)
    }

    /// Removes the saved caches that the failed run did not have, with which a trial would cost less.
    fn remove_newer_caches(&self, found: &Found) -> io::Result<()> {
        for entry in std::fs::read_dir(self.options.scratch)? {
            let entry = entry?;
            if entry.file_name().as_encoded_bytes().starts_with(b"code-")
                && entry.metadata()?.modified()? > found.started
            {
                std::fs::remove_file(entry.path())?;
            }
        }
        Ok(())
    }
}
