//! Installs with npm what checks and drives the page of `relive view`, and runs those checks.
//!
//! `xtask/web` has the pinned list. It is copied to `target/web`, so that no package lands among the sources.

use crate::run::{self, Failure, Outcome};
use std::fs;
use std::path::PathBuf;
use std::process::Command;

const FILES: [&str; 3] = ["package.json", "package-lock.json", "eslint.config.mjs"];
/// The page's script, and the test that drives it.
const SOURCE: &str = "crates/launcher/timeline/page";
const TESTS: &str = "crates/dev/testing/readers";
/// Scripts of the field test.
const WORKLOADS: &str = "workloads/field";
const GUESTS: &str = "guests/**/*.cjs";

fn folder() -> PathBuf {
    run::root().join("target/web")
}

/// The folder that `NODE_PATH` must name for `browse.cjs`.
pub(crate) fn modules() -> PathBuf {
    folder().join("node_modules")
}

/// Installs the pinned packages, unless they are there.
pub(super) fn install() -> Outcome {
    let (sources, copies) = (run::root().join("xtask/web"), folder());
    let is_current = |name: &&str| fs::read(sources.join(name)).ok() == fs::read(copies.join(name)).ok();
    if FILES.iter().all(is_current) && modules().join(".package-lock.json").exists() {
        return Ok(());
    }
    // Other builds of Node.js than Debian's include npm, and conflict with Debian's package of it.
    if !run::succeeds(Command::new("npm").arg("--version")) {
        super::install_packages(&["npm"])?;
    }
    let copy = |name: &&str| fs::copy(sources.join(name), copies.join(name)).map(drop);
    let copied = fs::create_dir_all(&copies).and_then(|()| FILES.iter().try_for_each(copy));
    copied.map_err(|error| Failure::Other(format!("copy xtask/web to {}: {error}", copies.display())))?;
    run::step(
        Command::new("npm").args(["ci", "--silent", "--no-audit", "--no-fund", "--ignore-scripts"]).current_dir(copies),
    )
}

/// Lints the script and its test, and checks the script's types.
pub(crate) fn check() -> Outcome {
    let tool = |name: &str| {
        let mut command = Command::new(modules().join(".bin").join(name));
        command.current_dir(run::root());
        command
    };
    run::step(
        tool("eslint").arg("--config").arg(folder().join("eslint.config.mjs")).args([SOURCE, TESTS, WORKLOADS, GUESTS]),
    )?;
    let flags = ["--noEmit", "--allowJs", "--checkJs", "--strict", "--target", "es2022", "--module", "es2022"];
    run::step(tool("tsc").args(flags).arg(format!("{SOURCE}/main.js")))
}
