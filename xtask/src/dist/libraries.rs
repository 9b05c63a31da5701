//! Checks that the libraries for users' programs pass `cargo package`. `cargo xtask test --full` calls this.
//!
//! One command packages all of them, so cargo resolves them against each other and no registry needs to have them.

use super::{Error, Result, output_of};
use crate::run;
use std::process::Command;

/// The libraries and the workspace crates that they need, each with the files that its archive must have besides
/// [`IN_EVERY_CRATE`].
const CRATES: &[(&str, &[&str])] = &[
    ("relive-interface", &[]),
    ("relive-tape", &[]),
    ("relive-sync", &["README.md", "include/relive.h"]),
    ("relive-rpc", &["README.md"]),
];
/// The version of each of them.
const VERSION: &str = "0.1.1";
const IN_EVERY_CRATE: &[&str] = &["LICENSE-MIT", "LICENSE-APACHE", "src/lib.rs"];

/// How much [`check`] does.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Depth {
    /// Makes the archives and checks their lists of files.
    Archives,
    /// Also compiles each crate from its archive, which builds tonic once more.
    Compiled,
}

/// Packages the libraries into `target/package`, and checks the archives.
pub(crate) fn check(depth: Depth) -> Result {
    let mut cargo = run::cargo(&["package", "--quiet", "--offline", "--allow-dirty"]);
    cargo.args(CRATES.iter().flat_map(|(name, _)| ["--package", name]));
    run::step(cargo.args((depth == Depth::Archives).then_some("--no-verify")))?;
    let folder = run::target_folder()?.join("package");
    for (name, own_files) in CRATES {
        let top = format!("{name}-{VERSION}");
        let package = folder.join(format!("{top}.crate"));
        let listed = output_of(Command::new("tar").arg("-tzf").arg(&package))?;
        let has = |file: &str| listed.lines().any(|line| line == format!("{top}/{file}"));
        if let Some(file) = IN_EVERY_CRATE.iter().chain(*own_files).find(|file| !has(file)) {
            return Err(Error::Faulty { package, fault: format!("{file} is missing") });
        }
    }
    Ok(())
}
