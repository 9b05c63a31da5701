//! Finds out whether a run has failed only because relive's cost used up one of the program's own time limits.
//!
//! A program can notice a limit by any reading of a clock, so only trials can tell. They repeat the run's seed, in turn as
//! it was and with clocks that are slower by the run's slowdown. Hints decide only whether the trials are made.

use super::files::RunFiles;
use super::job::{Job, RunPlan};
use super::launchers::Launchers;
use super::trials::Stop;
use super::{Failure, Found, HuntOptions, Made, Summary, native};
use relive_processes::launch::signals::BlockedSignals;
use relive_processes::launch::supervise::Outcome;
use relive_session::record::Plan;
use relive_sys::linux::constants::{SIGBUS, SIGSEGV};
use relive_sys::linux::syscall::number::{
    ALARM, CLOCK_GETTIME, GETTIMEOFDAY, SETITIMER, TIME, TIMER_SETTIME, TIMERFD_SETTIME,
};
use relive_trace::record::Record;
use relive_trace::recording::Recording;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;
use std::time::{Duration, Instant};

/// A run with less CPU time has cost no more than a busy machine delays any program.
const COST_MIN: Duration = Duration::from_millis(100);
/// A smaller slowdown is within what machines differ by.
const SLOWDOWN_MIN: f64 = 1.5;
const DIVISOR_MAX: f64 = 32.0;
/// The least slowdown that is assumed while no run has passed.
const UNPROVEN_DIVISOR: f64 = 16.0;
/// Slower clocks make each sleep longer, so this divisor is tried before a greater one.
const FIRST_DIVISOR: u32 = 4;
/// The cost is the cause if the seed fails this often as it was, in up to `ROUNDS` trials, and never with slower clocks.
const FAILURES_NEEDED: u32 = 2;
const ROUNDS: u32 = 3;
/// What programs print when a limit has expired, and how much of the end of their output is searched for it.
const HINTS: [&str; 7] = ["timeout", "timed out", "deadline", "elapsed", "exceeded", "too long", "too slow"];
const OUTPUT_BYTES: u64 = 1 << 20;
const CALLS_OF_TIME: [usize; 7] = [CLOCK_GETTIME, GETTIMEOFDAY, TIME, ALARM, SETITIMER, TIMER_SETTIME, TIMERFD_SETTIME];

/// relive can't tell whether its own cost has caused a failure.
#[derive(Clone, Copy, Debug, Default)]
pub struct Doubt {
    /// How many times slower than a native run the failed one was, if there was time to measure that.
    pub slowdown: Option<f64>,
}

/// What has caused a failure.
#[derive(Clone, Copy, Debug)]
pub(super) enum Cause {
    Program,
    /// The run passes with clocks that are this many times slower.
    OwnCost(u32),
    Unknown(Doubt),
}

/// The trials for one failed run.
pub(super) struct Trials<'a> {
    pub(super) options: &'a HuntOptions<'a>,
    pub(super) found: &'a Found,
    pub(super) deadline: Option<Instant>,
    pub(super) launchers: &'a mut Launchers,
    pub(super) blocked: &'a BlockedSignals,
}

