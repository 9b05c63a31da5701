//! Installs from conda-forge the programs of which Debian's versions are too old.

use crate::run::{self, Failure, Outcome};
use std::fs;
use std::path::Path;
use std::process::Command;

/// This gdb has a debug adapter, and this lldb runs backwards. Debian has neither actionlint nor nextest.
const TOOLS: [&str; 5] = ["gdb", "lldb=21", "actionlint", "shellcheck", "cargo-nextest"];
/// The traces in `guests/released/traces` replay only with these very builds.
const STORED_LIBC: [&str; 2] = ["sysroot_linux-64=2.39=he3f20f0_6", "libgcc=16.2.0=ha9f2e26_7"];

/// The program that installs conda packages, or what the developer has to do to get one.
pub(crate) fn installer() -> Result<&'static str, String> {
    let found =
        ["micromamba", "mamba", "conda"].into_iter().find(|name| run::succeeds(Command::new(name).arg("--version")));
    found.ok_or_else(|| "it comes from conda-forge; install micromamba, mamba or conda, and put it in PATH".to_owned())
}

/// Installs `packages` in `folder/conda`, unless they are there.
pub(crate) fn install(folder: &Path, packages: &[&str]) -> Outcome {
    // Written last, so an interrupted run leaves nothing that counts as complete.
    let stamp = folder.join("packages");
    let listed = packages.join("\n");
    if fs::read_to_string(&stamp).is_ok_and(|installed| installed == listed) {
        return Ok(());
    }
    println!("setup: installing {}", packages.join(" "));
    let _ = fs::remove_dir_all(folder);
    let mut create = Command::new(installer().map_err(Failure::Other)?);
    create.args(["create", "--yes", "--quiet", "--override-channels", "--channel", "conda-forge", "--prefix"]);
    run::step(create.arg(folder.join("conda")).args(packages).env("CONDA_PKGS_DIRS", folder.join("downloads")))?;
    fs::write(&stamp, listed).map_err(|error| Failure::Other(format!("write {}: {error}", stamp.display())))
}

/// Installs [`TOOLS`], [`STORED_LIBC`], a free-threaded Python, and for the exhaustive run the newest Go and VS Code
/// as a server. Without an installer, the tests that need them say so.
pub(super) fn install_tools() -> Outcome {
    if installer().is_err() {
        return Ok(());
    }
    if super::is_long() {
        install(&run::root().join("target/go"), &["go-nocgo"])?;
        // The test depends on the names of this version's elements.
        install(&run::root().join("target/editor"), &["code-server=4.114"])?;
    }
    install(&run::root().join("target/stored-libc"), &STORED_LIBC)?;
    install(&run::root().join("target/free-threaded"), &["python-freethreading=3.14"])?;
    install(&run::root().join("target/tools"), &TOOLS)
}
