//! The oracle of a real shrinking: records the program under a given schedule, and compares its failure with the hunt's.

use super::again::Aimed;
use super::files::RunFiles;
use super::job::{Job, RunPlan};
use super::launchers::Launchers;
use super::phase::{fraction, phase_of};
use super::script::Given;
use super::trials::{Files, Observed, Schedule, Stop, Verdict};
use super::{Failure, Found, HuntOptions, Summary, edits};
use relive_processes::launch::signals::BlockedSignals;
use relive_processes::launch::supervise::Outcome;
use relive_session::record::{Plan, Steering};
use relive_store::failure::failed_process;
use relive_trace::manifest::Manifest;
use relive_trace::recording::Recording;
use relive_trace::script::{ThreadRun, source};
use relive_trace::stalls::{Change, Visit};
use std::collections::HashMap;
use std::ffi::OsString;
use std::io;
use std::path::Path;
use std::time::{Duration, Instant, SystemTime};

/// A trial counts as hung after this many times the longest passing run, plus the margin. Many trials of a hang would
/// otherwise take a minute each.
const TRIAL_FACTOR: u32 = 10;
/// The same if the failure is no hang, so that a wrong guess only loses a trial.
const TRIAL_FACTOR_WITHOUT_HANG: u32 = 4;
const TRIAL_MARGIN: Duration = Duration::from_secs(2);
/// A thread that is held back waits for as long as a run takes, within these limits.
const DELAY_MIN: Duration = Duration::from_millis(20);
const DELAY_MAX: Duration = Duration::from_millis(200);

/// What two failures must have in common besides their kind: the program's name, how it ended, and the instruction of its
/// crash. The program's folder may be a temporary one.
#[derive(Debug, Default, PartialEq, Eq)]
struct Signature(Option<OsString>, Option<Outcome>, Option<u64>);

/// The number of the process that failed in `trace`, and how.
fn signature(trace: &Path) -> Option<(u32, Signature)> {
    let recording = Recording::open(trace).ok()?;
    let failed = failed_process(&recording, trace)?;
    let crash = recording.processes().find(|process| process.index == failed.number)?.fatal_signal;
    let name = failed.program.and_then(|path| path.file_name().map(OsString::from));
    Some((failed.number, Signature(name, failed.outcome, crash.map(|crash| crash.instruction))))
}

/// Whether a deadlock is seen before the time limit depends on the machine.
fn is_hang(failure: Failure) -> bool {
    matches!(failure, Failure::Deadlock | Failure::Timeout)
}

/// The inputs of a trial that are not left to chance.
#[derive(Clone, Debug)]
pub(super) struct Inputs {
    pub(super) given: Option<Given>,
    /// As in [`Plan::random`].
    pub(super) at_random: Option<String>,
}

/// A finished trial without a script.
#[derive(Debug)]
pub(super) struct Logged {
    pub(super) verdict: Verdict,
    pub(super) visits: Vec<Visit>,
    pub(super) files: Files,
}

pub(super) struct Recorder<'a> {
    pub(super) options: &'a HuntOptions<'a>,
    pub(super) found: &'a Found,
    signature: Signature,
    /// What is the same in all trials.
    pub(super) plan: Plan,
    /// Those of the trials that shrink a schedule.
    pub(super) inputs: Inputs,
    /// If set, each trial starts when the wall clock is this far into a second.
    pub(super) phase: Option<Duration>,
    /// No trial goes on beyond this time.
    pub(super) deadline: Option<Instant>,
    launchers: Launchers,
    blocked: BlockedSignals,
    pub(super) trials: u64,
    on_run: &'a mut dyn FnMut(),
    /// The number of the process that failed in the hunt's run.
    pub(super) failed_process: u32,
}

impl<'a> Recorder<'a> {
    pub(super) fn new(
        options: &'a HuntOptions<'a>,
        found: &'a Found,
        summary: &Summary,
        deadline: Option<Instant>,
        on_run: &'a mut dyn FnMut(),
    ) -> io::Result<Self> {
        let (failed_process, signature) = signature(&found.trace).unwrap_or_default();
        let at_random = Manifest::read(&found.trace).ok().and_then(|manifest| Some(manifest.start?.random));
        let nearest = edits::nearest_process(found.thread_runs.as_deref().unwrap_or_default(), failed_process);
        let given = nearest.map(|process_key| Given::of(&found.inputs, process_key, (0..source::COUNT).collect()));
        let longest_run = summary.longest_run();
        Ok(Self {
            options,
            found,
            signature,
            plan: Plan { longest_run, clock_divisor: found.plan.clock_divisor, ..Plan::default() },
            inputs: Inputs { given, at_random },
            phase: None,
            deadline,
            launchers: Launchers::default(),
            blocked: BlockedSignals::new()?,
            trials: 0,
            on_run,
            failed_process,
        })
    }

    /// What the process that has failed got from `sources` in the hunt's run.
    pub(super) fn inputs_from(&self, sources: &[usize]) -> Inputs {
        let process_key = self.found.process_keys.get(self.failed_process as usize);
        let given = process_key.map(|&key| Given::of(&self.found.inputs, key, sources.to_vec()));
        Inputs { given, at_random: self.inputs.at_random.clone() }
    }

