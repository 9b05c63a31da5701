//! Runs one command of a workload under a time limit, keeps its output, and ends every process that it leaves behind.
//!
//! Commands get a fixed environment and an empty home folder, so relive starts with an empty cache.

use super::workload;
use crate::bench::measure::children_seconds;
use crate::run::{self, Failure, Outcome, at};
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;
use std::fs::{self, File};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};

/// Where the commands of one workload run. They can use `$RELIVE`, and `$RUN` for the folder of their output.
pub(super) struct Steps {
    work: PathBuf,
    run: PathBuf,
    relive: PathBuf,
    /// It is not below `target`, because the path of a Unix socket must be short.
    temporary: tempfile::TempDir,
}

/// A finished command.
pub(super) struct Ended {
    /// The exit status, or 128+S for signal S. `None` if the command was killed at the time limit.
    pub(super) status: Option<i32>,
    pub(super) stdout: Vec<u8>,
    /// Standard output and error as text, without the paths of this machine.
    pub(super) report: String,
    pub(super) stderr: String,
    pub(super) times: Times,
}

/// What a command took, in seconds.
#[derive(Clone, Copy)]
pub(super) struct Times {
    pub(super) wall: f64,
    /// User and system time of all its processes.
    pub(super) cpu: f64,
}

impl Steps {
    /// Prepares a run of the workload that is built in `folder`.
    pub(super) fn new(folder: &Path, relive: &Path) -> Outcome<Self> {
        Self::named("run", folder, relive)
    }

    /// The same with `folder/name` as `$RUN`.
    pub(super) fn named(name: &str, folder: &Path, relive: &Path) -> Outcome<Self> {
        // Servers and MPI launchers leave their process group, but they cannot escape a subreaper.
        nix::sys::prctl::set_child_subreaper(true).map_err(|errno| Failure::Other(format!("prctl: {errno}")))?;
        let run = folder.join(name);
        run::recreate(&run)?;
        run::recreate(&run.join("home"))?;
        let temporary = tempfile::tempdir().map_err(at(&std::env::temp_dir()))?;
        Ok(Self { work: folder.join("work"), run, relive: relive.to_owned(), temporary })
    }

    /// The path of `$RUN/name`.
    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.run.join(name)
    }

    /// Removes the trace, and the cache with which it shares its largest files.
    pub(super) fn remove_trace(&self) -> Outcome {
        for folder in ["trace", "home"].map(|name| self.path(name)).iter().filter(|folder| folder.exists()) {
            fs::remove_dir_all(folder).map_err(at(folder))?;
        }
        Ok(())
    }

    /// Removes the trace, and keeps the cache.
    pub(super) fn remove_only_trace(&self) -> Outcome {
        let trace = self.path("trace");
        if trace.exists() { fs::remove_dir_all(&trace).map_err(at(&trace)) } else { Ok(()) }
    }

    /// Runs the shell command `line`. Its output stays in `$RUN/NAME.out` and `$RUN/NAME.err`.
    pub(super) fn run(&self, name: &str, line: &str, limit: Duration) -> Outcome<Ended> {
        let stdout = self.path(&format!("{name}.out"));
        let stderr = self.path(&format!("{name}.err"));
        let mut shell = self.shell(line);
        shell.stdout(File::create(&stdout).map_err(at(&stdout))?);
        shell.stderr(File::create(&stderr).map_err(at(&stderr))?);
        let cpu_before = children_seconds();
        let started = Instant::now();
        let status = shell.spawn().and_then(|child| wait(child, limit));
        let wall = started.elapsed().as_secs_f64();
        end_descendants();
        let printed = fs::read(&stdout).map_err(at(&stdout))?;
        Ok(Ended {
            status: status.map_err(|cause| Failure::Start { line: line.to_owned(), cause })?,
            report: self.without_paths(&printed),
            stdout: printed,
            stderr: self.without_paths(&fs::read(&stderr).map_err(at(&stderr))?),
            times: Times { wall, cpu: children_seconds() - cpu_before },
        })
    }

    fn shell(&self, line: &str) -> Command {
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", line]).current_dir(&self.work).stdin(Stdio::null()).env_clear();
        shell.env("PATH", workload::search_path()).env("LANG", "C.UTF-8");
        shell.env("HOME", self.path("home")).env("TMPDIR", self.temporary.path()).env("CARGO_HOME", cargo_home());
        shell.env("SOURCES", workload::sources()).env("RUN", &self.run).env("RELIVE", &self.relive);
        shell
    }

    fn without_paths(&self, bytes: &[u8]) -> String {
        let mut text = String::from_utf8_lossy(bytes).into_owned();
        let home = std::env::home_dir().unwrap_or_default();
        for folder in [&self.run, &self.work, self.temporary.path(), run::root(), &home] {
            if folder.parent().is_some() {
                text = text.replace(&format!("{}/", folder.display()), "");
            }
        }
        text
    }
}

/// Where the build of a Rust workload has left its crates.
fn cargo_home() -> PathBuf {
    std::env::var_os("CARGO_HOME")
        .map_or_else(|| std::env::home_dir().unwrap_or_default().join(".cargo"), PathBuf::from)
}

/// A thread does the waiting, because polling would round up the wall time of a short run.
fn wait(mut child: Child, limit: Duration) -> std::io::Result<Option<i32>> {
    let (sender, receiver) = mpsc::channel();
    std::thread::spawn(move || sender.send(child.wait()));
    let Ok(status) = receiver.recv_timeout(limit) else { return Ok(None) };
    let status = status?;
    Ok(status.code().or(status.signal().map(|signal| 128 + signal)))
}

/// Kills and reaps children until there is none. The children of each become ours.
///
/// The wait must not block. The thread of [`wait`] can reap the shell first, and an orphan that was not ours when we
/// listed the children would then be waited for without having been killed.
fn end_descendants() {
    loop {
        for child in run::children_of(std::process::id()) {
            // It fails only if the child has ended meanwhile.
            let _ = kill(Pid::from_raw(child.cast_signed()), Signal::SIGKILL);
        }
        match waitpid(None, Some(WaitPidFlag::WNOHANG)) {
            Ok(WaitStatus::StillAlive) => std::thread::sleep(Duration::from_millis(1)),
            Ok(_) => {}
            Err(_) => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Steps;
    use std::path::Path;
    use std::time::Duration;

    #[test]
    fn no_process_outlives_its_step() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::create_dir(folder.path().join("work")).unwrap();
        let steps = Steps::new(folder.path(), Path::new("unused")).unwrap();
        let ended = steps.run("daemon", "setsid sleep 6000 & printf /proc/$!", Duration::from_mins(1)).unwrap();
        assert_eq!(ended.status, Some(0));
        assert!(!Path::new(str::from_utf8(&ended.stdout).unwrap()).exists());
        // Each round leaves a chain of orphans, while another thread waits for the shell.
        for _ in 0..20 {
            let ended = steps.run("hang", "(sleep 6000; true); true", Duration::from_millis(10)).unwrap();
            assert_eq!(ended.status, None);
            assert!(crate::run::children_of(std::process::id()).is_empty());
        }
    }
}
