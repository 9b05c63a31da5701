//! `cargo xtask demo`: builds relive, and lets it hunt, explain and replay the crash of `guests/demo/eviction.c`.

use crate::prerequisites;
use crate::run::{self, Failure, Outcome};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

const COMPILE: &str = "-g -pthread -o eviction";
const SOURCE: &str = "guests/demo/eviction.c";
pub(crate) const HUNT: &str = "hunt --why -o found -- ./eviction";
/// The exit status of a hunt that has found a failure.
pub(crate) const FOUND: i32 = 66;
/// That of a replay that has repeated a SIGSEGV.
const CRASHED: i32 = 139;

pub(crate) fn run() -> Outcome {
    prerequisites::check(&["cc"])?;
    println!("Building relive. The first time, that takes a few minutes.");
    show(&build()?)
}

/// Builds relive as `cargo install` does, and returns its path.
pub(crate) fn build() -> Outcome<PathBuf> {
    run::step(&mut run::cargo(&["build", "--release", "--locked", "--package", "relive"]))?;
    Ok(run::target_folder()?.join("release/relive"))
}

/// Makes a fresh folder with the program `eviction`, and returns it.
pub(crate) fn prepare() -> Outcome<PathBuf> {
    let folder = run::target_folder()?.join("demo");
    run::recreate(&folder)?;
    run::step(Command::new("cc").args(COMPILE.split(' ')).arg(run::root().join(SOURCE)).current_dir(&folder))?;
    Ok(folder)
}

/// Runs the demo with this binary.
pub(crate) fn show(relive: &Path) -> Outcome {
    println!("\n{SOURCE} is a cache that crashes now and then.\n$ cc {COMPILE} {SOURCE}");
    let folder = prepare()?;
    for (purpose, arguments, status) in [
        ("A hunt tries schedules until the program fails, and then finds what the failure needs.", HUNT, FOUND),
        ("The trace alone shows where the null pointer came from.", "why found", FOUND),
        ("Every replay has the same crash.", "replay found", CRASHED),
    ] {
        println!("\n{purpose}\n$ relive {arguments}");
        let mut command = Command::new(relive);
        command.args(arguments.split(' ')).current_dir(&folder).stdin(Stdio::null());
        let line = run::line_of(&command);
        let ended = command.status().map_err(|cause| Failure::Start { line: line.clone(), cause })?;
        if ended.code() != Some(status) {
            return Err(Failure::Other(format!(
                "`{line}` did not exit with {status}; `{} doctor` checks this machine",
                relive.display()
            )));
        }
    }
    println!(
        "\nTo go forwards and backwards in gdb: {} replay --gdb {}",
        relive.display(),
        folder.join("found").display()
    );
    println!("To install relive: cargo install --locked --path crates/cli");
    Ok(())
}
