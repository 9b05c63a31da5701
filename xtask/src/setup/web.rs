//! Installs with npm what checks and drives the page of `relive view` and the extension for VS Code, and what packages
//! that extension. Also runs those checks.
//!
//! `xtask/web` and `xtask/vsce` have the pinned lists. They are copied to `target`, so that no package lands among the
//! sources.

use super::conda;
use crate::run::{self, Failure, Outcome};
use std::ffi::OsStr;
use std::fs;
use std::path::PathBuf;
use std::process::Command;

const FILES: [&str; 5] =
    ["package.json", "package-lock.json", "eslint.config.mjs", "tsconfig.page.json", "tsconfig.extension.json"];
/// The page's script, and the test that drives it.
const SOURCE: &str = "crates/launcher/timeline/page";
const TESTS: &str = "crates/dev/testing/readers";
/// Scripts of the field test.
const WORKLOADS: &str = "workloads/field";
const GUESTS: &str = "guests/**/*.cjs";
/// The extension for VS Code.
const EXTENSION: &str = "editors";
/// The `engines` of the lists of packages require this version too.
const NODE_VERSION: u32 = 26;

fn folder() -> PathBuf {
    run::root().join("target/web")
}

/// The folder that `NODE_PATH` must name for `browse.cjs`.
pub(crate) fn modules() -> PathBuf {
    folder().join("node_modules")
}

/// Installs the pinned packages, unless they are there.
pub(super) fn install() -> Outcome {
    install_list("web", &FILES)
}

/// Installs vsce, unless it is there.
pub(crate) fn install_vsce() -> Outcome {
    install_list("vsce", &["package.json", "package-lock.json"])
}

/// A command for Node.js or one of its scripts. It prefers the Node.js that [`install_node`] has installed.
pub(crate) fn tool(program: impl AsRef<OsStr>) -> Command {
    let mut path = run::root().join("target/node/conda/bin:").into_os_string();
    path.push(std::env::var_os("PATH").unwrap_or_default());
    let mut command = Command::new(program);
    command.env("PATH", path);
    command
}

/// The vsce that [`install_vsce`] installs.
pub(crate) fn vsce() -> Command {
    tool(run::root().join("target/vsce/node_modules/.bin/vsce"))
}

/// Installs conda-forge's Node.js if the system has none, or an older one than [`NODE_VERSION`].
fn install_node() -> Outcome {
    let is_new_enough = format!("process.exit(parseInt(process.versions.node) >= {NODE_VERSION} ? 0 : 1)");
    if run::succeeds(tool("node").args(["-e", &is_new_enough])) {
        return Ok(());
    }
    conda::installer().map_err(|remedy| Failure::Other(format!("Node.js {NODE_VERSION} is missing: {remedy}")))?;
    conda::install(&run::root().join("target/node"), &[&format!("nodejs={NODE_VERSION}")])
}

/// Copies `files` from `xtask/LIST` to `target/LIST`, and installs their packages there, unless that is done.
fn install_list(list: &str, files: &[&str]) -> Outcome {
    install_node()?;
    let [sources, copies] = ["xtask", "target"].map(|top| run::root().join(top).join(list));
    let is_current = |name: &&str| fs::read(sources.join(name)).ok() == fs::read(copies.join(name)).ok();
    if files.iter().all(is_current) && copies.join("node_modules/.package-lock.json").exists() {
        return Ok(());
    }
    let copy = |name: &&str| fs::copy(sources.join(name), copies.join(name)).map(drop);
    let copied = fs::create_dir_all(&copies).and_then(|()| files.iter().try_for_each(copy));
    copied.map_err(|error| Failure::Other(format!("copy xtask/{list} to {}: {error}", copies.display())))?;
    run::step(tool("npm").args(["ci", "--silent", "--no-audit", "--no-fund", "--ignore-scripts"]).current_dir(copies))
}

/// Lints the scripts and their tests, and checks the types of the page and the extension.
pub(crate) fn check() -> Outcome {
    let installed = |name: &str| {
        let mut command = tool(modules().join(".bin").join(name));
        command.current_dir(run::root());
        command
    };
    let mut eslint = installed("eslint");
    eslint.arg("--config").arg(folder().join("eslint.config.mjs"));
    run::step(eslint.args([SOURCE, TESTS, WORKLOADS, GUESTS, EXTENSION]))?;
    for project in ["tsconfig.page.json", "tsconfig.extension.json"] {
        run::step(installed("tsc").arg("--project").arg(folder().join(project)))?;
    }
    Ok(())
}
