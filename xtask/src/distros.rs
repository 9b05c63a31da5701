//! `cargo xtask distros`: runs the tests on other builds of glibc than this machine's.
//!
//! The test executables and relive are built once, here. On each platform they compile their guests with its compiler
//! and headers, and the guests run on its libc. Platforms are downloaded into `target/distros` and kept there.

mod debian;
mod namespace;
mod sysroot;

use crate::run::{self, Failure, Outcome};
use crate::run::{at, output_of, recreate};
use cargo_metadata::Message;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::thread::JoinHandle;

const USAGE: &str = "\
usage: cargo xtask distros [--quick] [--on PLATFORM] [--test NAME [ARGS…]]

  --quick         the subset that `cargo xtask test --full` runs
  --on PLATFORM   only glibc-2.34, debian-13 or debian-unstable
  --test NAME     only this integration test, which gets the remaining arguments

Debian's packages come from the mirror that apt uses, or from $RELIVE_DEBIAN_MIRROR.
glibc 2.34 comes from conda-forge, through micromamba, mamba or conda.
";

/// A build of glibc, with a compiler for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Platform {
    /// Red Hat's 2.34, as a sysroot for this machine's compiler.
    Glibc234,
    Debian13,
    DebianUnstable,
}

impl Platform {
    const ALL: [Self; 3] = [Self::Glibc234, Self::Debian13, Self::DebianUnstable];

    fn name(self) -> &'static str {
        match self {
            Self::Glibc234 => "glibc-2.34",
            Self::Debian13 => "debian-13",
            Self::DebianUnstable => "debian-unstable",
        }
    }

    fn debian_suite(self) -> Option<&'static str> {
        match self {
            Self::Glibc234 => None,
            Self::Debian13 => Some("trixie"),
            Self::DebianUnstable => Some("unstable"),
        }
    }

    /// The minor versions of glibc that its programs may find. The tests check this, so they can't pass on the host's.
    fn glibc_minors(self) -> &'static str {
        match self {
            Self::Glibc234 => "34-34",
            Self::Debian13 => "41-41",
            Self::DebianUnstable => "43-999",
        }
    }
}

/// An integration test and its arguments.
type Test = (String, Vec<String>);

fn test(binary: &str, filter: &str) -> Test {
    (binary.to_owned(), vec![filter.to_owned()])
}

/// What to run, and where.
#[derive(Clone, Debug)]
struct Plan {
    platforms: Vec<Platform>,
    /// Debian packages besides the C compiler.
    packages: &'static [&'static str],
    tests: Vec<Test>,
}

impl Plan {
    fn full() -> Self {
        let tests = [test("closed", ""), test("guests", ""), test("cli", "syscalls::"), test("races", "cases::")];
        Self { platforms: Platform::ALL.to_vec(), packages: &["g++", "gdb"], tests: tests.to_vec() }
    }

    /// Leaves out Debian unstable, whose daily changes must not fail the test of an unrelated commit.
    fn quick() -> Self {
        // The runner takes one filter.
        let filters = ["platforms::", "environment::cancel", "environment::stdio_cancel", "environment::dlopen"];
        let mut tests = filters.map(|filter| test("guests", filter)).to_vec();
        tests.push(test("cli", "stack_residue::each_operation"));
        Self { platforms: vec![Platform::Glibc234, Platform::Debian13], packages: &[], tests }
    }

    fn parse(args: &[String]) -> Option<Self> {
        let mut plan = if args.iter().any(|arg| arg == "--quick") { Self::quick() } else { Self::full() };
        let mut args = args.iter();
        while let Some(arg) = args.next() {
            match arg.as_str() {
                "--quick" => {}
                "--on" => {
                    let name = args.next()?;
                    plan.platforms = vec![Platform::ALL.into_iter().find(|platform| platform.name() == name)?];
                }
                "--test" => plan.tests = vec![(args.next()?.clone(), args.by_ref().cloned().collect())],
                _ => return None,
            }
        }
        Some(plan)
    }
}

/// `cargo xtask distros`, with its arguments.
pub(crate) fn command(args: &[String]) -> Outcome {
    if args.first().is_some_and(|arg| arg == "--help") {
        print!("{USAGE}");
        return Ok(());
    }
    let plan =
        Plan::parse(args).ok_or_else(|| Failure::Other(format!("distros: wrong arguments\n{}", USAGE.trim_end())))?;
    Downloads::start(plan)?.test()
}

/// Starts the downloads for the subset of `cargo xtask test --full`.
pub(crate) fn start_quick() -> Outcome<Downloads> {
    Downloads::start(Plan::quick())
}

