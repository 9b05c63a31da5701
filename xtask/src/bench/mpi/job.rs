//! Builds an MPI program and runs it natively, under the recorder or as a replay.
//!
//! Launchers listen on all interfaces, so every launch gets a network namespace with loopback only.

use crate::bench::{Paths, measure};
use crate::run;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The size of a job, unless it is changed.
pub(super) const RANKS: usize = 2;

/// An installed MPI library.
pub(super) struct Implementation {
    pub(super) name: &'static str,
    compiler: &'static str,
    launcher: &'static [&'static str],
}

pub(super) static IMPLEMENTATIONS: [Implementation; 2] = [
    Implementation {
        name: "Open MPI",
        compiler: "mpicc.openmpi",
        launcher: &["mpirun.openmpi", "--allow-run-as-root", "--oversubscribe"],
    },
    Implementation { name: "MPICH", compiler: "mpicc.mpich", launcher: &["mpiexec.mpich"] },
];

/// How a job runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    Native,
    /// Records an order trace.
    Record,
    /// Records the default trace.
    Default,
    /// Replays the last recording.
    Replay,
}

/// A run that succeeded.
pub(super) struct Run {
    pub(super) stdout: String,
    pub(super) seconds: f64,
}

/// One rank in the output of `relive stats --json`.
#[derive(serde::Deserialize)]
pub(super) struct RankStats {
    pub(super) wildcards: u64,
    pub(super) failed_tests: u64,
    pub(super) log_bytes: u64,
}

/// A program that is compiled for one implementation.
pub(super) struct Job<'p> {
    paths: &'p Paths,
    implementation: &'static Implementation,
    pub(super) program: PathBuf,
    pub(super) ranks: usize,
}

impl<'p> Job<'p> {
    /// Compiles `source`, a path from the project's root.
    pub(super) fn build(
        paths: &'p Paths,
        implementation: &'static Implementation,
        source: &str,
    ) -> Result<Self, String> {
        let source = run::root().join(source);
        let folder = paths.programs.join(implementation.compiler);
        fs::create_dir_all(&folder).map_err(|error| format!("create {}: {error}", folder.display()))?;
        let program = folder.join(source.file_stem().unwrap_or_default());
        let openmp = program.ends_with("hybrid").then_some("-fopenmp");
        measure::run(
            Command::new(implementation.compiler).args(openmp).args(["-O2", "-g", "-o"]).arg(&program).arg(source),
        )?;
        Ok(Self { paths, implementation, program, ranks: RANKS })
    }

    /// Runs the job to its end. A recording replaces the previous trace; a replay ignores `args`.
    pub(super) fn run(&self, mode: Mode, args: &[&str]) -> Result<Run, String> {
        let mut command = in_network_namespace();
        command.env("RELIVE_TRACE_DIR", &self.paths.scratch);
        // The hybrid job may have more threads than there are processors.
        command.env("OMP_WAIT_POLICY", "passive");
        match mode {
            Mode::Native => {}
            Mode::Record | Mode::Default => {
                self.delete_trace();
                command.arg(&self.paths.relive).arg("record").args((mode == Mode::Record).then_some("--order-only"));
                command.arg("-o").arg(self.paths.trace()).arg("--");
            }
            Mode::Replay => {
                command.arg(&self.paths.relive).arg("replay").arg(self.paths.trace());
            }
        }
        if mode != Mode::Replay {
            command
                .args(self.implementation.launcher)
                .args(["-n", &self.ranks.to_string()])
                .arg(&self.program)
                .args(args);
        }
        measure::run(&mut command).map(|(stdout, sample)| Run { stdout, seconds: sample.wall })
    }

    /// The counters of the last recording, for each of the [`RANKS`] ranks.
    pub(super) fn stats(&self) -> Result<[RankStats; RANKS], String> {
        #[derive(serde::Deserialize)]
        struct Stats {
            ranks: [RankStats; RANKS],
        }
        let (json, _) = measure::run(self.paths.relive(&["stats", "--json"]).arg(self.paths.trace()))?;
        let stats: Stats = serde_json::from_str(&json).map_err(|error| format!("relive stats --json: {error}"))?;
        Ok(stats.ranks)
    }

    /// The size of all files of the last recording.
    pub(super) fn trace_bytes(&self) -> Result<u64, String> {
        tree_bytes(&self.paths.trace()).map_err(|error| format!("read the size of the trace: {error}"))
    }

    pub(super) fn delete_trace(&self) {
        self.paths.remove_trace();
    }
}

/// A command that runs its further arguments in a new network namespace with loopback only.
fn in_network_namespace() -> Command {
    let mut command = Command::new("unshare");
    command.arg("-n").args((!run::is_root()).then_some("-r"));
    command.args(["sh", "-c", r#"ip link set lo up && exec "$@""#, "sh"]);
    command
}

fn tree_bytes(path: &Path) -> io::Result<u64> {
    let metadata = fs::symlink_metadata(path)?;
    if !metadata.is_dir() {
        return Ok(metadata.len());
    }
    fs::read_dir(path)?.map(|entry| tree_bytes(&entry?.path())).sum()
}
