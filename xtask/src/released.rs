//! `cargo xtask released`: checks that this build opens and replays what earlier releases have recorded.
//!
//! Each release is built from the history into `target/released/COMMIT`, once, and records on this machine. The tests are
//! in `crates/cli/tests/cli/released.rs`.

use crate::run::{self, Failure, Outcome, at};
use crate::setup::conda;
use crate::test::stage;
use std::fs;
use std::path::Path;
use std::process::Command;

/// One line for each release: its commit and its trace format.
const RELEASES: &str = include_str!("../releases.txt");
/// The RPC program that the tests record, if the release has it.
const RPC_EXAMPLE: &str = "crates/rpc/examples/queens.rs";

/// Builds the releases that are missing, and runs their tests.
pub(crate) fn command(args: &[String]) -> Outcome {
    if !args.is_empty() {
        return Err(Failure::Other("released: this command takes no arguments".to_owned()));
    }
    stage("builds of earlier releases", build_all)?;
    let mut tests = run::cargo(&["test", "--test=cli", "released::"]);
    tests.envs([("RELIVE_LONG", "1"), run::STRICT]).env_remove("RELIVE_TEST_TIER");
    stage("their traces", || run::step(&mut tests))
}

/// Builds each release that is not there yet.
pub(crate) fn build_all() -> Outcome {
    let releases = run::root().join("target/released");
    let scratch = releases.join("build");
    let lines = RELEASES.lines().filter(|line| !line.starts_with('#'));
    let commits: Vec<&str> = lines.filter_map(|line| line.split(' ').next()).collect();
    for (index, commit) in commits.iter().enumerate() {
        let folder = releases.join(commit);
        if !folder.join("relive").exists() {
            println!("released: building {commit}");
            extract(commit, &folder)?;
            let cargo = if index + 1 == commits.len() { run::cargo(&[]) } else { cargo_of_their_time()? };
            build(cargo, commit, &folder, &scratch)?;
        }
    }
    if scratch.exists() {
        fs::remove_dir_all(&scratch).map_err(at(&scratch))?;
    }
    Ok(())
}

/// The Cargo and the compiler with which the releases were made, from conda-forge.
///
/// What a runtime records depends on its compiler: with Rust 1.100, formats 14 and 16 record other signals. Only the
/// latest release is built with the current compiler, because its users may build it that way too.
fn cargo_of_their_time() -> Outcome<Command> {
    let folder = run::root().join("target/released-rust");
    conda::install(&folder, &["rust=1.95"])?;
    let mut cargo = Command::new(folder.join("conda/bin/cargo"));
    // That compiler's own linker would link against another glibc.
    cargo.env("RUSTC", folder.join("conda/bin/rustc")).env("CARGO_TARGET_X86_64_UNKNOWN_LINUX_GNU_LINKER", "cc");
    Ok(cargo)
}

/// Makes `folder` a copy of the sources of `commit`.
fn extract(commit: &str, folder: &Path) -> Outcome {
    run::recreate(folder)?;
    let archive = folder.join("sources.tar");
    let mut git = Command::new("git");
    git.args(["archive", commit, "--output"]).arg(&archive).current_dir(run::root());
    run::step(&mut git).map_err(|failure| {
        Failure::Other(format!("{failure}; releases are built from the history, which `git fetch --unshallow` gets"))
    })?;
    // The releases share a target folder for their dependencies. With old time stamps, cargo would take one release's
    // crates for the next one's.
    run::step(Command::new("tar").args(["--touch", "-xf"]).arg(&archive).current_dir(folder))?;
    fs::remove_file(&archive).map_err(at(&archive))
}

/// Builds the sources in `folder`, and moves the programs there. `relive` comes last, and marks the build as complete.
fn build(mut cargo: Command, commit: &str, folder: &Path, scratch: &Path) -> Outcome {
    let has_rpc = folder.join(RPC_EXAMPLE).exists();
    cargo.args(["build", "--quiet", "--locked", "--bin=relive"]);
    if has_rpc {
        cargo.arg("--example=queens");
    }
    cargo.current_dir(folder).env("CARGO_TARGET_DIR", scratch).env("RELIVE_COMMIT", commit);
    run::step(cargo.env("CARGO_INCREMENTAL", "0").env("CARGO_PROFILE_DEV_DEBUG", "0"))?;
    if has_rpc {
        fs::rename(scratch.join("debug/examples/queens"), folder.join("queens")).map_err(at(folder))?;
    }
    fs::rename(scratch.join("debug/relive"), folder.join("relive")).map_err(at(folder))
}
