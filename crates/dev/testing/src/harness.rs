//! The test harness for guests: build a guest, run it natively, record it, replay it and compare the results.
//!
//! All tests of guests use the same commands, limits and comparisons. For example:
//!
//! ```text
//! let program = harness::registry::find("mutex_normal").program()?;
//! let recording = program.record(&["4", "100", "normal", "lock"], &Settings::default());
//! let replay = recording.replay(&[]);
//! harness::compare_runs(&recording.ended, &replay)?;
//! ```

pub mod build;
pub mod check;
pub mod debugger;
pub mod known;
pub mod registry;
pub mod run;
mod stops;

use build::Program;
use registry::Stop;
use run::{Ended, Limits};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use stops::Stops;

/// How a guest is run and recorded.
#[derive(Clone, Debug)]
pub struct Settings {
    /// A command that takes longer is killed, and the test fails.
    pub timeout: Duration,
    /// A signal to send once the guest has printed a given text.
    pub stop: Option<Stop>,
    /// Whether recordings include the program's inputs.
    pub environment: bool,
    /// Whether to record with `--level atomics`.
    pub atomics: bool,
    /// Further flags for `relive record`, such as a level.
    pub flags: &'static [&'static str],
    /// Whether to record with an empty list of ordered accesses, so that only debug information identifies the atomic
    /// ones.
    pub debug_info_only: bool,
    /// Set by the stress test, whose trials share one process. Other tests get their surroundings from the runner.
    pub surroundings: Option<Surroundings>,
}

/// Where and how the commands of one trial of the stress test run.
#[derive(Clone, Debug)]
pub struct Surroundings {
    /// The binary under test.
    pub relive: PathBuf,
    /// The working directory, which also gets the trace and temporary files.
    pub folder: PathBuf,
    /// The folder for relive's cache and for its copies of binaries.
    pub cache: PathBuf,
    /// Chooses the random stops of the commands, if there are any.
    pub stops_seed: Option<u64>,
}

impl Default for Settings {
    fn default() -> Self {
        Settings {
            timeout: Duration::from_mins(1),
            stop: None,
            environment: false,
            atomics: false,
            flags: &[],
            debug_info_only: false,
            surroundings: None,
        }
    }
}

/// A recorded run and its trace, which is deleted when this value is dropped.
#[derive(Debug)]
pub struct Recording {
    folder: tempfile::TempDir,
    settings: Settings,
    /// How the recorded run ended.
    pub ended: Ended,
}

impl Program {
    /// Runs the program without relive.
    pub fn native(&self, arguments: &[&str], settings: &Settings) -> Ended {
        let mut command = Command::new(&self.path);
        command.args(arguments);
        settings.run_guest(command)
    }

    /// Runs the program under the translator.
    pub fn translated(&self, arguments: &[&str], settings: &Settings) -> Ended {
        let mut command = settings.relive();
        command.args(["run", "--dbi", "--"]).arg(&self.path).args(arguments);
        settings.run_guest(command)
    }

    /// Runs the program under `relive record`.
    pub fn record(&self, arguments: &[&str], settings: &Settings) -> Recording {
        let folder = settings.folder_for_trace();
        let mut command = settings.relive();
        command.arg("record").args((!settings.environment && !settings.atomics).then_some("--order-only"));
        command.args(settings.atomics.then_some("--level=atomics")).args(settings.flags);
        if settings.debug_info_only {
            let lists = folder.path().join("nothing");
            fs::write(&lists, "[]").expect("an empty list");
            command.arg("--learnt").arg(lists);
        }
        command.arg("-o").arg(folder.path().join("trace")).arg("--");
        command.arg(&self.path).args(arguments);
        let ended = settings.run_guest(command);
        Recording { folder, settings: settings.clone(), ended }
    }

    /// Runs `relive record --learn`, so that later recordings at `--level atomics` order the program's racing accesses.
    pub fn learn(&self, arguments: &[&str], settings: &Settings) -> Ended {
        let folder = settings.folder_for_trace();
        let mut command = settings.relive();
        command.args(["record", "-q", "--learn", "-o"]).arg(folder.path().join("trace")).arg("--");
        command.arg(&self.path).args(arguments);
        settings.run_guest(command)
    }
}

impl Recording {
    /// The trace folder.
    pub fn trace(&self) -> PathBuf {
        self.folder.path().join("trace")
    }

    /// Replays the recording. The first replay derives an order, which later ones follow.
    pub fn replay(&self, options: &[&str]) -> Ended {
        let mut command = self.settings.relive();
        command.args(["replay", "--verbose"]).args(options).arg(self.trace());
        self.settings.run_on_trace(command)
    }