fn missing_prerequisite(platform: Platform) -> Option<String> {
    let source =
        if platform.debian_suite().is_some() { debian::mirror().err() } else { crate::setup::conda::installer().err() };
    source.or_else(|| namespace::check().err()).map(|problem| format!("test on {}: {problem}", platform.name()))
}

/// Platforms that are being fetched while the caller compiles.
#[derive(Debug)]
pub(crate) struct Downloads {
    plan: Plan,
    target: PathBuf,
    threads: Vec<JoinHandle<Outcome>>,
}

impl Downloads {
    fn start(plan: Plan) -> Outcome<Self> {
        if let Some(problem) = plan.platforms.iter().find_map(|&platform| missing_prerequisite(platform)) {
            return Err(Failure::Other(problem));
        }
        let target = run::target_folder()?;
        let fetch = |&platform: &Platform| {
            let (folder, packages) = (folder_of(&target, platform), plan.packages);
            std::thread::spawn(move || match platform.debian_suite() {
                Some(suite) => debian::fetch(&folder, suite, packages),
                None => sysroot::fetch(&folder),
            })
        };
        let threads = plan.platforms.iter().map(fetch).collect();
        Ok(Self { plan, target, threads })
    }

    /// Builds the tests and runs all of them on each platform.
    pub(crate) fn test(self) -> Outcome {
        let executables = build(&self.plan.tests)?;
        let mut runs = Vec::new();
        for (name, arguments) in &self.plan.tests {
            runs.extend(executables.iter().filter(|(built, _)| built == name).map(|(_, path)| (name, arguments, path)));
        }
        let mut failed = Vec::new();
        for (&platform, download) in self.plan.platforms.iter().zip(self.threads) {
            download.join().expect("a download does not panic")?;
            let folder = folder_of(&self.target, platform);
            for (name, arguments, executable) in &runs {
                println!("distros: {name} {} on {}", arguments.join(" "), platform.name());
                let mut command = match platform.debian_suite() {
                    Some(_) => namespace::in_root(&folder, &self.target, &debian::root(&folder))?,
                    None => namespace::with_compilers(&folder, &self.target, &sysroot::compilers(&folder))?,
                };
                command.arg(executable).arg("--format=terse").args(*arguments);
                if run::step(command.env("RELIVE_TEST_GLIBC", platform.glibc_minors())).is_err() {
                    failed.push(format!("{name} on {}", platform.name()));
                }
            }
        }
        if !failed.is_empty() {
            return Err(Failure::Other(format!("distros: failed: {}", failed.join(", "))));
        }
        let names: Vec<_> = self.plan.platforms.iter().map(|platform| platform.name()).collect();
        println!("distros: passed on {} platforms ({})", names.len(), names.join(", "));
        Ok(())
    }
}

/// Fetches the oldest supported glibc, and returns a C compiler whose programs need no newer one.
pub(crate) fn oldest_compiler(target: &Path) -> Outcome<PathBuf> {
    let folder = folder_of(target, Platform::Glibc234);
    sysroot::fetch(&folder)?;
    Ok(sysroot::compilers(&folder).join(sysroot::PORTABLE))
}

fn folder_of(target: &Path, platform: Platform) -> PathBuf {
    target.join("distros").join(platform.name())
}

/// Builds the tests, and returns their names and executables. Several packages may have a test of one name.
fn build(tests: &[Test]) -> Outcome<Vec<(String, PathBuf)>> {
    // No `--package`: with other packages selected, cargo would build the dependencies again with other features.
    let mut cargo = run::cargo(&["test", "--quiet", "--no-run", "--message-format=json-render-diagnostics"]);
    cargo.args(tests.iter().map(|(name, _)| format!("--test={name}"))).stderr(Stdio::inherit());
    let messages = output_of(&mut cargo)?;
    let executable = |message| match message {
        Message::CompilerArtifact(built) if built.target.is_test() => {
            Some((built.target.name, built.executable?.into()))
        }
        _ => None,
    };
    Ok(Message::parse_stream(messages.as_bytes()).flatten().filter_map(executable).collect())
}

#[cfg(test)]
mod tests {
    use super::{Plan, Platform};

    fn parse(line: &str) -> Option<Plan> {
        Plan::parse(&line.split_whitespace().map(String::from).collect::<Vec<_>>())
    }

    #[test]
    fn arguments_narrow_the_plan() {
        assert_eq!(parse("").unwrap().platforms, Platform::ALL);
        let plan = parse("--on debian-13 --test guests cancel --exact").unwrap();
        assert_eq!(plan.platforms, [Platform::Debian13]);
        assert_eq!(plan.tests, [("guests".to_owned(), vec!["cancel".to_owned(), "--exact".to_owned()])]);
        for wrong in ["--on", "--on fedora", "--test", "guests"] {
            assert!(parse(wrong).is_none(), "{wrong}");
        }
    }
}
