//! A folder in which shell commands build, record and replay programs, under a time limit.

use crate::timed::{self, Ended, Running};
use crate::{REPOSITORY, needs};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// The time limit of a command. Only a hang takes this long.
pub const LIMIT: Duration = Duration::from_mins(4);

/// The folder, and the surroundings of its commands.
pub struct Site {
    folder: tempfile::TempDir,
    is_isolated: bool,
    variables: Vec<(&'static str, String)>,
}

impl Default for Site {
    fn default() -> Self {
        Self::new()
    }
}

impl Site {
    /// An empty site.
    pub fn new() -> Self {
        Self { folder: tempfile::tempdir().expect("a folder"), is_isolated: false, variables: Vec::new() }
    }

    /// Gives each command a network namespace with only loopback. Its servers can then use fixed ports, or listen on
    /// all interfaces.
    pub fn isolated(self) -> Self {
        require_isolation();
        Self { is_isolated: true, ..self }
    }

    /// Sets an environment variable for each command.
    pub fn with_variable(mut self, name: &'static str, value: &str) -> Self {
        self.variables.push((name, value.to_owned()));
        self
    }

    /// The path of the file `name` in the folder.
    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Writes the file `name`.
    pub fn write(&self, name: &str, text: &str) {
        std::fs::write(self.path(name), text).expect("a file");
    }

    /// Starts a shell command in the folder. The command can use `relive`, `$REPOSITORY` and `$GUESTS`.
    pub fn start(&self, line: &str) -> Running {
        let mut command = Command::new("sh");
        if self.is_isolated {
            command.args(["-c", &format!("exec {} sh -c \"$0\"", isolating_prefix()), line]);
        } else {
            command.args(["-c", line]);
        }
        command.current_dir(self.folder.path()).env_remove("RUST_BACKTRACE");
        let binaries = Path::new(crate::binary()).parent().expect("its folder").display();
        command.env("PATH", format!("{binaries}:{}", std::env::var("PATH").expect("a search path")));
        command.env("REPOSITORY", REPOSITORY).env("GUESTS", format!("{REPOSITORY}/guests"));
        // With a shared `TMPDIR`, concurrent Open MPI launchers would race for a session directory of the same name.
        command.env("TMPDIR", self.folder.path()).env("RELIVE_TRACE_DIR", self.path("store"));
        timed::start(command.envs(self.variables.clone()))
    }

    /// Runs a shell command to its end. relive itself must not panic; the recorded program may.
    pub fn run(&self, line: &str) -> Ended {
        let ended = self.start(line).wait(LIMIT);
        let is_own_panic = |line: &str| line.contains("panicked") && !line.contains(" at crates/cli/tests/");
        assert!(!ended.stderr.lines().any(is_own_panic), "{}", ended.stderr);
        assert!(!ended.stderr.contains("broken invariant"), "{}", ended.stderr);
        ended
    }

    /// Runs a shell command that must succeed and print JSON.
    pub fn json(&self, line: &str) -> serde_json::Value {
        serde_json::from_slice(&self.run(line).expect_code(0).stdout).expect("JSON")
    }

    /// `relive stats --json` of a trace.
    pub fn stats(&self, trace: &str) -> serde_json::Value {
        self.json(&format!("relive stats --json {trace}"))
    }
}

/// Requires what [`isolating_prefix`] uses.
pub(crate) fn require_isolation() {
    needs::NAMESPACES.require();
    needs::program("ip").require();
}

/// Shell words that run the command after them in a network namespace with only loopback.
pub(crate) fn isolating_prefix() -> String {
    let user = if rustix::process::geteuid().is_root() { "" } else { "--map-root-user" };
    format!("unshare --net --uts {user} sh -c 'ip link set lo up || exit 99; exec \"$@\"' sh")
}

/// The lines that relive has printed. Open MPI 5 ends its own messages with a zero byte.
pub fn messages(ended: &Ended) -> Vec<&str> {
    ended.stderr.lines().filter_map(|line| line.trim_start_matches('\0').strip_prefix("relive: ")).collect()
}

/// Fails the test unless one of relive's lines contains all `parts`.
pub fn expect_message(ended: &Ended, parts: &[&str]) {
    let is_there = messages(ended).iter().any(|line| parts.iter().all(|part| line.contains(part)));
    assert!(is_there, "no line with {parts:?} from {}\nstderr: {}", ended.line, ended.stderr);
}

/// The number of the first line in the source file `guest` that contains `text`.
pub fn line_of(guest: &str, text: &str) -> usize {
    let source = std::fs::read_to_string(format!("{REPOSITORY}/guests/{guest}")).expect("the guest");
    source.lines().position(|line| line.contains(text)).expect("the text") + 1
}
