//! A sandbox with its own trace directory and cache, in which small C programs are built, recorded and replayed.

use std::fs;
use std::path::PathBuf;
use std::process::{Child, Command, Output, Stdio};
use tempfile::TempDir;

/// A temporary directory in which commands run.
pub struct Sandbox {
    folder: TempDir,
}

/// The exit status and output of a finished command.
#[derive(Debug, PartialEq, Eq)]
pub struct Run {
    /// The exit code, or `None` after a signal.
    pub status: Option<i32>,
    /// Standard output.
    pub stdout: String,
    /// Standard error, with the sandbox's path replaced by `SANDBOX` and sizes replaced by `SIZE`. It lacks
    /// [`crate::RUNS_AGAIN`], which the tests of `no_effects` check.
    pub stderr: String,
}

impl Default for Sandbox {
    fn default() -> Self {
        Self::new()
    }
}

impl Sandbox {
    /// An empty sandbox.
    pub fn new() -> Self {
        Self { folder: tempfile::tempdir().unwrap() }
    }

    /// The path of the file `name` in the sandbox.
    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Compiles the C code `source` into the program `name`.
    pub fn build(&self, name: &str, source: &str) -> PathBuf {
        self.build_with(name, source, &[])
    }

    /// Like [`Self::build`], with more compiler arguments.
    pub fn build_with(&self, name: &str, source: &str, flags: &[&str]) -> PathBuf {
        let code = self.path(&format!("{name}.c"));
        fs::write(&code, source).unwrap();
        let program = self.path(name);
        let compiler =
            Command::new("gcc").args(["-g", "-O1", "-pthread", "-o"]).arg(&program).arg(&code).args(flags).status();
        assert!(compiler.unwrap().success(), "gcc builds {name}");
        program
    }

    /// Runs `relive` to completion and captures its output.
    pub fn relive<A: AsRef<std::ffi::OsStr>>(&self, arguments: impl IntoIterator<Item = A>) -> Run {
        let child = self.start(arguments, Stdio::null());
        self.finish(child)
    }

    /// Starts `relive` without waiting for it.
    pub fn start<A: AsRef<std::ffi::OsStr>>(&self, arguments: impl IntoIterator<Item = A>, stdin: Stdio) -> Child {
        self.configure(Command::new(crate::binary()).args(arguments).stdin(stdin)).spawn().unwrap()
    }

    /// Runs a shell script and captures its output. The script finds `relive` as `$RELIVE`.
    pub fn shell(&self, script: &str) -> Run {
        let mut shell = Command::new("sh");
        shell.args(["-c", script]).env("RELIVE", crate::binary()).stdin(Stdio::null());
        self.finish(self.configure(&mut shell).spawn().unwrap())
    }

    fn configure<'a>(&self, command: &'a mut Command) -> &'a mut Command {
        command
            .current_dir(self.folder.path())
            .env("RELIVE_TRACE_DIR", self.path("traces"))
            .env("XDG_CACHE_HOME", self.path("cache"))
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
    }

    /// Waits for `child` and collects its output.
    pub fn finish(&self, child: Child) -> Run {
        let Output { status, stdout, stderr } = child.wait_with_output().unwrap();
        let folder = fs::canonicalize(self.folder.path()).unwrap();
        let stderr = String::from_utf8(stderr).unwrap().replace(&*folder.to_string_lossy(), "SANDBOX");
        let stderr =
            stderr.lines().filter(|&line| line != crate::RUNS_AGAIN).map(without_sizes).collect::<Vec<_>>().join("\n");
        Run { status: status.code(), stdout: String::from_utf8(stdout).unwrap(), stderr }
    }

    /// The path of the latest trace.
    pub fn latest(&self) -> PathBuf {
        fs::canonicalize(self.path("traces/latest")).unwrap()
    }
}

/// Replaces the sizes in `line` by `SIZE`, since they differ from run to run.
fn without_sizes(line: &str) -> String {
    let words: Vec<&str> = line.split(' ').collect();
    let is_unit = |word: &str| ["B", "KiB", "MiB"].contains(&word.trim_end_matches([')', ',']));
    let shown = words.iter().enumerate().map(|(index, &word)| {
        let number = word.trim_start_matches('(');
        let size = number.parse::<f64>().is_ok() && words.get(index + 1).is_some_and(|&next| is_unit(next));
        if size { word.replace(number, "SIZE") } else { word.to_owned() }
    });
    shown.collect::<Vec<_>>().join(" ")
}
