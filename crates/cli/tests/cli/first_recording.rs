//! Tests that one recording with default flags keeps a failure, replays, still replays later, and gives true verdicts.

mod damaged_copies;
mod exiting;
mod heap;
mod levels;
mod restricted;
mod saved_files;
mod stop_flags;
mod verdicts;

use relive_testing::sandbox::{Run, Sandbox};

const GUESTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../guests/first_recording");

/// Runs a script that must succeed.
#[track_caller]
fn run(sandbox: &Sandbox, script: &str) -> Run {
    let run = sandbox.shell(&format!("set -e; relive() {{ \"$RELIVE\" \"$@\"; }}; {script}"));
    assert_eq!(run.status, Some(0), "{script}\n{}{}", run.stdout, run.stderr);
    run
}

/// Builds a guest as `./p`.
fn build(sandbox: &Sandbox, file: &str, flags: &str) {
    let compiler = if file.contains(".cpp") { "g++ -std=c++17" } else { "gcc" };
    run(sandbox, &format!("{compiler} -w -g -pthread -o p '{GUESTS}/{file}' {flags}"));
}

fn sandbox_with(file: &str, flags: &str) -> Sandbox {
    let sandbox = Sandbox::new();
    build(&sandbox, file, flags);
    sandbox
}

/// Records `command` at `level`, checks that a replay ends alike, and returns the recording.
#[track_caller]
fn record_and_replay(sandbox: &Sandbox, level: &str, command: &[&str]) -> Run {
    let recorded = sandbox.relive(["record", "--level", level, "--"].iter().chain(command));
    let replayed = sandbox.relive(["replay"]);
    let context = format!("{command:?} at level {level}\n{}{}", recorded.stderr, replayed.stderr);
    assert_ne!(recorded.status, Some(125), "{context}");
    assert_eq!((replayed.status, &replayed.stdout), (recorded.status, &recorded.stdout), "{context}");
    recorded
}
