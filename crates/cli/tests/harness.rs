//! The test harness for guests: build a guest, run it natively, record it, replay it and compare the results.
//!
//! Test files include it with `mod stage;`, so that all use the same commands, limits and comparisons. For example:
//!
//! ```ignore
//! let program = harness::registry::find("mutex_normal").program()?;
//! let recording = program.record(&["4", "100", "normal", "lock"], &Settings::default());
//! let replay = recording.replay(&[]);
//! harness::compare_runs(&recording.ended, &replay)?;
//! ```
// Each test binary uses only a part of this module.
#![allow(dead_code)]

// The paths are explicit because cargo also builds this file as a test binary of its own.
#[path = "harness/build.rs"]
pub(crate) mod build;
#[path = "harness/check.rs"]
pub(crate) mod check;
#[path = "harness/debugger.rs"]
pub(crate) mod debugger;
#[path = "harness/known.rs"]
pub(crate) mod known;
#[path = "harness/registry.rs"]
pub(crate) mod registry;
#[path = "harness/run.rs"]
pub(crate) mod run;

use build::Program;
use registry::Stop;
use run::{Ended, Limits};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// The exit status for a divergence or a failure of relive itself.
pub(crate) const TOOL_FAILED: i32 = 125;

/// How a guest is run and recorded.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    /// A command that takes longer is killed, and the test fails.
    pub(crate) timeout: Duration,
    /// A signal to send once the guest has printed a given text.
    pub(crate) stop: Option<Stop>,
    /// Whether recordings include the program's inputs.
    pub(crate) environment: bool,
    /// Whether to record with `--level atomics`.
    pub(crate) atomics: bool,
    /// Further flags for `relive record`, such as a level.
    pub(crate) flags: &'static [&'static str],
    /// Whether to record with an empty list of ordered accesses, so that only debug information identifies the atomic
    /// ones.
    pub(crate) debug_info_only: bool,
}

impl Default for Settings {
    fn default() -> Self {
        Settings {
            timeout: Duration::from_secs(60),
            stop: None,
            environment: false,
            atomics: false,
            flags: &[],
            debug_info_only: false,
        }
    }
}

/// A recorded run and its trace, which is deleted when this value is dropped.
#[derive(Debug)]
pub(crate) struct Recording {
    folder: tempfile::TempDir,
    settings: Settings,
    /// How the recorded run ended.
    pub(crate) ended: Ended,
}

impl Program {
    /// Runs the program without relive.
    pub(crate) fn native(&self, arguments: &[&str], settings: &Settings) -> Ended {
        let mut command = Command::new(&self.path);
        command.args(arguments);
        run::run(command, &settings.limits(true))
    }

    /// Runs the program under the translator.
    pub(crate) fn translated(&self, arguments: &[&str], settings: &Settings) -> Ended {
        let mut command = relive();
        command.args(["run", "--dbi", "--"]).arg(&self.path).args(arguments);
        run::run(command, &settings.limits(true))
    }

    /// Runs the program under `relive record`.
    pub(crate) fn record(&self, arguments: &[&str], settings: &Settings) -> Recording {
        let folder = tempfile::tempdir_in(scratch()).expect("a folder for the trace");
        let mut command = relive();
        command.arg("record").args((!settings.environment && !settings.atomics).then_some("--order-only"));
        command.args(settings.atomics.then_some("--level=atomics")).args(settings.flags);
        if settings.debug_info_only {
            let lists = folder.path().join("nothing");
            fs::write(&lists, "[]").expect("an empty list");
            command.arg("--learnt").arg(lists);
        }
        command.arg("-o").arg(folder.path().join("trace")).arg("--");
        command.arg(&self.path).args(arguments);
        let ended = run::run(command, &settings.limits(true));
        Recording { folder, settings: settings.clone(), ended }
    }

    /// Runs `relive record --learn`, so that later recordings at `--level atomics` order the program's racing accesses.
    pub(crate) fn learn(&self, arguments: &[&str], settings: &Settings) -> Ended {
        let folder = tempfile::tempdir_in(scratch()).expect("a folder for the trace");
        let mut command = relive();
        command.args(["record", "-q", "--learn", "-o"]).arg(folder.path().join("trace")).arg("--");
        command.arg(&self.path).args(arguments);
        run::run(command, &settings.limits(true))
    }
}

impl Recording {
    /// The trace folder.
    pub(crate) fn trace(&self) -> PathBuf {
        self.folder.path().join("trace")
    }

    /// Replays the recording. The first replay derives an order, which later ones follow.
    pub(crate) fn replay(&self, options: &[&str]) -> Ended {
        let mut command = relive();
        command.args(["replay", "--verbose"]).args(options).arg(self.trace());
        run::run(command, &self.settings.limits(false))
    }

    /// Replays the recording with an event log, and returns the report of `relive locks`.
    pub(crate) fn locks(&self) -> Ended {
        let mut command = relive();
        command.args(["locks", "--quiet"]).arg(self.trace());
        run::run(command, &self.settings.limits(false))
    }

    /// Whether the trace has the snapshot of an asynchronous signal that interrupted user code. A replay that has to
    /// find such a point derives no order.
    pub(crate) fn has_async_signal(&self) -> bool {
        let mut command = relive();
        command.arg("dump").arg(self.trace());
        let dumped = run::run(command, &self.settings.limits(false));
        let text = String::from_utf8_lossy(&dumped.stdout).into_owned();
        text.lines().any(|line| line.contains("call name=rt_sigreturn result=") && !line.contains("result=0 "))
    }

    /// Leaves the trace on disk for debugging a failure, and returns its path.
    pub(crate) fn keep(self) -> PathBuf {
        self.folder.keep().join("trace")
    }
}

impl Settings {
    /// The limits of one command. A replay is never sent the signal that ended its recording: it must end by itself.
    fn limits(&self, may_stop: bool) -> Limits {
        Limits { timeout: self.timeout, stop: self.stop.clone().filter(|_| may_stop) }
    }
}

/// A command for the `relive` binary under test, without the caller's `RELIVE_*` variables, which could change its
/// behaviour.
pub(crate) fn relive() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_relive"));
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("RELIVE_") && name != "RELIVE_TRACE_DIR" {
            command.env_remove(name);
        }
    }
    command.env("RELIVE_TRACE_DIR", scratch().join("traces")).env("NO_COLOR", "1");
    command
}

/// Whether `RELIVE_LONG=1` asks for every repetition.
pub(crate) fn long() -> bool {
    std::env::var_os("RELIVE_LONG").is_some_and(|value| value != "0")
}

/// The directory in which tests build and record.
pub(crate) fn scratch() -> PathBuf {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join("stage");
    std::fs::create_dir_all(&folder).expect("the folder for tests");
    folder
}

/// Checks that a replay has the output and exit status of its recording.
pub(crate) fn compare_runs(recorded: &Ended, replayed: &Ended) -> Result<(), String> {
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
