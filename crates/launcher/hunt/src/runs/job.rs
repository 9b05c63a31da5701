//! One run of a hunt: a recording, then the user's check, then perhaps a race analysis. A child process does each stage.

use super::files::RunFiles;
use super::launchers::{GRACE, Launcher, Launchers, Reply, Request};
use super::script::{Script, stall_file, visits_in};
use super::shared_file::SharedFile;
use super::trouble::Finished;
use crate::experiments::Experiment;
use crate::experiments::changes::{self, Made, phase_before, phase_of};
use crate::experiments::identity::Identity;
use crate::runners::KnownSigns;
use crate::{Failure, Findings, Found, HuntError, HuntOptions, NoTest};
use relive_processes::launch::signals::BlockedSignals;
use relive_processes::launch::supervise::{Outcome, SupervisedChild};
use relive_processes::{procfs, wrapper};
use relive_session::mpi::JobTrace;
use relive_session::record::{Plan, Steering};
use relive_store::failure::failed_process;
use relive_trace::interference;
use relive_trace::job::{rank_folder, ranks_in};
use relive_trace::manifest::{self, Chaos, Hang, Manifest, State};
use relive_trace::recording::Recording;
use relive_trace::script::ThreadRun;
use relive_trace::stalls::{Kind, Visit};
use rustix::process::Signal;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::os::fd::BorrowedFd;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant, SystemTime};

/// The exit status for a failure of relive itself.
const OWN_FAILURE: u8 = 125;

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
    Check,
    Analysis(Analysis),
}

/// What has become of a run.
#[derive(Debug)]
pub(crate) enum Progress {
    Busy,
    Passed,
    Failed(Failure),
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
    was_cut_short: bool,
    pub(crate) started: Instant,
    /// When the current stage is ended. A recording has its own timeout.
    deadline: Option<Instant>,
    pub(crate) chaos: Chaos,
    /// That of the finished recording. An MPI job has one for each rank instead.
    manifest: Option<Manifest>,
    script: Option<Script>,
    stalls: Option<SharedFile>,
}

/// The process that does a job's current stage.
#[derive(Debug)]
enum Worker {
    Launcher(Launcher),
    /// The check, or an analysis.
    Other(SupervisedChild),
}

impl Job {
    /// Starts the recording of the run with this number and these files.
    pub(crate) fn start(
        options: &HuntOptions<'_>,
        (run, files): (u64, RunFiles),
        experiment: Experiment,
        timeout: Duration,
        launchers: &mut Launchers,
        blocked: &BlockedSignals,
    ) -> io::Result<Self> {
        let Experiment { seed, plan, script, changes, given, phase } = &experiment;
        let script = options.logs_thread_runs.then(|| Script::new(script, given.as_ref())).transpose()?;
        let has_visits =
            plan.steering.is_plain() || matches!(plan.steering, Steering::Holds(_) | Steering::DelayedStores(_));
        let stalls = if has_visits { stall_file(changes)? } else { None };
        let request = Request {
            trace: files.trace().into(),
            output: files.output().map(Into::into),
            hunt: std::process::id(),
            seed: *seed,
            timeout,
            plan: Plan {
                script: script.as_ref().map(|script| script.0.path()),
                stalls: stalls.as_ref().map(SharedFile::path),
                stall_time: changes::total(changes),
                ..plan.clone()
            },
        };
        if let Some(phase) = *phase {
            std::thread::sleep(phase_before(phase_of(SystemTime::now()) + phase_before(phase)));
        }
        let launcher = launchers.start(options, &request, blocked)?;
        Ok(Self {
            run,
            files,
            experiment,
            stage: Stage::Record,
            worker: Some(Worker::Launcher(launcher)),
            was_cut_short: false,
            started: Instant::now(),
            deadline: None,
            chaos: Chaos::default(),
            manifest: None,
            script,
            stalls,
        })
    }

