//! The race detectors that are compared with relive: how each is built and started, and how it reports a race. The
//! timings and the findings use the same command lines.

use crate::bench::isolated::RunResult;
use crate::run;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The exit status with which relive and `ThreadSanitizer` signal races.
pub(super) const RACES: i32 = 66;

/// A race detector other than relive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Peer {
    /// gcc's `ThreadSanitizer`.
    TsanGcc,
    /// clang's `ThreadSanitizer`.
    TsanClang,
    /// Valgrind's Helgrind.
    Helgrind,
    /// Valgrind's DRD.
    Drd,
}

impl Peer {
    /// All variants.
    pub(super) const ALL: [Self; 4] = [Self::TsanGcc, Self::TsanClang, Self::Helgrind, Self::Drd];

    /// The tool's name in the report.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::TsanGcc => "TSan, gcc",
            Self::TsanClang => "TSan, clang",
            Self::Helgrind => "Helgrind",
            Self::Drd => "DRD",
        }
    }

    /// How programs are compiled for this tool.
    pub(super) const fn build(self) -> Build {
        match self {
            Self::TsanGcc => Build::TsanGcc,
            Self::TsanClang => Build::TsanClang,
            Self::Helgrind | Self::Drd => Build::Plain,
        }
    }

    /// The command that runs `program` under this tool.
    pub(super) fn command(self, program: &Path) -> Command {
        let valgrind = |tool: &str| {
            let mut command = Command::new("valgrind");
            command.args(["-q", &format!("--tool={tool}")]).arg(program);
            command
        };
        match self {
            Self::TsanGcc | Self::TsanClang => {
                let mut command = Command::new(program);
                // OpenMP's runtime is not instrumented, and asks for this.
                if uses_openmp(program) {
                    command.env("TSAN_OPTIONS", "ignore_noninstrumented_modules=1");
                }
                command
            }
            Self::Helgrind => valgrind("helgrind"),
            Self::Drd => valgrind("drd"),
        }
    }

    /// Whether this tool reported a race in the run.
    pub(super) fn reported(self, ended: &RunResult) -> bool {
        let says = |text: &str| ended.stderr.contains(text);
        match self {
            Self::TsanGcc | Self::TsanClang => says("WARNING: ThreadSanitizer:"),
            Self::Helgrind => says("Possible data race"),
            Self::Drd => says("Conflicting load") || says("Conflicting store"),
        }
    }

    /// Returns a message if this tool is not installed.
    pub(super) fn missing(self) -> Option<String> {
        let there = match self {
            Self::TsanGcc | Self::TsanClang => self.build().compiler(false).is_some(),
            Self::Helgrind | Self::Drd => run::succeeds(Command::new("valgrind").arg("--version")),
        };
        (!there).then(|| format!("{} is not installed: `cargo xtask setup --bench` installs it", self.name()))
    }
}

/// Whether `program` is linked with the OpenMP runtime of gcc or clang.
fn uses_openmp(program: &Path) -> bool {
    let Ok(output) = run::capture(Command::new("ldd").arg(program)) else { return false };
    let libraries = String::from_utf8_lossy(&output.stdout);
    libraries.contains("libgomp.so") || libraries.contains("libomp.so")
}

/// How a program is compiled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Build {
    /// With gcc, without instrumentation.
    Plain,
    /// With gcc and `-fsanitize=thread`.
    TsanGcc,
    /// With clang and `-fsanitize=thread`.
    TsanClang,
}

impl Build {
    /// All variants.
    pub(super) const ALL: [Self; 3] = [Self::Plain, Self::TsanGcc, Self::TsanClang];

    /// The subdirectory of `folder` for this build's programs.
    pub(super) fn folder(self, folder: &Path) -> PathBuf {
        folder.join(match self {
            Self::Plain => "plain",
            Self::TsanGcc => "tsan-gcc",
            Self::TsanClang => "tsan-clang",
        })
    }

    /// The command that compiles an optimised Rust program. Its standard library is never instrumented.
    pub(super) fn rustc(self) -> Command {
        let mut command = Command::new("rustc");
        command.args(["--edition=2024", "-O", "-g"]);
        if self != Self::Plain {
            // Sanitizers are unstable, but the stable toolchain has their runtimes.
            command.env("RUSTC_BOOTSTRAP", "1").args(["-Zsanitizer=thread", "-Cunsafe-allow-abi-mismatch=sanitizer"]);
        }
        command
    }

    /// The command of the C or C++ compiler, if it is installed.
    pub(super) fn compiler(self, cpp: bool) -> Option<Command> {
        let names: &[&str] = match (self, cpp) {
            (Self::Plain | Self::TsanGcc, false) => &["gcc"],
            (Self::Plain | Self::TsanGcc, true) => &["g++"],
            (Self::TsanClang, false) => &["clang", "clang-14"],
            (Self::TsanClang, true) => &["clang++", "clang++-14"],
        };
        let name = names.iter().find(|name| run::succeeds(Command::new(name).arg("--version")))?;
        let mut command = Command::new(name);
        if self != Self::Plain {
            command.arg("-fsanitize=thread");
        }
        Some(command)
    }
}

/// Returns the first line of each tool's `--version` output.
pub(super) fn versions() -> String {
    let mut commands = vec![Command::new("valgrind")];
    commands.extend([Build::Plain, Build::TsanClang].iter().filter_map(|build| build.compiler(false)));
    let version = |command: &mut Command| {
        let output = run::capture(command.arg("--version")).ok()?;
        String::from_utf8_lossy(&output.stdout).lines().next().map(str::to_owned)
    };
    commands.iter_mut().filter_map(version).collect::<Vec<_>>().join("; ")
}
