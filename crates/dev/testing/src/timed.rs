//! Runs commands under a time limit and captures their output.
//!
//! No test may hang, whatever is broken: a command that exceeds its limit is killed with its whole process group, and
//! the failure names it.

use std::fs::File;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

/// The exit status for a divergence or a failure of relive itself.
pub const TOOL_FAILED: i32 = 125;
/// How often a waiting test polls.
const POLL: Duration = Duration::from_millis(2);

/// A running command, whose output goes to files.
pub struct Running {
    child: Child,
    line: String,
    folder: tempfile::TempDir,
}

/// A finished command.
#[derive(Debug)]
pub struct Ended {
    /// The command line, for messages.
    pub line: String,
    /// Exit code, or 128+S for signal S.
    pub code: i32,
    /// The command's standard output.
    pub stdout: Vec<u8>,
    /// The command's standard error.
    pub stderr: String,
}

/// Starts `command` in a process group of its own, without input.
pub fn start(command: &mut Command) -> Running {
    let folder = tempfile::tempdir().expect("a folder for output");
    let file = |name: &str| File::create(folder.path().join(name)).expect("a file for output");
    command.stdin(Stdio::null()).stdout(file("stdout")).stderr(file("stderr")).process_group(0);
    let line = format!("{command:?}");
    let child = command.spawn().unwrap_or_else(|e| panic!("start {line}: {e}"));
    Running { child, line, folder }
}

/// Runs `command` to its end.
pub fn run(command: &mut Command, limit: Duration) -> Ended {
    start(command).wait(limit)
}

impl Running {
    /// Process id of the command.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// What the command has written to standard output so far.
    pub fn stdout_so_far(&self) -> Vec<u8> {
        std::fs::read(self.folder.path().join("stdout")).expect("its output")
    }

    /// Waits at most `limit` for `ready` to return true. Returns whether it did.
    pub fn wait_until(&mut self, limit: Duration, mut ready: impl FnMut(&Self) -> bool) -> bool {
        let deadline = Instant::now() + limit;
        while Instant::now() < deadline {
            if ready(self) {
                return true;
            }
            std::thread::sleep(POLL);
        }
        false
    }

    /// Sends SIGKILL to the command's whole group.
    pub fn kill_group(&self) {
        kill(&format!("-{}", self.pid()));
    }

    /// Waits for the command to end. Fails the test if that takes longer than `limit`.
    pub fn wait(mut self, limit: Duration) -> Ended {
        let deadline = Instant::now() + limit;
        let status = loop {
            if let Some(status) = self.child.try_wait().expect("our own child") {
                break status;
            }
            if Instant::now() > deadline {
                self.kill_group();
                let _ = self.child.wait();
                let (out, err) = self.written();
                let tail = String::from_utf8_lossy(&out[out.len().saturating_sub(2000)..]).into_owned();
                panic!("{} did not end within {limit:?}\nstdout ends: {tail}\nstderr: {err}", self.line);
            }
            std::thread::sleep(POLL);
        };
        let (stdout, stderr) = self.written();
        Ended { line: self.line, code: code(status), stdout, stderr }
    }

    fn written(&self) -> (Vec<u8>, String) {
        let read = |name: &str| std::fs::read(self.folder.path().join(name)).expect("its output");
        (read("stdout"), String::from_utf8_lossy(&read("stderr")).into_owned())
    }
}

impl Ended {
    /// Fails the test unless the exit code is `code`.
    pub fn expect_code(self, code: i32) -> Self {
        assert_eq!(self.code, code, "{}\nstderr: {}", self.line, self.stderr);
        self
    }

    /// Standard output as text.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.stdout).into_owned()
    }

    /// Fails the test if the tool panicked, crashed, or failed without a line that says why.
    pub fn expect_clean_report(&self) {
        assert!(!self.stderr.contains("panicked"), "{}\nstderr: {}", self.line, self.stderr);
        let died = [128 + 6, 128 + 7, 128 + 11];
        assert!(!died.contains(&self.code), "{} died: {}\nstderr: {}", self.line, self.code, self.stderr);
        if self.code == TOOL_FAILED {
            let said = self.stderr.lines().any(|l| l.starts_with("relive: "));
            assert!(said, "{} failed without a message\nstderr: {}", self.line, self.stderr);
        }
    }
}

/// Sends SIGKILL to `target`, a process id, or a group with a minus sign.
pub fn kill(target: &str) {
    // The target may have exited already, so errors are ignored.
    let _ = Command::new("sh").args(["-c", &format!("kill -s KILL -- {target}")]).stderr(Stdio::null()).status();
}

/// Sends the signal `name`, such as `TERM`, to a process that must exist. Minimal systems have only the shell's `kill`.
pub fn signal(name: &str, pid: impl std::fmt::Display) {
    let line = format!("kill -s {name} {pid}");
    assert!(Command::new("sh").args(["-c", &line]).status().expect("a shell").success(), "{line}");
}

/// The children of process `pid`, whichever of its threads started them.
pub fn children(pid: u32) -> Vec<u32> {
    let Ok(tasks) = std::fs::read_dir(format!("/proc/{pid}/task")) else { return Vec::new() };
    let list = |task: std::fs::DirEntry| std::fs::read_to_string(task.path().join("children")).unwrap_or_default();
    tasks.flatten().map(list).flat_map(|l| l.split(' ').filter_map(|p| p.parse().ok()).collect::<Vec<_>>()).collect()
}

/// The command `relive record --level=sync -o TRACE -- PROGRAM`, to which the caller adds the program's arguments.
/// Without a level, a divergence would be remembered in the user's cache and change what later runs test.
pub fn record(trace: &Path, program: &Path) -> Command {
    record_with(&["--level=sync"], trace, program)
}

/// Like [`record`], with `options` for `relive record`.
pub fn record_with(options: &[&str], trace: &Path, program: &Path) -> Command {
    let mut command = Command::new(crate::binary());
    command.arg("record").args(options).arg("-o").arg(trace).arg("--").arg(program);
    command
}

/// `relive replay TRACE`.
pub fn replay(trace: &Path) -> Command {
    let mut command = Command::new(crate::binary());
    command.args(["replay", "--verbose"]).arg(trace);
    command
}

/// Builds `guests/faults/NAME.c` into `folder` and returns the program's path.
pub fn guest(folder: &Path, name: &str) -> PathBuf {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../../../guests/faults/{name}.c"));
    let program = folder.join(name);
    let mut compiler = Command::new("cc");
    compiler.args(["-g", "-O1", "-Wall", "-Werror", "-pthread", "-o"]).arg(&program).arg(source);
    run(&mut compiler, Duration::from_mins(2)).expect_code(0);
    program
}

/// Exit code as a shell sees it.
fn code(status: ExitStatus) -> i32 {
    status.code().unwrap_or_else(|| 128 + status.signal().unwrap_or_default())
}
