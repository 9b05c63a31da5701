//! One run of a hunt: a recording or native run, the user's check, then perhaps a race analysis, each a child process.

pub(crate) mod ending;
mod verdict;

use super::company::{Presence, runs_under_way};
use super::files::RunFiles;
use super::footprint::Shared;
use super::launchers::{Launcher, Launchers, Reply, Request, Seat};
use super::script::{Script, stall_file, visits_in};
use super::shared_file::SharedFile;
use crate::experiments::Experiment;
use crate::experiments::changes::{self, Made, SECOND, phase_before, phase_of};
use crate::experiments::identity::Identity;
use crate::{Failure, Findings, Found, HuntError, HuntOptions};
use relive_processes::launch::signals::BlockedSignals;
use relive_processes::launch::supervise::{Outcome, SupervisedChild};
use relive_processes::leftovers::{GRACE, kill_descendants, kill_group};
use relive_processes::syscalls::cpu_time;
use relive_processes::wrapper;
use relive_session::record::{Plan, Steering};
use relive_store::failure::failed_process;
use relive_trace::footprint::reader::Footprint;
use relive_trace::manifest::{Chaos, Manifest};
use relive_trace::recording::Recording;
use relive_trace::script::ThreadRun;
use relive_trace::stalls::{Kind, Visit};
use rustix::process::Signal;
use std::fs::{self, File};
use std::io;
use std::os::fd::BorrowedFd;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::rc::Rc;
use std::time::{Duration, Instant, SystemTime};

/// A run may start this much after its phase of the wall clock, so that several share a second. Later ones wait.
const PHASE_TOLERANCE: Duration = Duration::from_millis(30);

/// What the race detector looks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Analysis {
    Races,
    /// The accesses that might race if locks were taken in another order.
    Candidates,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Record,
    Native,
    /// The run has passed so far. Its check waits until nothing else is under way, because relive can't see what it does.
    BeforeCheck,
    Check,
    Analysis(Analysis),
}

/// What has become of a run.
#[derive(Debug)]
pub(crate) enum Progress {
    Busy,
    Passed,
    Failed(Failure),
    /// It can't count, because it had company. All runs must be withdrawn, since the others may have noticed it.
    Shares(Shared, Option<Failure>),
    Analysed(Analysis, Findings),
}

/// A run that has not been judged yet. Dropping it ends its processes.
#[derive(Debug)]
pub(crate) struct Job {
    pub(crate) run: u64,
    pub(crate) files: RunFiles,
    pub(crate) experiment: Experiment,
    stage: Stage,
    /// `None` between stages.
    worker: Option<Worker>,
    /// `None` once the run has been judged.
    seat: Option<Seat>,
    /// Present while the program or its check is under way.
    presence: Option<Presence>,
    /// It may have company, so it may change only what it has made.
    is_guarded: bool,
    /// That of the finished recording, if it has one.
    pub(crate) footprint: Option<Footprint>,
    /// The number of runs that have overlapped it.
    pub(crate) beside: usize,
    /// A file that it has left for its check, which the checks of other runs would find too.
    pub(crate) left_for_check: Option<Shared>,
    pub(crate) is_native: bool,
    was_cut_short: bool,
    pub(crate) started: Instant,
    /// How long the recording has taken, and then how long the check has waited.
    recording_time: Duration,
    waiting_time: Duration,
    /// When the current stage is ended. A recording has its own timeout.
    deadline: Option<Instant>,
    pub(crate) chaos: Chaos,
    /// That of the finished recording. An MPI job has one for each rank instead.
    manifest: Option<Manifest>,
    script: Option<Script>,
    stalls: Option<Rc<SharedFile>>,
}

/// The process that does a job's current stage.
#[derive(Debug)]
enum Worker {
    Launcher(Launcher),
    /// The native run, the check, or an analysis.
    Other(SupervisedChild),
}

impl Job {
    fn new(run: u64, files: RunFiles, seat: Seat) -> Self {
        Self {
            run,
            files,
            experiment: Experiment::default(),
            stage: Stage::Record,
            worker: None,
            seat: Some(seat),
            presence: None,
            is_guarded: false,
            footprint: None,
            beside: 0,
            left_for_check: None,
            is_native: false,
            was_cut_short: false,
            started: Instant::now(),
            recording_time: Duration::ZERO,
            waiting_time: Duration::ZERO,
            deadline: None,
            chaos: Chaos::default(),
            manifest: None,
            script: None,
            stalls: None,
        }
    }

