//! Tests the serial level, the automatic choice of a level, and `relive hunt`.

mod chaos;
mod commands;
mod default;
mod hot_code;
mod hunt;
mod invariants;
mod log;
mod pipes;
mod programs;
mod stops;
mod ticks;
mod untranslated;

use relive_testing::sandbox::{Run, Sandbox};
use std::path::Path;

/// Runs `script` in the sandbox, and checks that it succeeds. The script finds the guests' folder as `$GUESTS`.
fn succeeds(sandbox: &Sandbox, script: &str) -> Run {
    let run = shell(sandbox, script);
    assert_eq!(run.status, Some(0), "{script}\n{}{}", run.stdout, run.stderr);
    run
}

fn shell(sandbox: &Sandbox, script: &str) -> Run {
    let guests = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../guests");
    sandbox.shell(&format!("GUESTS='{}'\n{script}", guests.display()))
}

/// A sandbox in which the guest `source` is built as `./program`.
fn with_guest(source: &str) -> Sandbox {
    let compiler = match Path::new(source).extension().and_then(|kind| kind.to_str()) {
        Some("rs") => "rustc --edition 2024 -O",
        Some("cpp") => "g++ -O1 -pthread",
        _ => "gcc -O1 -pthread -D_GNU_SOURCE",
    };
    let sandbox = Sandbox::new();
    succeeds(&sandbox, &format!("{compiler} -g \"$GUESTS/{source}\" -o program"));
    sandbox
}
