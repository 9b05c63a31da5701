//! One run of a hunt: a recording, then the user's check, then perhaps a race analysis. Each stage is a child process.

use super::knowledge::Knowledge;
use super::{Failure, Found, HuntError, HuntOptions};
use crate::host::procfs;
use crate::launch::signals::BlockedSignals;
use crate::launch::supervise::{Outcome, SupervisedChild};
use crate::mpi::JobTrace;
use relive_trace::job::is_job;
use relive_trace::manifest::{self, Chaos, Hang, Manifest, State};
use rustix::process::Signal;
use std::fs::{self, File};
use std::io;
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

const TRACE: &str = "trace";
const OUTPUT: [&str; 2] = ["stdout", "stderr"];
const RACES: &str = "races.json";
/// A race analysis may take this long, plus `ANALYSIS_FACTOR` times as long as its run. It only gives hints.
const ANALYSIS_TIME: Duration = Duration::from_secs(5);
const ANALYSIS_FACTOR: u32 = 30;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Record,
    Check,
    Analysis,
}

/// What has become of a run.
#[derive(Debug)]
pub(super) enum Progress {
    Busy,
    Passed,
    Failed(Box<Found>),
}

/// A run that has not been judged yet. Dropping it ends its processes.
#[derive(Debug)]
pub(super) struct Job {
    run: u64,
    folder: PathBuf,
    stage: Stage,
    child: SupervisedChild,
    is_running: bool,
    started: Instant,
    /// When the current stage is ended. A recording has its own timeout.
    deadline: Option<Instant>,
    chaos: Chaos,
}

fn spawn(command: &mut Command, blocked: &BlockedSignals) -> io::Result<SupervisedChild> {
    SupervisedChild::new(blocked.with_original_state(|| command.spawn())?)
}

/// How the run in `trace` ended, and its strategy. `None` if the trace is incomplete.
fn read_ending(trace: &Path) -> Option<(manifest::Outcome, Chaos)> {
    if is_job(trace) {
        return JobTrace::open(trace).ok()?.ending_under_chaos();
    }
    let manifest = Manifest::read(trace).ok().filter(|it| it.state == State::Complete)?;
    manifest.outcome.zip(manifest.chaos)
}

impl Job {
    /// Starts recording run number `run`.
    pub(super) fn start(
        options: &HuntOptions<'_>,
        run: u64,
        known: &Knowledge,
        blocked: &BlockedSignals,
    ) -> io::Result<Self> {
        let folder = options.scratch.join(run.to_string());
        fs::create_dir(&folder)?;
        let seed = options.seed.wrapping_add(run - 1);
        let mut command = Command::new(options.relive);
        command.args(["record", "--quiet", "--chaos", "--output"]).arg(folder.join(TRACE));
        command.arg(format!("--seed={seed}")).arg(format!("--timeout={}ms", options.timeout.as_millis()));
        command.args(known.options(seed)).args(options.record_options).arg("--").args(options.command);
        // The recorder's standard error is kept as the program's, and is searched for the recorder's last message.
        command.env_remove(crate::ENV_LOG);
        log::debug!("run {run} has seed {seed}");
        let [stdout, stderr] = OUTPUT.map(|name| File::create(folder.join(name)));
        let child = spawn(command.stdin(Stdio::null()).stdout(stdout?).stderr(stderr?), blocked)?;
        let (stage, started) = (Stage::Record, Instant::now());
        Ok(Self { run, folder, stage, child, is_running: true, started, deadline: None, chaos: Chaos::default() })
    }