    /// Starts the recording of the run with this number and these files. Unless it `is_guarded`, it must stay alone.
    pub(crate) fn start(
        options: &HuntOptions<'_>,
        (run, files): (u64, RunFiles),
        experiment: Experiment,
        (timeout, is_guarded): (Duration, bool),
        launchers: &mut Launchers,
        blocked: &BlockedSignals,
    ) -> Result<Self, HuntError> {
        let Experiment { seed, plan, script, changes, given, phase } = &experiment;
        let script = options.logs_thread_runs.then(|| Script::new(script, given.as_ref())).transpose()?;
        let has_visits =
            plan.steering.is_plain() || matches!(plan.steering, Steering::Holds(_) | Steering::DelayedStores(_));
        let stalls = stall_file(has_visits.then_some(changes))?.map(Rc::new);
        stalls.iter().try_for_each(|log| launchers.company.join((log, &files), is_guarded, options))?;
        let request = Request {
            trace: files.trace().into(),
            output: files.output().map(Into::into),
            hunt: std::process::id(),
            seed: *seed,
            timeout,
            plan: Plan { stall_time: changes::total(changes), ..plan.clone() },
        };
        let mut seat = launchers.take(options)?;
        let delay = phase.map(|phase| phase_before(phase_of(SystemTime::now()) + phase_before(phase)));
        delay.filter(|&delay| delay + PHASE_TOLERANCE < SECOND).inspect(|&delay| std::thread::sleep(delay));
        let shared = [script.as_ref().map(|script| &script.0), stalls.as_deref()];
        let launcher = seat.record(options, request, shared, blocked)?;
        let mut job = Self::new(run, files, seat);
        (job.presence, job.is_guarded) = (Some(Presence::of(launcher.pid())), is_guarded);
        (job.worker, job.experiment, job.script, job.stalls) =
            (Some(Worker::Launcher(launcher)), experiment, script, stalls);
        Ok(job)
    }

    /// Starts the program without relive. It must stay alone.
    pub(crate) fn native(
        options: &HuntOptions<'_>,
        launchers: &mut Launchers,
        blocked: &BlockedSignals,
    ) -> Result<Self, HuntError> {
        let mut job = Self::new(0, RunFiles(options.scratch.join("native")), launchers.take(options)?);
        job.is_native = true;
        let [stdout, stderr] = job.files.output().map(File::create);
        let mut command = Command::new(&options.command[0]);
        command.args(&options.command[1..]).stdin(Stdio::null()).stdout(stdout?).stderr(stderr?);
        options.test_programs.inspect(|programs| programs.prepare(&mut command));
        job.begin(Stage::Native, &mut command, options.timeout, blocked)?;
        Ok(job)
    }

