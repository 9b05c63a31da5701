//! `cargo xtask test`: the tests that anyone can run and, with `--full`, every check that must pass before a change
//! lands.
//!
//! Each stage prints its duration. A failed test does not stop the run, and the last line counts the tests.

mod lints;
mod tally;

use crate::dist::libraries::{self, Depth};
use crate::run::{self, Outcome};
use crate::{demo, dist, distros, prerequisites, released, setup};
use cargo_metadata::MetadataCommand;
use std::error::Error;
use std::process::Command;
use std::time::Instant;
use tally::Tally;

const USAGE: &str = "\
usage: cargo xtask test [--full | --rest | --only PART]

Without an option it runs the unit tests and the quick tier. It installs nothing, and skips each test whose prerequisite
is missing.

  --full        install what the tests need, and add all parts; a missing prerequisite is a failure
  --rest        only what --full adds
  --only PART   only one part of that: lints, crates, glibc, cli, guests, library or races

The commit chooses which of the rotating tests run. RELIVE_TEST_SEED=N overrides it, and RELIVE_TEST_SEED=all runs them
all. RELIVE_LONG=1 also gives them more repetitions and larger inputs.
";

/// The test binaries that run `relive` itself. Only they have tiers.
const TIERED: [&str; 4] = ["cli", "guests", "library", "races"];
/// The other parts of `--rest`. The GitHub workflow divides all parts among its jobs.
const OTHER_PARTS: [&str; 3] = ["lints", "crates", "glibc"];

/// Runs `cargo xtask test` with these arguments.
pub(crate) fn command(args: &[String]) -> Result<(), Box<dyn Error>> {
    let started = Instant::now();
    let mut tally = Tally::default();
    let parts = [OTHER_PARTS.as_slice(), &TIERED].concat();
    match args.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        [] => {
            quick(&mut tally, &[])?;
            tally.leave_out("the lints and the slower tests, which --full adds");
        }
        ["--full"] => {
            stage("packages", setup::run)?;
            quick(&mut tally, &[run::STRICT])?;
            rest(&mut tally, &parts)?;
        }
        ["--rest"] => rest(&mut tally, &parts)?,
        ["--only", part] if parts.contains(&part) => rest(&mut tally, &[part])?,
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
    prerequisites::check(&["gcc", "g++"])?;
    let tiered = TIERED.map(|name| format!("--test={name}"));
    stage("build", || run::step(run::cargo(&["test", "--no-run", "--lib", "--bins"]).args(&tiered)))?;
    let mut units = run::cargo(&["test", "--no-fail-fast", "--lib", "--bins"]);
    stage("unit tests", || tally.run(units.envs(variables.iter().copied())))?;
    let mut tests = run::cargo(&["test", "--no-fail-fast"]);
    tests.args(tiered).env("RELIVE_TEST_TIER", "quick").envs(variables.iter().copied());
    stage("quick tests", || tally.run(&mut tests))
}

fn rest(tally: &mut Tally, parts: &[&str]) -> Result<(), Box<dyn Error>> {
    let seed = seed();
    println!("RELIVE_TEST_SEED={seed}");
    stage("packages", setup::run)?;
    let downloads = parts.contains(&"glibc").then(distros::start_quick).transpose()?;
    if parts.contains(&"lints") {
        check_sources(tally)?;
    }
    if parts.contains(&"crates") {
        test_crates(tally)?;
    }
    if let Some(downloads) = downloads {
        stage("other builds of glibc", || downloads.test())?;
    }
    if setup::is_long() && parts.contains(&"cli") {
        stage("builds of earlier releases", released::build_all)?;
    }
    for binary in TIERED.into_iter().filter(|binary| parts.contains(binary)) {
        let mut tests = run::cargo(&["test", "--test", binary]);
        tests.envs([("RELIVE_TEST_TIER", "rest"), ("RELIVE_TEST_SEED", &seed), run::STRICT]);
        stage(&format!("slower tests of {binary}"), || tally.run(&mut tests))?;
    }
    if !setup::is_long() {
        tally.leave_out("loom and the release build, which RELIVE_LONG=1 adds");
        tally.set_seed(seed);
    }
    tally.leave_out("the commands stress, field and soak, and most of distros");
    Ok(())
}

/// The number that chooses the rotating tests: `RELIVE_TEST_SEED`, or else the first digits of the commit.
fn seed() -> String {
    std::env::var("RELIVE_TEST_SEED").unwrap_or_else(|_| {
        let head = run::output_of(Command::new("git").args(["rev-parse", "HEAD"]).current_dir(run::root()));
        let number = head.ok().and_then(|hash| u32::from_str_radix(hash.get(..6)?, 16).ok());
        number.unwrap_or_default().to_string()
    })
}

fn check_sources(tally: &mut Tally) -> Result<(), Box<dyn Error>> {
    stage("rustfmt and clippy", lints::rust)?;
    stage("fuzz targets", lints::fuzz_targets)?;
    stage("ruff and mypy", lints::python)?;
    stage("actionlint and shellcheck", lints::workflows)?;
    stage("eslint and tsc", setup::web::check)?;
    stage("site", crate::site::build)?;
    stage("dependencies", || lints::dependencies(tally))?;
    let depth = if setup::is_long() { Depth::Compiled } else { Depth::Archives };
    Ok(stage("cargo package", || libraries::check(depth))?)
}

/// Runs the integration tests that are not [`TIERED`].
fn test_crates(tally: &mut Tally) -> Result<(), Box<dyn Error>> {
    if setup::is_long() {
        // No other test needs a release build: the code that runs inside programs is optimised in every profile.
        stage("release build and installation", || dist::run(dist::Goal::CheckedPackages, dist::Glibc::System))?;
        stage("interleavings", || tally.run(&mut interleavings()))?;
    }
    let metadata = MetadataCommand::new().manifest_path(run::root().join("Cargo.toml")).no_deps().exec()?;
    let mut command = run::cargo(&["test", "--no-fail-fast"]);
    command.envs([run::STRICT]);
    for target in metadata.workspace_default_packages().iter().flat_map(|package| &package.targets) {
        if target.is_test() && !TIERED.contains(&target.name.as_str()) {
            command.arg(format!("--test={}", target.name));
        }
    }
    stage("integration tests of the crates", || tally.run(&mut command))?;
    // The binary of the tests spares the demo its release build.
    run::step(&mut run::cargo(&["test", "--quiet", "--no-run", "--test=cli"]))?;
    stage("cargo xtask demo", || demo::show(&run::target_folder()?.join("debug/relive")))?;
    Ok(stage("examples in documentation", || tally.run(&mut run::cargo(&["test", "--doc", "--no-fail-fast"])))?)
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
