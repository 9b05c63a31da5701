//! Runs a hunt or a native command, and counts the CPU time of all its processes.

use super::Result;
use crate::bench::Paths;
use crate::bench::measure::{Sample, children_seconds, run_for};
use nix::sys::prctl::set_child_subreaper;
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::Duration;

/// How long after its planned end a command is killed.
pub(super) const GRACE: Duration = Duration::from_mins(5);

/// Like [`run_for`], but also counts orphans, such as the processes of a run that the hunt has killed.
pub(super) fn timed(command: &mut Command, limit: Duration) -> Result<(Output, Sample)> {
    set_child_subreaper(true)?;
    let before = children_seconds();
    let (output, sample) =
        run_for(command, limit).map_err(|error| format!("`{}`: {error}", crate::run::line_of(command)))?;
    while waitpid(None, Some(WaitPidFlag::WNOHANG)).is_ok_and(|status| status != WaitStatus::StillAlive) {}
    Ok((output, Sample { cpu: children_seconds() - before, ..sample }))
}

/// The exit status and the last message of a command.
pub(super) fn ending(output: &Output) -> String {
    let said = String::from_utf8_lossy(if output.stderr.is_empty() { &output.stdout } else { &output.stderr });
    format!("{}: {}", output.status, said.trim_end().lines().last().unwrap_or("(no message)"))
}

/// The outcome of one hunt.
pub(super) struct Hunt {
    /// What `--json` printed, or null.
    pub(super) result: Value,
    /// Why relive gave no verdict.
    pub(super) error: Option<String>,
    pub(super) times: Sample,
    /// The lines of its report.
    pub(super) said: Vec<String>,
    /// The output of its failed run.
    pub(super) printed: String,
}

/// A binary of relive.
pub(super) struct Hunter<'a> {
    /// Its name in the report.
    pub(super) name: &'static str,
    binary: PathBuf,
    paths: &'a Paths,
}

impl<'a> Hunter<'a> {
    pub(super) fn new(name: &'static str, binary: &Path, paths: &'a Paths) -> Result<Self> {
        let binary = binary.canonicalize().map_err(|error| format!("{}: {error}", binary.display()))?;
        Ok(Self { name, binary, paths })
    }

    fn run(&self, verb: &str, folder: &Path, words: &str, limit: Duration) -> Result<(Output, Sample)> {
        self.paths.remove_trace();
        let mut command = Command::new(&self.binary);
        command.args([verb, "-o"]).arg(self.paths.trace()).args(words.split(' '));
        timed(command.env("RELIVE_TRACE_DIR", &self.paths.scratch).current_dir(folder), limit)
    }

    /// Fills relive's cache, so that a figure does not depend on what ran before.
    pub(super) fn warm_up(&self, folder: &Path, command: &str) -> Result<()> {
        self.run("record", folder, &format!("--level serial -- {command}"), GRACE)?;
        Ok(())
    }

    /// Runs `relive hunt --json --time TIME WORDS…` in `folder`.
    pub(super) fn hunt(&self, folder: &Path, time: Duration, words: &str) -> Result<Hunt> {
        let words = format!("--json --time {}s {words}", time.as_secs());
        let (output, times) = self.run("hunt", folder, &words, time + GRACE)?;
        let result: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        let decided = result.is_object() && matches!(output.status.code(), Some(0 | 66));
        let stderr = String::from_utf8_lossy(&output.stderr);
        let said = stderr.lines().filter_map(|line| Some(line.strip_prefix("relive: ")?.to_owned())).collect();
        let printed = stderr.split_inclusive('\n').filter(|line| !line.starts_with("relive: ")).collect();
        Ok(Hunt { result, error: (!decided).then(|| ending(&output)), times, said, printed })
    }
}
