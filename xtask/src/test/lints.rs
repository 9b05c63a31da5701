//! The formatters, linters and type checkers of `cargo xtask test --full`. `tidy` is a test of its own.

use super::tally::Tally;
use crate::run::{self, Outcome};
use crate::setup::pypi;
use std::process::Command;

/// The Python files that are part of relive. mypy checks them too.
const PYTHON_SOURCE: [&str; 2] = ["crates/launcher/gdb/src/server/hide_runtime.py", "editors/gdb_step_back.py"];
/// The Python files and folders that ruff checks. Add each new one.
const PYTHON_FILES: &[&str] = &[
    "guests/hunt/test_sleep.py",
    "guests/hunt/timing",
    "guests/debugger",
    "guests/hangs",
    "guests/languages",
    "guests/mpi/workers.py",
    "guests/secrets",
    "guests/serial/threads.py",
    "crates/dev/testing/readers",
    "workloads/field",
];

/// Checks the format and the lints of the workspace.
pub(super) fn rust() -> Outcome {
    run::step(&mut run::cargo(&["fmt", "--all", "--check"]))?;
    run::step(&mut run::cargo(&["clippy", "--quiet", "--all-targets", "--", "-D", "warnings"]))?;
    // Lint the runtimes separately. The preloaded library has its own panic handler, so it must not be built with the
    // `std` feature that the rest of the workspace enables, or with a profile that unwinds.
    let runtimes = ["clippy", "--quiet", "--profile=runtime", "--package=relive-preload", "--package=relive-library"];
    run::step(run::cargo(&runtimes).args(["--package=relive-start", "--", "-D", "warnings"]))?;
    for source in ["workloads/lockfree/channels.rs", "workloads/lockfree/ranges.rs"] {
        let flags = ["--edition=2024", "--emit=metadata", "--out-dir=target/lockfree", "-Dwarnings", source];
        run::step(Command::new("clippy-driver").args(flags).current_dir(run::root()))?;
    }
    for manifest in [
        "workloads/field/rust/Cargo.toml",
        "workloads/field/resolver/Cargo.toml",
        "guests/hunt/fences/crossbeam/Cargo.toml",
    ] {
        let mut clippy = run::cargo(&["clippy", "--quiet", "--locked", "--tests", "--manifest-path", manifest]);
        run::step(clippy.args(["--target-dir=target", "--", "-D", "warnings"]))?;
    }
    Ok(())
}

/// Checks that the fuzz targets compile. Clippy links nothing, so libFuzzer itself need not be built.
pub(super) fn fuzz_targets() -> Outcome {
    let mut clippy = run::cargo(&["clippy", "--quiet", "--locked", "--manifest-path=fuzz/Cargo.toml"]);
    run::step(clippy.args(["--no-default-features", "--target-dir=target", "--", "-D", "warnings"]))
}

/// Checks the lints and the format of [`PYTHON_FILES`], and the types of [`PYTHON_SOURCE`].
pub(super) fn python() -> Outcome {
    for check in [["check"].as_slice(), &["format", "--check"]] {
        run::step(
            pypi::ruff().args(check).arg("--no-cache").args(PYTHON_SOURCE).args(PYTHON_FILES).current_dir(run::root()),
        )?;
    }
    run::step(pypi::mypy().args(["--strict", "--cache-dir=/dev/null"]).args(PYTHON_SOURCE).current_dir(run::root()))
}

/// Checks the GitHub workflows, and the script of the action.
pub(super) fn workflows() -> Outcome {
    let [actionlint, shellcheck] =
        ["actionlint", "shellcheck"].map(|name| run::root().join("target/tools/conda/bin").join(name));
    run::step(
        Command::new(actionlint)
            .arg("-shellcheck")
            .arg(&shellcheck)
            .args(crate::tidy::WORKFLOWS)
            .current_dir(run::root()),
    )?;
    run::step(
        Command::new(shellcheck)
            .args([".github/actions/hunt/hunt.sh", ".github/actions/hunt/install.sh", ".github/actions/hunt/pack.sh"])
            .args(["guests/secrets/suite.sh", "guests/secrets/ways.sh"])
            .current_dir(run::root()),
    )
}

/// Checks advisories and sources if cargo-deny is installed, and otherwise counts that check as skipped. It needs the
/// network, so only the nightly workflow requires it. `tidy` checks licences and duplicates, from the same `deny.toml`.
pub(super) fn dependencies(tally: &mut Tally) -> Outcome {
    if !run::succeeds(&mut run::cargo(&["deny", "--version"])) {
        tally.skip("cargo deny check", "needs cargo-deny: run `cargo install --locked cargo-deny`");
        return Ok(());
    }
    run::step(&mut run::cargo(&["deny", "check"]))
}