    /// Readable once the current stage has ended.
    pub(super) fn descriptor(&self) -> BorrowedFd<'_> {
        self.child.descriptor()
    }

    /// Starts the next stage if the current one has ended.
    pub(super) fn advance(
        &mut self,
        options: &HuntOptions<'_>,
        known: &mut Knowledge,
        blocked: &BlockedSignals,
    ) -> Result<Progress, HuntError> {
        let outcome = match self.child.try_wait()? {
            Some(outcome) => outcome,
            None if self.deadline.is_some_and(|deadline| Instant::now() >= deadline) => self.end(),
            None => return Ok(Progress::Busy),
        };
        self.is_running = false;
        let failure = match self.stage {
            Stage::Record => self.judge_recording(outcome)?,
            Stage::Check => (outcome != Outcome::Exited(0)).then_some(Failure::Check(outcome)),
            Stage::Analysis => {
                known.add_races(&fs::read(self.folder.join(RACES))?);
                return Ok(Progress::Passed);
            }
        };
        if let Some(failure) = failure {
            let (trace, output) = (self.folder.join(TRACE), OUTPUT.map(|name| self.folder.join(name)));
            return Ok(Progress::Failed(Box::new(Found {
                run: self.run,
                failure,
                chaos: self.chaos.clone(),
                trace,
                output,
            })));
        }
        known.add_points(self.chaos.points);
        let (stage, mut command, time) = match options.check.filter(|_| self.stage == Stage::Record) {
            Some(check) => (Stage::Check, self.check(check.as_ref())?, options.timeout),
            None if is_job(&self.folder.join(TRACE)) => return Ok(Progress::Passed),
            None if Knowledge::wants_analysis(self.run) && self.run < options.runs => (
                Stage::Analysis,
                self.analysis(options.relive)?,
                ANALYSIS_TIME + self.started.elapsed() * ANALYSIS_FACTOR,
            ),
            None => return Ok(Progress::Passed),
        };
        self.child = spawn(&mut command, blocked)?;
        (self.stage, self.is_running, self.deadline) = (stage, true, Instant::now().checked_add(time));
        Ok(Progress::Busy)
    }

    /// Reads how the program ended from the manifest, because the recorder's exit status may be its own.
    fn judge_recording(&mut self, recorder: Outcome) -> Result<Option<Failure>, HuntError> {
        let Some((outcome, chaos)) = read_ending(&self.folder.join(TRACE)) else {
            let said = String::from_utf8_lossy(&fs::read(self.folder.join(OUTPUT[1]))?).into_owned();
            let message = said.lines().rev().find_map(|line| line.strip_prefix("relive: "));
            let message = message.unwrap_or("record a run: the recorder ended without a trace").to_owned();
            return Err(HuntError::Record { status: recorder.exit_status(), message });
        };
        self.chaos = chaos;
        Ok(match (self.chaos.hang, outcome) {
            (Some(Hang::Deadlock), _) => Some(Failure::Deadlock),
            (Some(Hang::Timeout), _) => Some(Failure::Timeout),
            (None, manifest::Outcome::Exited(0)) => None,
            (None, manifest::Outcome::Exited(code)) => Some(Failure::Ended(Outcome::Exited(code.into()))),
            (None, manifest::Outcome::Killed(signal)) => Some(Failure::Ended(Outcome::Killed(signal.into()))),
        })
    }

    /// The user's check, which reads the program's standard output.
    fn check(&self, script: &Path) -> io::Result<Command> {
        let said = File::options().append(true).open(self.folder.join(OUTPUT[1]))?;
        let mut command = Command::new("/bin/sh");
        command.arg("-c").arg(script).stdin(File::open(self.folder.join(OUTPUT[0]))?);
        command.stdout(said.try_clone()?).stderr(said);
        Ok(command)
    }

    fn analysis(&self, relive: &Path) -> io::Result<Command> {
        let mut command = Command::new(relive);
        command.args(["races", "--quiet", "--format=json"]).arg(self.folder.join(TRACE));
        command.stdin(Stdio::null()).stdout(File::create(self.folder.join(RACES))?).stderr(Stdio::null());
        Ok(command)
    }

    /// Kills the current stage with all that it has started. relive itself gets the chance to remove its files.
    fn end(&mut self) -> Outcome {
        const GRACE: Duration = Duration::from_secs(2);
        let pid = self.child.pid();
        procfs::signal(pid, if self.stage == Stage::Check { Signal::STOP } else { Signal::TERM });
        for (other, _) in procfs::descendants(pid, &[]) {
            procfs::signal(other, Signal::KILL);
        }
        let deadline = Instant::now() + if self.stage == Stage::Check { Duration::ZERO } else { GRACE };
        while Instant::now() < deadline && procfs::alive(pid) {
            std::thread::sleep(Duration::from_millis(1));
        }
        self.child.kill();
        Outcome::Killed(Signal::KILL.as_raw())
    }

    pub(super) fn remove_files(self) {
        // The caller removes the whole scratch folder later, and reports it if that fails.
        let _ = fs::remove_dir_all(&self.folder);
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        if self.is_running {
            self.end();
        }
    }
}