    /// Readable once the current stage may have ended.
    pub(crate) fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        self.worker.as_ref().map(|worker| match worker {
            Worker::Launcher(launcher) => launcher.descriptor(),
            Worker::Other(child) => child.descriptor(),
        })
    }

    /// How the current stage has ended, if it has.
    fn poll(&mut self) -> io::Result<Option<Outcome>> {
        let cpu_time_before = cpu_time();
        let reply = match &mut self.worker {
            Some(Worker::Launcher(launcher)) => launcher.reply()?,
            Some(Worker::Other(child)) => child.try_wait()?.map_or(Reply::Busy, Reply::Ended),
            None => unreachable!("a job is dropped or gets a new stage when its last one has ended"),
        };
        if matches!(reply, Reply::Busy) {
            return Ok(self.deadline.is_some_and(|deadline| Instant::now() >= deadline).then(|| self.end()));
        }
        match (self.worker.take(), reply, &mut self.seat) {
            (Some(Worker::Launcher(launcher)), Reply::Done, Some(seat)) => seat.keep(launcher),
            (Some(Worker::Other(program)), ..) if self.stage == Stage::Native => {
                // The time of a child is added when it is reaped.
                self.chaos.cpu_us = Some(cpu_time().saturating_sub(cpu_time_before).as_micros() as u64);
                kill_group(program.pid());
            }
            _ => {}
        }
        Ok(Some(if let Reply::Ended(outcome) = reply { outcome } else { Outcome::Exited(0) }))
    }

    /// Starts the next stage if the current one has ended.
    pub(crate) fn advance(
        &mut self,
        options: &HuntOptions<'_>,
        launchers: &mut Launchers,
        blocked: &BlockedSignals,
    ) -> Result<Progress, HuntError> {
        let ended = if self.stage == Stage::BeforeCheck { Some(Outcome::Exited(0)) } else { self.poll()? };
        if let Some(need) = self.refused_need()? {
            return Ok(Progress::Shares(need, None));
        }
        let Some(outcome) = ended else { return Ok(Progress::Busy) };
        self.presence = None;
        let unless_zero = |failure: fn(Outcome) -> Failure| (outcome != Outcome::Exited(0)).then(|| failure(outcome));
        let failure = match self.stage {
            Stage::Record => self.judge_recording(outcome)?,
            Stage::Native if self.was_cut_short => Some(Failure::Timeout),
            Stage::Native => unless_zero(Failure::Ended),
            Stage::BeforeCheck | Stage::Check => unless_zero(Failure::Check),
            Stage::Analysis(analysis) => return Ok(Progress::Analysed(analysis, self.findings(outcome)?)),
        };
        if self.stage == Stage::Record
            && let Some(shared) = self.leave_company(failure.is_some(), options, launchers)?
        {
            return Ok(Progress::Shares(shared, failure));
        }
        if let (Some(check), None, false) = (options.check, failure, self.stage == Stage::Check) {
            if self.stage != Stage::BeforeCheck {
                (self.stage, self.recording_time) = (Stage::BeforeCheck, self.started.elapsed());
            }
            if runs_under_way().is_empty() {
                self.waiting_time = self.started.elapsed().saturating_sub(self.recording_time);
                self.begin(Stage::Check, &mut self.files.check(check)?, options.timeout, blocked)?;
            }
            return Ok(Progress::Busy);
        }
        launchers.give_back(self.seat.take().expect("a run is judged once"));
        Ok(failure.map_or(Progress::Passed, Progress::Failed))
    }

    /// The thing before which a guarded recording waits, if it does.
    fn refused_need(&self) -> io::Result<Option<Shared>> {
        match &self.stalls {
            Some(log) if self.is_guarded && self.stage == Stage::Record && log.needs_to_be_alone()? => {
                Ok(log.footprint()?.and_then(|footprint| footprint.needs()).as_deref().map(Shared::of))
            }
            _ => Ok(None),
        }
    }

    /// Called when the recording has ended. Returns what it has shared with its company.
    fn leave_company(
        &mut self,
        has_failed: bool,
        options: &HuntOptions<'_>,
        launchers: &mut Launchers,
    ) -> io::Result<Option<Shared>> {
        let Some(log) = &self.stalls else { return Ok(None) };
        self.footprint = log.footprint()?;
        let Some(footprint) = &self.footprint else { return Ok(None) };
        if options.check.is_some() && !has_failed {
            self.left_for_check = footprint.made().find(|path| path.symlink_metadata().is_ok()).map(Shared::of);
        }
        let (shared, beside) = launchers.company.leave((log, footprint), has_failed)?;
        self.beside = beside;
        Ok(if self.is_guarded { shared.or_else(|| self.left_for_check.clone()) } else { None })
    }

    /// Whether it can go on without an event.
    pub(crate) fn is_ready(&self) -> bool {
        self.stage == Stage::BeforeCheck && runs_under_way().is_empty()
    }

    /// Whether no run may start, because relive can't see what this one does or is about to do.
    pub(crate) fn is_unseen(&self) -> bool {
        matches!(self.stage, Stage::Native | Stage::BeforeCheck | Stage::Check)
    }

    /// Whether the run has passed, and is being analysed.
    pub(crate) fn is_in_analysis(&self) -> bool {
        matches!(self.stage, Stage::Analysis(_))
    }

    fn begin(
        &mut self,
        stage: Stage,
        command: &mut Command,
        time: Duration,
        blocked: &BlockedSignals,
    ) -> io::Result<()> {
        self.seat.iter().try_for_each(|seat| seat.enter(command))?;
        wrapper::tie(command.process_group(0));
        let child = blocked.with_original_state(|| command.spawn())?;
        self.presence = (!matches!(stage, Stage::Analysis(_))).then(|| Presence::of(child.id()));
        self.worker = Some(Worker::Other(SupervisedChild::new(child)?));
        self.stage = stage;
        self.was_cut_short = false;
        self.deadline = Instant::now().checked_add(time);
        Ok(())
    }

    /// The time since the start of the recording, or of its analysis, without the wait for its check.
    pub(crate) fn elapsed(&self) -> Duration {
        self.started.elapsed().saturating_sub(self.waiting_time)
    }

    /// Whether the last stage was ended at its deadline.
    pub(crate) fn was_cut_short(&self) -> bool {
        self.was_cut_short
    }

    /// Whether the finished recording is that of an MPI job.
    pub(crate) fn is_mpi_job(&self) -> bool {
        self.manifest.is_none()
    }

    /// The result of the analysis that has ended with `outcome`.
    fn findings(&self, outcome: Outcome) -> Result<Findings, HuntError> {
        Findings::read(&fs::read(self.files.races())?, outcome)
            .map_err(|cause| HuntError::Findings { run: self.run, cause })
    }

    /// The thread runs of the run, if it has logged them all.
    pub(crate) fn thread_runs(&self) -> io::Result<Option<Vec<ThreadRun>>> {
        self.script.as_ref().map_or(Ok(None), Script::logged)
    }

    pub(crate) fn visits(&self) -> io::Result<Vec<Visit>> {
        self.stalls.as_deref().map_or(Ok(Vec::new()), visits_in)
    }

    pub(crate) fn identity(&self, failure: Option<Failure>) -> io::Result<Identity> {
        Identity::read(failure, &self.files.trace(), &self.files.output())
    }

    /// The most that its stalls really take.
    pub(crate) fn stall_time(&self) -> Duration {
        changes::total(&self.experiment.changes) * self.experiment.plan.clock_divisor.unwrap_or(1)
    }

    /// The stalls and variations that the run has had. The holds of a recipe are preemptions.
    pub(crate) fn made(&self, visits: &[Visit]) -> Vec<Made> {
        let mut made = Made::among(visits, &self.experiment.changes);
        made.retain(|made| made.visit.kind != Kind::Listed);
        made
    }

    pub(crate) fn found(&self, failure: Failure) -> io::Result<Found> {
        Ok(Found {
            run: self.run,
            failure,
            chaos: self.chaos.clone(),
            trace: self.files.trace(),
            output: self.files.output(),
            doubt: None,
            beside: None,
            made: self.made(&self.visits()?),
            process_keys: self.script.as_ref().map_or(Ok(Vec::new()), Script::process_keys)?,
            experiment: self.experiment.clone(),
            identity: self.identity(Some(failure))?,
            at_random: self.manifest.as_ref().and_then(|manifest| Some(manifest.start.as_ref()?.random.clone())),
            process: failed_number(&self.files.trace()).unwrap_or(0),
            started: SystemTime::now() - self.started.elapsed(),
            elapsed: self.elapsed(),
            thread_runs: self.thread_runs()?,
            inputs: self.script.as_ref().map_or(Ok(Vec::new()), Script::inputs)?,
        })
    }

    /// Starts an analysis, which is ended after `time`.
    pub(crate) fn analyse(
        &mut self,
        analysis: Analysis,
        time: Duration,
        options: &HuntOptions<'_>,
        blocked: &BlockedSignals,
    ) -> io::Result<()> {
        let scope = if analysis == Analysis::Races { "--for-hunt=races" } else { "--for-hunt=candidates" };
        let mut command = Command::new(options.relive);
        command.args(["races", "--quiet", scope]).arg(self.files.trace());
        for file in options.suppressions {
            command.arg("--suppressions").arg(file);
        }
        command.stdin(Stdio::null()).stdout(File::create(self.files.races())?).stderr(Stdio::null());
        (self.started, self.waiting_time) = (Instant::now(), Duration::ZERO);
        self.begin(Stage::Analysis(analysis), &mut command, time, blocked)
    }

    /// Kills the current stage with all that it has started. relive itself gets the chance to remove its files.
    fn end(&mut self) -> Outcome {
        self.was_cut_short = true;
        match self.worker.take() {
            Some(Worker::Launcher(launcher)) => {
                let group = launcher.pid();
                kill_descendants(group, Signal::TERM);
                // That waits for it.
                drop(launcher);
                kill_group(group);
            }
            Some(Worker::Other(analysis)) if self.is_in_analysis() => {
                kill_descendants(analysis.pid(), Signal::TERM);
                analysis.kill_after(GRACE);
            }
            Some(Worker::Other(child)) => {
                kill_descendants(child.pid(), Signal::STOP);
                child.kill();
                kill_group(child.pid());
            }
            None => {}
        }
        Outcome::Killed(Signal::KILL.as_raw())
    }
}

fn failed_number(trace: &Path) -> Option<u32> {
    Some(failed_process(&Recording::open(trace).ok()?, trace)?.number)
}

impl Drop for Job {
    fn drop(&mut self) {
        self.end();
    }
}
