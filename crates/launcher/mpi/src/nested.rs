//! An MPI job that a recorded script or test runner is about to start.
//!
//! The launcher and the ranks would be recorded as plain processes, with the insides of the MPI library. Such a trace
//! rarely replays, so relive stops before the job runs and says which line to change.

use super::launcher::Launcher;
use relive_processes::procfs::{ancestors, link, words_of};
use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};

/// A larger file is not searched for the launcher's name.
const SCRIPT_BYTES_MAX: u64 = 1 << 20;

/// The call of an MPI launcher inside a recording.
#[derive(Clone, Debug, thiserror::Error)]
#[error("stopped the program, because it starts an MPI job")]
pub struct NestedJob {
    /// The launcher and its arguments.
    pub command: Vec<OsString>,
    /// The script and the number of its only line that names the launcher.
    pub place: Option<(PathBuf, usize)>,
}

impl NestedJob {
    /// Whether the recorded process `pid` is a launcher that will start ranks as its own descendants.
    pub fn is_started_by(pid: u32) -> bool {
        // Slurm's daemons start the tasks of srun, which is recorded like any other client.
        let is_srun = || words_of(pid, "cmdline").first().is_some_and(|word| Path::new(word).ends_with("srun"));
        !matches!(Launcher::of_recorded(pid), Ok(None)) && !is_srun()
    }

    /// Describes the launcher that process `pid` runs.
    pub fn of(pid: u32) -> Self {
        let command = words_of(pid, "cmdline");
        let name = command.first().and_then(|word| Path::new(word).file_name()?.to_str());
        let place = name.zip(ancestors(pid).find(|&other| other != pid)).and_then(|(name, parent)| {
            let folder = link(parent, "cwd")?;
            let mut scripts = words_of(parent, "cmdline").into_iter().skip(1).map(PathBuf::from);
            scripts.find_map(|script| only_line_with(&folder.join(&script), name).map(|line| (script, line)))
        });
        Self { command, place }
    }
}

fn only_line_with(script: &Path, name: &str) -> Option<usize> {
    fs::metadata(script).ok().filter(|file| file.is_file() && file.len() <= SCRIPT_BYTES_MAX)?;
    let text = fs::read_to_string(script).ok()?;
    let mut found = (1..).zip(text.lines()).filter(|(_, line)| line.contains(name) && !line.trim().starts_with('#'));
    let (number, _) = found.next()?;
    found.next().is_none().then_some(number)
}