    /// Readable once the current stage may have ended.
    pub(crate) fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        self.worker.as_ref().map(|worker| match worker {
            Worker::Launcher(launcher) => launcher.descriptor(),
            Worker::Other(child) => child.descriptor(),
        })
    }

    /// How the current stage has ended, if it has. A launcher that can make another run goes back to `launchers`.
    fn poll(&mut self, launchers: &mut Launchers) -> io::Result<Option<Outcome>> {
        let reply = match &mut self.worker {
            Some(Worker::Launcher(launcher)) => launcher.reply()?,
            Some(Worker::Other(child)) => child.try_wait()?.map_or(Reply::Busy, Reply::Ended),
            None => unreachable!("a job is dropped or gets a new stage when its last one has ended"),
        };
        Ok(match reply {
            Reply::Busy if self.deadline.is_some_and(|deadline| Instant::now() >= deadline) => Some(self.end()),
            Reply::Busy => None,
            Reply::Done => {
                if let Some(Worker::Launcher(launcher)) = self.worker.take() {
                    launchers.keep(launcher);
                }
                Some(Outcome::Exited(0))
            }
            Reply::Ended(outcome) => {
                self.worker = None;
                Some(outcome)
            }
        })
    }

    /// Starts the next stage if the current one has ended.
    pub(crate) fn advance(
        &mut self,
        options: &HuntOptions<'_>,
        launchers: &mut Launchers,
        blocked: &BlockedSignals,
    ) -> Result<Progress, HuntError> {
        let Some(outcome) = self.poll(launchers)? else { return Ok(Progress::Busy) };
        let failure = match self.stage {
            Stage::Record => self.judge_recording(outcome)?,
            Stage::Check => (outcome != Outcome::Exited(0)).then_some(Failure::Check(outcome)),
            Stage::Analysis(analysis) => return Ok(Progress::Analysed(analysis, self.findings(outcome)?)),
        };
        match (failure, options.check) {
            (Some(failure), _) => Ok(Progress::Failed(failure)),
            (None, Some(check)) if self.stage == Stage::Record => {
                self.begin(Stage::Check, &mut self.files.check(check)?, options.timeout, blocked)?;
                Ok(Progress::Busy)
            }
            (None, _) => Ok(Progress::Passed),
        }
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
        wrapper::tie(command);
        let child = blocked.with_original_state(|| command.spawn())?;
        self.worker = Some(Worker::Other(SupervisedChild::new(child)?));
        self.stage = stage;
        self.was_cut_short = false;
        self.deadline = Instant::now().checked_add(time);
        Ok(())
    }

    /// The time since the start of the recording, or of its analysis.
    pub(crate) fn elapsed(&self) -> Duration {
        self.started.elapsed()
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
        self.stalls.as_ref().map_or(Ok(Vec::new()), visits_in)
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
            made: self.made(&self.visits()?),
            process_keys: self.script.as_ref().map_or(Ok(Vec::new()), Script::process_keys)?,
            experiment: self.experiment.clone(),
            identity: Identity::read(Some(failure), &self.files.trace(), &self.files.output())?,
            at_random: self.manifest.as_ref().and_then(|manifest| Some(manifest.start.as_ref()?.random.clone())),
            process: failed_number(&self.files.trace()).unwrap_or(0),
            started: SystemTime::now() - self.elapsed(),
            elapsed: self.elapsed(),
            thread_runs: self.thread_runs()?,
            inputs: self.script.as_ref().map_or(Ok(Vec::new()), Script::inputs)?,
        })
    }

    /// How the run ended, and its strategy. `None` if the trace is incomplete.
    fn read_ending(&mut self) -> Option<(manifest::Outcome, Chaos)> {
        let trace = self.files.trace();
        self.manifest = Manifest::read(&trace).ok();
        match &self.manifest {
            Some(manifest) if manifest.state == State::Complete => manifest.outcome.zip(manifest.chaos.clone()),
            Some(_) => None,
            None => JobTrace::open(&trace).ok()?.ending_under_chaos(),
        }
    }

    /// The finished recording, or that of each rank.
    fn finished(&self) -> Vec<Finished> {
        let trace = self.files.trace();
        if let Some(manifest) = self.manifest.clone() {
            return vec![Finished { folder: trace, manifest }];
        }
        let ranks = ranks_in(&trace).into_iter().map(|rank| rank_folder(&trace, rank));
        ranks.filter_map(|folder| Some(Finished { manifest: Manifest::read(&folder).ok()?, folder })).collect()
    }

    /// What the first interference of this kind was in the finished recording.
    pub(crate) fn interference(&self, kind: interference::Kind) -> Option<String> {
        self.finished().iter().find_map(|finished| finished.interference(kind))
    }

    /// Reads how the program ended from the manifest, because the recorder's exit status may be its own.
    fn judge_recording(&mut self, recorder: Outcome) -> Result<Option<Failure>, HuntError> {
        let Some((outcome, chaos)) = self.read_ending() else {
            let message = self.own_lines()?.pop();
            let message = message.unwrap_or_else(|| "record a run: the recorder ended without a trace".to_owned());
            // After an incomplete trace the recorder still exits with the program's status.
            let status = if recorder.exit_status() > OWN_FAILURE { recorder.exit_status() } else { OWN_FAILURE };
            return Err(HuntError::Record { status, message });
        };
        self.chaos = chaos;
        Ok(match (self.chaos.hang, outcome) {
            (Some(Hang::Deadlock), _) => Some(Failure::Deadlock),
            (Some(Hang::Timeout), _) => Some(Failure::Timeout),
            (None, manifest::Outcome::Exited(0)) => None,
            (None, _) => Some(Failure::Ended(outcome.into())),
        })
    }

    /// The lines that the recorder and the runtime have printed.
    pub(crate) fn own_lines(&self) -> io::Result<Vec<String>> {
        let [_, stderr] = self.files.output();
        let said = fs::read(stderr)?;
        let said = String::from_utf8_lossy(&said);
        Ok(said.lines().filter_map(|line| Some(line.strip_prefix("relive: ")?.to_owned())).collect())
    }

    /// Refuses a verdict that says nothing about the program: no test has run, a program could not be recorded, relive
    /// itself was in trouble, or a passing run was not recorded to its end.
    pub(crate) fn check_verdict(
        &self,
        progress: &Progress,
        options: &HuntOptions<'_>,
        signs: &KnownSigns,
    ) -> Result<(), HuntError> {
        if !matches!(progress, Progress::Passed | Progress::Failed(_)) {
            return Ok(());
        }
        let finished = self.finished();
        if let Some(why) = finished.iter().find_map(|it| it.interference(interference::Kind::Sanitizer)) {
            return Err(HuntError::NotRecordable(why));
        }
        if matches!(progress, Progress::Failed(_))
            && let Some(why) = finished.iter().find_map(Finished::own_trouble)
        {
            return Err(HuntError::OwnTrouble { run: self.run, why });
        }
        let status = match *progress {
            Progress::Passed => 0,
            Progress::Failed(Failure::Ended(outcome @ Outcome::Exited(_))) => outcome.exit_status(),
            _ => return Ok(()),
        };
        if !options.allows_no_tests {
            let by_processes = self.manifest.as_ref().and_then(|manifest| NoTest::in_manifest(manifest, status));
            if let Some(no_test) = NoTest::in_output(&self.files, options.command, status, signs)?.or(by_processes) {
                return Err(HuntError::NoTest(no_test));
            }
        }
        if matches!(progress, Progress::Passed) && finished.iter().any(Finished::is_partial) {
            let mut said = self.own_lines()?;
            let line = said.iter().position(|line| line.starts_with("recording ")).map(|at| said.remove(at));
            let why = line.or(said.pop()).unwrap_or_else(|| "`relive record --chaos` shows why".to_owned());
            return Err(HuntError::Partial { run: self.run, why });
        }
        Ok(())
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
        self.started = Instant::now();
        self.begin(Stage::Analysis(analysis), &mut command, time, blocked)
    }

    /// Kills the current stage with all that it has started. relive itself gets the chance to remove its files.
    fn end(&mut self) -> Outcome {
        self.was_cut_short = true;
        match self.worker.take() {
            // Dropping the launcher waits for it.
            Some(Worker::Launcher(launcher)) => kill_descendants(launcher.pid(), Signal::TERM),
            Some(Worker::Other(check)) if self.stage == Stage::Check => {
                kill_descendants(check.pid(), Signal::STOP);
                check.kill();
            }
            Some(Worker::Other(analysis)) => {
                kill_descendants(analysis.pid(), Signal::TERM);
                analysis.kill_after(GRACE);
            }
            None => {}
        }
        Outcome::Killed(Signal::KILL.as_raw())
    }
}