    /// The random bytes of each other process that has read some, the latest reader first.
    pub(super) fn random_inputs_of_others(&self) -> Vec<Inputs> {
        let Found { process_keys, inputs, .. } = self.found;
        let tag = |key: u64| source::tag(key, source::RANDOM);
        let mut keys: HashMap<u64, u64> = process_keys.iter().map(|&key| (tag(key), key)).collect();
        process_keys.get(self.failed_process as usize).and_then(|&key| keys.remove(&tag(key)));
        let readers = inputs.iter().rev().filter_map(|[tag, _]| keys.remove(tag));
        let given = readers.map(|key| Given::of(inputs, key, vec![source::RANDOM]));
        // glibc's `malloc` reads one word in every program.
        let own = given.filter(|given| given.readings.len() > 1);
        own.map(|given| Inputs { given: Some(given), at_random: self.inputs.at_random.clone() }).collect()
    }

    /// Makes a trial that logs its visits.
    pub(super) fn log(&mut self, steering: Steering, inputs: &Inputs, changes: &[Change]) -> Result<Logged, Stop> {
        let (verdict, job) = self.run(Plan { steering, ..self.plan.clone() }, inputs, &[], Some(changes.to_vec()))?;
        log::debug!(
            "a trial with {steering:?} and {} changes, first {:?}: {verdict:?}",
            changes.len(),
            changes.first()
        );
        Ok(Logged { verdict, visits: job.visits()?, files: Files(Some(job.files.clone())) })
    }

    /// Makes a trial from a recipe alone, with none of the failed run's inputs.
    pub(super) fn aim(&mut self, Aimed { plan, changes }: Aimed) -> Result<Logged, Stop> {
        let plan = Plan { longest_run: self.plan.longest_run, clock_divisor: self.plan.clock_divisor, ..plan };
        let (verdict, job) = self.run(plan, &Inputs { given: None, at_random: None }, &[], Some(changes))?;
        log::debug!("an aimed trial with {:?}: {verdict:?}", job.plan.steering);
        Ok(Logged { verdict, visits: job.visits()?, files: Files(Some(job.files.clone())) })
    }

    /// Makes trial number `run` of those that shrink a schedule.
    pub(super) fn record(&mut self, run: u64, schedule: Schedule<'_>) -> Result<Observed, Stop> {
        let mut accesses = Vec::new();
        let steering = match schedule {
            Schedule::Delay { ip, passing } => {
                accesses.push(ip);
                Steering::Delay { passing, time: self.plan.longest_run.unwrap_or_default().min(DELAY_MAX) + DELAY_MIN }
            }
            Schedule::Script(_) => Steering::Script,
            Schedule::Random => Steering::OtherSeed(self.options.seed.wrapping_add(run - 1)),
        };
        let plan = Plan { accesses, steering, ..self.plan.clone() };
        let (verdict, job) = self.run(plan, &self.inputs.clone(), schedule.script(), None)?;
        Ok(Observed { verdict, log: job.thread_runs()?, files: Files(Some(job.files.clone())) })
    }

    fn run(
        &mut self,
        plan: Plan,
        inputs: &Inputs,
        script: &[ThreadRun],
        changes: Option<Vec<Change>>,
    ) -> Result<(Verdict, Job), Stop> {
        if self.trials == super::RUNS_MAX {
            return Err(Stop::OutOfTime);
        }
        self.trials += 1;
        let plan = RunPlan {
            run: self.trials,
            files: RunFiles(self.options.scratch.join(format!("trial-{}", self.trials))),
            seed: self.found.chaos.seed,
            plan: Plan { random: inputs.at_random.clone(), ..plan },
            given: inputs.given.as_ref(),
            timeout: self.timeout(),
            script,
            changes,
        };
        if let Some(phase) = self.phase {
            std::thread::sleep(fraction(Duration::from_secs(1).saturating_sub(phase_of(SystemTime::now())) + phase));
        }
        let mut job = Job::start(self.options, &plan, &mut self.launchers, &self.blocked)?;
        let failure = job.finish(self.options, &mut self.launchers, &self.blocked, self.deadline)?;
        let verdict = failure.map_or(Verdict::Passes, |failure| self.judge(failure, &plan.files.trace()));
        if failure.is_none() && self.plan.longest_run.is_none() {
            self.plan.longest_run = Some(job.elapsed());
        }
        (self.on_run)();
        Ok((verdict, job))
    }

    fn timeout(&self) -> Duration {
        let Some(longest) = self.plan.longest_run else { return self.options.timeout };
        let time = if is_hang(self.found.failure) {
            longest * TRIAL_FACTOR
        } else {
            longest.max(self.found.elapsed) * TRIAL_FACTOR_WITHOUT_HANG
        };
        self.options.timeout.min(time + TRIAL_MARGIN)
    }

    /// Gives `step` half of the time that is left, because a later step may have the answer.
    pub(super) fn with_half_the_time<T>(
        &mut self,
        step: impl FnOnce(&mut Self) -> Result<Option<T>, Stop>,
    ) -> Result<Option<T>, Stop> {
        let now = Instant::now();
        let whole = self.deadline;
        self.deadline = whole.map(|end| now + end.saturating_duration_since(now) / 2);
        let result = step(self);
        self.deadline = whole;
        if matches!(result, Err(Stop::OutOfTime)) { Ok(None) } else { result }
    }

    fn judge(&self, failure: Failure, trace: &Path) -> Verdict {
        let is_same_kind = failure == self.found.failure || is_hang(failure) && is_hang(self.found.failure);
        let is_same = is_same_kind && signature(trace).unwrap_or_default().1 == self.signature;
        if is_same { Verdict::Fails } else { Verdict::FailsDifferently }
    }
}
