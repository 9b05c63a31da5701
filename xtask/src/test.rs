//! `cargo xtask test`: runs every check that must pass before a change lands.
//!
//! `.ci/run` only calls this, so developers and continuous integration run the same checks.

use crate::dist::libraries::{self, Depth};
use crate::run::{self, Outcome};
use crate::{dist, distros, setup, tidy};
use std::error::Error;

/// The Python file that is part of relive. mypy checks it too.
const PYTHON_SOURCE: &str = "crates/session/src/debugger/server/hide_runtime.py";
/// The Python files that ruff checks. Add each new one.
const PYTHON_FILES: &[&str] =
    &[PYTHON_SOURCE, "guests/mpi/workers.py", "guests/serial/threads.py", "crates/cli/tests/timeline/decode.py"];

/// Checks, builds and tests the project. The test runner's summary is the last thing printed.
pub(crate) fn run() -> Result<(), Box<dyn Error>> {
    headline("packages");
    setup::run()?;
    let downloads = distros::start_quick()?;
    headline("format");
    run::step(&mut run::cargo(&["fmt", "--all", "--check"]))?;
    headline("lints");
    // Lint the runtimes separately. The preloaded library has its own panic handler, so it must not be built with the
    // `std` feature that the rest of the workspace enables, or with a profile that unwinds.
    run::step(&mut run::cargo(&["clippy", "--quiet", "--all-targets", "--", "-D", "warnings"]))?;
    let runtimes = ["clippy", "--quiet", "--profile=runtime", "--package=relive-preload", "--package=relive-library"];
    run::step(run::cargo(&runtimes).args(["--", "-D", "warnings"]))?;
    headline("ruff");
    ruff()?;
    headline("mypy");
    run::step(setup::pypi::mypy().args(["--strict", "--cache-dir=/dev/null", PYTHON_SOURCE]).current_dir(run::root()))?;
    headline("eslint and tsc");
    setup::web::check()?;
    headline("tidy");
    tidy::run()?;
    headline("dependencies");
    dependencies()?;
    headline("cargo package");
    libraries::check(if setup::is_long() { Depth::Compiled } else { Depth::Archives })?;
    // This takes two release builds. No other test needs one: the code that runs inside programs is optimised in every
    // profile.
    if setup::is_long() {
        headline("release build and installation");
        dist::run(dist::Goal::CheckedPackages)?;
    }
    headline("interleavings");
    interleavings()?;
    headline("other builds of glibc");
    downloads.test()?;
    headline("tests");
    Ok(tests()?)
}

/// Checks the lints and the format of [`PYTHON_FILES`].
fn ruff() -> Outcome {
    for check in [["check"].as_slice(), &["format", "--check"]] {
        run::step(setup::pypi::ruff().args(check).arg("--no-cache").args(PYTHON_FILES).current_dir(run::root()))?;
    }
    Ok(())
}

/// Runs the loom tests of the runtime's lock and its sleep and wake-up protocol, over all interleavings with up to two
/// preemptions.
fn interleavings() -> Outcome {
    let mut command = run::cargo(&["test", "--quiet", "--release", "--package", "relive-sys", "--lib"]);
    command.env("RUSTFLAGS", "--cfg loom").env("LOOM_MAX_PREEMPTIONS", "2").env("CARGO_TARGET_DIR", "target/loom");
    run::step(&mut command)
}

/// Checks advisories and sources if cargo-deny is installed. `tidy` always checks licences and duplicates, from the
/// same `deny.toml`.
fn dependencies() -> Outcome {
    if !run::succeeds(&mut run::cargo(&["deny", "--version"])) {
        println!("cargo-deny is not installed: advisories are not checked (licences and duplicates were, by tidy)");
        return Ok(());
    }
    run::step(&mut run::cargo(&["deny", "check"]))
}

fn tests() -> Outcome {
    if run::succeeds(&mut run::cargo(&["nextest", "--version"])) {
        // nextest runs no documentation tests.
        run::step(&mut run::cargo(&["test", "--quiet", "--doc"]))?;
        return run::step(&mut run::cargo(&["nextest", "run", "--no-fail-fast"]));
    }
    run::step(&mut run::cargo(&["test", "--no-fail-fast"]))
}

fn headline(what: &str) {
    println!("── {what} ──");
}
