//! `cargo xtask test`: the tests that anyone can run and, with `--full`, every check that must pass before a change
//! lands.
//!
//! Each stage prints its duration. A failed test does not stop the run, and the last line counts the tests.

mod lints;
mod tally;

use crate::dist::libraries::{self, Depth};
use crate::run::{self, Failure, Outcome};
use crate::{dist, distros, released, setup};
use cargo_metadata::MetadataCommand;
use std::error::Error;
use std::process::Command;
use std::time::Instant;
use tally::Tally;

const USAGE: &str = "\
usage: cargo xtask test [--full | --rest]

Without an option it installs nothing, and skips each test whose prerequisite is missing.

  --full   install what the tests need, and add the lints, the unit tests, the browser, other builds of glibc and
           the slower tests; a missing prerequisite is a failure
  --rest   only what --full adds
";

/// The test binaries that run `relive` itself. Only they have tests in the quick tier, because building the others takes
/// minutes.
const TIERED: [&str; 4] = ["--test=cli", "--test=guests", "--test=library", "--test=races"];

/// Runs `cargo xtask test` with these arguments.
pub(crate) fn command(args: &[String]) -> Result<(), Box<dyn Error>> {
    let started = Instant::now();
    let mut tally = Tally::default();
    match args.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        [] => quick(&mut tally, &[])?,
        ["--full"] => {
            stage("packages", setup::run)?;
            quick(&mut tally, &[run::STRICT])?;
            rest(&mut tally)?;
        }
        ["--rest"] => {
            stage("packages", setup::run)?;
            rest(&mut tally)?;
        }
        ["--help"] => {
            print!("{USAGE}");
            return Ok(());
        }
        _ => return Err(format!("test: wrong arguments\n{}", USAGE.trim_end()).into()),
    }
    println!("── all stages: {} s ──", started.elapsed().as_secs());
    print!("{tally}");
    Ok(tally.verdict()?)
}

fn quick(tally: &mut Tally, variables: &[(&str, &str)]) -> Outcome {
    for compiler in ["gcc", "g++"] {
        if !run::succeeds(Command::new(compiler).arg("--version")) {
            return Err(Failure::Other(format!("test: the programs under test are built with {compiler}; install it")));
        }
    }
    stage("build", build)?;
    let mut tests = run::cargo(&["test", "--no-fail-fast"]);
    tests.args(TIERED).env("RELIVE_TEST_TIER", "quick").envs(variables.iter().copied());
    stage("quick tests", || tally.run(&mut tests))
}

/// Builds the quick tier. The preloaded library keeps one core busy for minutes, and cargo would start its build script
/// last. It is therefore built beside the rest, in the folder where `crates/cli/build.rs` then finds it up to date.
fn build() -> Outcome {
    let mut runtime = run::cargo(&["build", "--quiet", "--package=relive-preload", "--profile=runtime"]);
    runtime.arg("--target-dir").arg(run::target_folder()?.join("embedded"));
    runtime.env_remove("RUSTFLAGS").env_remove("CARGO_ENCODED_RUSTFLAGS");
    let early = std::thread::spawn(move || run::step(&mut runtime));
    let tests = run::step(run::cargo(&["test", "--quiet", "--no-run"]).args(TIERED));
    early.join().expect("a build does not panic").and(tests)
}

fn rest(tally: &mut Tally) -> Result<(), Box<dyn Error>> {
    let downloads = distros::start_quick()?;
    stage("rustfmt and clippy", lints::rust)?;
    stage("ruff and mypy", lints::python)?;
    stage("actionlint and shellcheck", lints::workflows)?;
    stage("eslint and tsc", setup::web::check)?;
    stage("dependencies", || lints::dependencies(tally))?;
    stage("cargo package", || libraries::check(if setup::is_long() { Depth::Compiled } else { Depth::Archives }))?;
    if setup::is_long() {
        // No other test needs a release build: the code that runs inside programs is optimised in every profile.
        stage("release build and installation", || dist::run(dist::Goal::CheckedPackages, dist::Glibc::System))?;
        stage("builds of earlier releases", released::build_all)?;
        stage("interleavings", || tally.run(&mut interleavings()))?;
    }
    let mut of_crates = tests_of_crates()?;
    stage("tests of the crates", || tally.run(&mut of_crates))?;
    stage("examples in documentation", || tally.run(&mut run::cargo(&["test", "--doc", "--no-fail-fast"])))?;
    stage("other builds of glibc", || downloads.test())?;
    let mut tests = run::cargo(&["test", "--no-fail-fast"]);
    tests.args(TIERED).envs([("RELIVE_TEST_TIER", "rest"), run::STRICT]);
    Ok(stage("remaining tests", || tally.run(&mut tests))?)
}

/// The command for all test binaries but [`TIERED`].
fn tests_of_crates() -> Result<Command, cargo_metadata::Error> {
    let metadata = MetadataCommand::new().manifest_path(run::root().join("Cargo.toml")).no_deps().exec()?;
    let mut command = run::cargo(&["test", "--no-fail-fast", "--lib", "--bins"]);
    command.envs([run::STRICT]);
    for target in metadata.workspace_default_packages().iter().flat_map(|package| &package.targets) {
        let option = format!("--test={}", target.name);
        if target.is_test() && !TIERED.contains(&option.as_str()) {
            command.arg(option);
        }
    }
    Ok(command)
}

/// The loom tests of the runtime's lock and its sleep and wake-up protocol, over all interleavings with up to two
/// preemptions.
fn interleavings() -> Command {
    let mut command = run::cargo(&["test", "--quiet", "--release", "--package", "relive-sys", "--lib"]);
    command.env("RUSTFLAGS", "--cfg loom").env("LOOM_MAX_PREEMPTIONS", "2").env("CARGO_TARGET_DIR", "target/loom");
    command
}

/// Runs `work` between a headline and a line with its duration.
pub(crate) fn stage<T>(name: &str, work: impl FnOnce() -> T) -> T {
    println!("── {name} ──");
    let started = Instant::now();
    let outcome = work();
    println!("── {name}: {} s ──", started.elapsed().as_secs());
    outcome
}