    /// Replays the recording with an event log, and returns the report of `relive locks`.
    pub fn locks(&self) -> Ended {
        let mut command = self.settings.relive();
        command.args(["locks", "--quiet", "--run-again"]).arg(self.trace());
        self.settings.run_on_trace(command)
    }

    /// Whether the trace has the snapshot of an asynchronous signal that interrupted user code. A replay that has to
    /// find such a point derives no order.
    pub fn has_async_signal(&self) -> bool {
        let mut command = self.settings.relive();
        command.arg("dump").arg(self.trace());
        let dumped = self.settings.run_on_trace(command);
        let text = String::from_utf8_lossy(&dumped.stdout).into_owned();
        text.lines().any(|line| line.contains("call name=rt_sigreturn result=") && !line.contains("result=0 "))
    }

    /// Whether a process ran at the syscall level.
    pub fn is_at_syscall_level(&self) -> bool {
        let mut command = self.settings.relive();
        command.arg("ps").arg(self.trace());
        self.settings.run_on_trace(command).text().contains("syscall level")
    }

    /// Leaves the trace on disk for debugging a failure, and returns its path.
    pub fn keep(self) -> PathBuf {
        self.folder.keep().join("trace")
    }
}

impl Settings {
    /// The same settings without random stops.
    pub(crate) fn unstopped(&self) -> Self {
        let surroundings = self.surroundings.clone().map(|own| Surroundings { stops_seed: None, ..own });
        Self { surroundings, ..self.clone() }
    }

    fn relive(&self) -> Command {
        match &self.surroundings {
            Some(surroundings) => command_for(&surroundings.relive, &surroundings.cache),
            None => relive(),
        }
    }

    fn folder_for_trace(&self) -> tempfile::TempDir {
        let parent = self.surroundings.as_ref().map_or_else(scratch, |surroundings| surroundings.folder.clone());
        tempfile::tempdir_in(parent).expect("a folder for the trace")
    }

    fn run_guest(&self, command: Command) -> Ended {
        self.run(command, self.stop.clone(), self.stops_seed())
    }

    /// A replay is never sent the signal that ended its recording: it must end by itself. Its random stops are others
    /// than the recording's.
    fn run_on_trace(&self, command: Command) -> Ended {
        self.run(command, None, self.stops_seed().map(u64::reverse_bits))
    }

    fn stops_seed(&self) -> Option<u64> {
        self.surroundings.as_ref()?.stops_seed
    }

    fn run(&self, mut command: Command, stop: Option<Stop>, stops_seed: Option<u64>) -> Ended {
        if let Some(Surroundings { folder, cache, .. }) = &self.surroundings {
            command.current_dir(folder).env("TMPDIR", folder).env("XDG_CACHE_HOME", cache).env("LC_ALL", "C.UTF-8");
        }
        run::run_with_stops(command, &Limits { timeout: self.timeout, stop }, stops_seed.map(Stops::new))
    }
}

/// A command for the `relive` binary under test, without the caller's `RELIVE_*` variables, which could change its
/// behaviour.
pub fn relive() -> Command {
    command_for(Path::new(crate::binary()), &scratch())
}

fn command_for(binary: &Path, store_parent: &Path) -> Command {
    let mut command = Command::new(binary);
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("RELIVE_") && name != "RELIVE_TRACE_DIR" {
            command.env_remove(name);
        }
    }
    command.env("RELIVE_TRACE_DIR", store_parent.join("traces")).env("NO_COLOR", "1");
    command
}

/// The directory in which tests build and record.
pub fn scratch() -> PathBuf {
    let folder = crate::scratch().join("stage");
    std::fs::create_dir_all(&folder).expect("the folder for tests");
    folder
}

/// Checks that a replay has the output and exit status of its recording.
pub fn compare_runs(recorded: &Ended, replayed: &Ended) -> Result<(), String> {
    if replayed.status != recorded.status {
        let (is, was) = (replayed.status_text(), recorded.status_text());
        return Err(format!("the replay ended with {is}, the recording with {was}\n{}", replayed.stderr_tail()));
    }
    if replayed.stdout == recorded.stdout {
        return Ok(());
    }
    let (is, was) = (String::from_utf8_lossy(&replayed.stdout), String::from_utf8_lossy(&recorded.stdout));
    let line = is.lines().zip(was.lines()).position(|(one, other)| one != other);
    let line = line.unwrap_or_else(|| is.lines().count().min(was.lines().count()));
    Err(format!(
        "the replay printed something else, first in line {}\nrecorded: {}\nreplayed: {}\n{}",
        line + 1,
        was.lines().nth(line).unwrap_or("(end)"),
        is.lines().nth(line).unwrap_or("(end)"),
        replayed.stderr_tail()
    ))
}