/// The last bytes of a run's `output`.
pub(super) fn end_of(output: &Path) -> io::Result<Vec<u8>> {
    let mut file = File::open(output)?;
    file.seek(SeekFrom::Start(file.metadata()?.len().saturating_sub(OUTPUT_BYTES)))?;
    let mut bytes = Vec::new();
    file.take(OUTPUT_BYTES).read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn has_hint(output: &Path) -> io::Result<bool> {
    let bytes = end_of(output)?.to_ascii_lowercase();
    Ok(HINTS.iter().any(|hint| memchr::memmem::find(&bytes, hint.as_bytes()).is_some()))
}

/// Whether a process has read a clock, started a timer, or made a call that can have a time limit.
pub(super) fn depends_on_time(trace: &Path) -> bool {
    let is_of_time = |number: usize| {
        CALLS_OF_TIME.contains(&number) || relive_syscall_table::find(number).is_some_and(|row| row.timeout.is_some())
    };
    let Ok(recording) = Recording::open(trace) else { return false };
    let mut entries = recording.threads().flat_map(|thread| thread.entries());
    entries.any(|entry| matches!(entry.record, Record::Call { number, .. } if is_of_time(number.into())))
}

impl Trials<'_> {
    /// `summary` describes the runs that have passed. No error may lose the failure, so each leaves the cause unknown.
    pub(super) fn cause(&mut self, summary: &Summary) -> Cause {
        if !self.is_suspect(summary) || self.needs_its_changes() {
            return Cause::Program;
        }
        let slowdown = match self.slowdown() {
            Ok(Some(slowdown)) => slowdown,
            Ok(None) => return Cause::Program,
            Err(_) => return Cause::Unknown(Doubt::default()),
        };
        let unknown = Cause::Unknown(Doubt { slowdown: Some(slowdown) });
        // A longer trial could not tell a livelock from slowness either.
        if self.found.failure == Failure::Timeout {
            return unknown;
        }
        // Code that runs for the first time is far slower than the run as a whole, and no run has met the limit yet.
        let least = if summary.passed == 0 { UNPROVEN_DIVISOR } else { 0.0 };
        let divisor = slowdown.clamp(least, DIVISOR_MAX);
        if divisor < SLOWDOWN_MIN * f64::from(self.found.plan.clock_divisor.unwrap_or(1)) {
            return Cause::Program;
        }
        self.compare(divisor.ceil() as u32).ok().flatten().unwrap_or(unknown)
    }

    fn cpu_time(&self) -> Duration {
        Duration::from_micros(self.found.chaos.cpu_us.unwrap_or(0))
    }

    fn is_suspect(&self, summary: &Summary) -> bool {
        let found = self.found;
        match found.failure {
            Failure::Deadlock | Failure::Race => false,
            Failure::Ended(Outcome::Killed(signal)) if [SIGSEGV, SIGBUS].contains(&signal.cast_unsigned()) => false,
            Failure::Timeout => found.chaos.was_busy && found.plan.overtime.is_zero(),
            Failure::Ended(_) | Failure::Check(_) => {
                let is_slowest = self.cpu_time() > summary.most_cpu_time;
                let has_hint = || found.output.iter().any(|path| has_hint(path).unwrap_or(true));
                self.cpu_time() >= COST_MIN && (is_slowest || has_hint()) && depends_on_time(&found.trace)
            }
        }
    }

    /// Makes a native run. Returns `None` if that fails too.
    fn slowdown(&self) -> Result<Option<f64>, Stop> {
        let Some(native) = native::run_program(self.options, self.deadline, self.blocked)? else { return Ok(None) };
        // The first ratio misses that the threads no longer run in parallel, and sleeps dilute the second.
        let of_cpu_time = self.cpu_time().div_duration_f64(native.cpu_time);
        let of_wall_time = self.found.elapsed.div_duration_f64(native.elapsed);
        Ok(Some(of_cpu_time.max(of_wall_time)))
    }

    fn compare(&mut self, divisor_max: u32) -> Result<Option<Cause>, Stop> {
        let mut divisor = divisor_max.min(FIRST_DIVISOR * self.found.plan.clock_divisor.unwrap_or(1));
        let mut failures = 0;
        for round in 1..=ROUNDS {
            while self.fails(Some(divisor))? {
                if divisor == divisor_max {
                    return Ok(Some(Cause::Program));
                }
                divisor = divisor_max;
            }
            failures += u32::from(self.fails(self.found.plan.clock_divisor)?);
            if failures == FAILURES_NEEDED {
                return Ok(Some(Cause::OwnCost(divisor)));
            }
            if failures + ROUNDS - round < FAILURES_NEEDED {
                break;
            }
        }
        Ok(None)
    }

    /// Removes the saved caches that the failed run did not have, with which a trial would cost less.
    fn remove_newer_caches(&self) -> io::Result<()> {
        for entry in std::fs::read_dir(self.options.scratch)? {
            let entry = entry?;
            let is_cache = entry.file_name().as_encoded_bytes().starts_with(b"code-");
            if is_cache && entry.metadata()?.modified()? > self.found.started {
                std::fs::remove_file(entry.path())?;
            }
        }
        Ok(())
    }

    fn fails(&mut self, clock_divisor: Option<u32>) -> Result<bool, Stop> {
        self.fails_with(clock_divisor, &self.found.made)
    }

    /// Whether the run passes at the same cost without its stalls and variations.
    fn needs_its_changes(&mut self) -> bool {
        !self.found.made.is_empty() && matches!(self.fails_with(self.found.plan.clock_divisor, &[]), Ok(false))
    }

    fn fails_with(&mut self, clock_divisor: Option<u32>, made: &[Made]) -> Result<bool, Stop> {
        self.remove_newer_caches()?;
        let plan = RunPlan {
            run: self.found.run,
            files: RunFiles(self.options.scratch.join("own-cost")),
            seed: self.found.chaos.seed,
            plan: Plan { clock_divisor, ..self.found.plan.clone() },
            timeout: self.options.timeout,
            script: &[],
            given: None,
            changes: self.found.plan.steering.is_plain().then(|| made.iter().map(|made| made.change).collect()),
        };
        let mut job = Job::start(self.options, &plan, self.launchers, self.blocked)?;
        let failure = job.finish(self.options, self.launchers, self.blocked, self.deadline)?;
        log::debug!("a trial with the clock divisor {clock_divisor:?} has the failure {failure:?}");
        job.remove_files();
        Ok(failure.is_some())
    }
}