fn failed_number(trace: &Path) -> Option<u32> {
    Some(failed_process(&Recording::open(trace).ok()?, trace)?.number)
}

/// Kills the process `pid` with all that it has started, and gives it the time to release its locks and ports.
pub fn end_process(pid: u32) {
    kill_descendants(pid, Signal::KILL);
    let start = Instant::now();
    while procfs::alive(pid) && start.elapsed() < GRACE {
        std::thread::yield_now();
    }
}

/// Sends `signal` to the process `pid`, and kills all that it has started.
pub(super) fn kill_descendants(pid: u32, signal: Signal) {
    const SCANS_MAX: usize = 8;
    // The children of a process that has ended could not be found, so none may end or fork before all are known.
    procfs::signal(pid, Signal::STOP);
    let mut stopped = BTreeSet::new();
    for _ in 0..SCANS_MAX {
        let before = stopped.len();
        for (other, _) in procfs::descendants(pid, &[]) {
            procfs::signal(other, Signal::STOP);
            stopped.insert(other);
        }
        if stopped.len() == before {
            break;
        }
    }
    procfs::signal(pid, signal);
    for other in stopped {
        procfs::signal(other, Signal::KILL);
    }
    if signal != Signal::STOP {
        procfs::signal(pid, Signal::CONT);
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        self.end();
    }
}
