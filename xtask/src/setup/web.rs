//! Installs with npm what checks and drives the page of `relive view` and the extension for VS Code, and what packages
//! that extension. Also runs those checks.
//!
//! `xtask/web` and `xtask/vsce` have the pinned lists. They are copied to `target`, so that no package lands among the
//! sources.

use super::conda;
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
/// The extension for VS Code.
const EXTENSION: &str = "editors";
/// The scripts from which tsc reaches all of the extension, and its test.
const EXTENSION_ROOTS: [&str; 3] = ["editors/extension.cjs", "editors/adapter.cjs", "guests/debugger/vscode.cjs"];
/// A script that fails if Node.js is too old for vsce, as Debian 12's is.
const IS_NEW_ENOUGH: &str = "process.exit(parseInt(process.versions.node) >= 20 ? 0 : 1)";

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

/// Installs vsce, and conda-forge's Node.js if the system's cannot run it.
pub(crate) fn install_vsce() -> Outcome {
    install_list("vsce", &["package.json", "package-lock.json"])?;
    if has_newer_node() { Ok(()) } else { conda::install(&run::root().join("target/node"), &["nodejs=22"]) }
}

fn has_newer_node() -> bool {
    run::succeeds(Command::new("node").args(["-e", IS_NEW_ENOUGH]))
}

/// The Node.js that [`install_vsce`] has found or installed.
pub(crate) fn newer_node() -> Command {
    Command::new(if has_newer_node() { "node".into() } else { run::root().join("target/node/conda/bin/node") })
}

/// The vsce that [`install_vsce`] installs.
pub(crate) fn vsce() -> Command {
    let mut node = newer_node();
    node.arg(run::root().join("target/vsce/node_modules/@vscode/vsce/vsce"));
    node
}

/// Copies `files` from `xtask/LIST` to `target/LIST`, and installs their packages there, unless that is done.
fn install_list(list: &str, files: &[&str]) -> Outcome {
    let [sources, copies] = ["xtask", "target"].map(|top| run::root().join(top).join(list));
    let is_current = |name: &&str| fs::read(sources.join(name)).ok() == fs::read(copies.join(name)).ok();
    if files.iter().all(is_current) && copies.join("node_modules/.package-lock.json").exists() {
        return Ok(());
    }
    // Other builds of Node.js than Debian's include npm, and conflict with Debian's package of it.
    if !run::succeeds(Command::new("npm").arg("--version")) {
        super::install_packages(&["npm"])?;
    }
    let copy = |name: &&str| fs::copy(sources.join(name), copies.join(name)).map(drop);
    let copied = fs::create_dir_all(&copies).and_then(|()| files.iter().try_for_each(copy));
    copied.map_err(|error| Failure::Other(format!("copy xtask/{list} to {}: {error}", copies.display())))?;
    run::step(
        Command::new("npm").args(["ci", "--silent", "--no-audit", "--no-fund", "--ignore-scripts"]).current_dir(copies),
    )
}

/// Lints the scripts and their tests, and checks the types of the page and the extension.
pub(crate) fn check() -> Outcome {
    let tool = |name: &str| {
        let mut command = Command::new(modules().join(".bin").join(name));
        command.current_dir(run::root());
        command
    };
    run::step(
        tool("eslint")
            .arg("--config")
            .arg(folder().join("eslint.config.mjs"))
            .args([SOURCE, TESTS, WORKLOADS, GUESTS, EXTENSION]),
    )?;
    let flags = ["--noEmit", "--allowJs", "--checkJs", "--strict", "--target", "es2022"];
    run::step(tool("tsc").args(flags).args(["--module", "es2022"]).arg(format!("{SOURCE}/main.js")))?;
    let mut tsc = tool("tsc");
    tsc.args(flags).args(["--module", "commonjs", "--skipLibCheck", "--types", "node,vscode"]);
    run::step(
        tsc.arg("--baseUrl").arg(modules()).arg("--typeRoots").arg(modules().join("@types")).args(EXTENSION_ROOTS),
    )
}
