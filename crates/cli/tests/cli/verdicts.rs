//! relive reports success only for a replay that repeats its recording: crashes, children and last writes.

mod children;
mod crashes;
mod last_writes;
mod released;

use relive_testing::sandbox;
use relive_testing::sandbox::Sandbox;

/// The source of `guests/verdicts/NAME.c`.
fn source(name: &str) -> String {
    std::fs::read_to_string(format!("{}/../../guests/verdicts/{name}.c", env!("CARGO_MANIFEST_DIR"))).unwrap()
}

/// A sandbox with the program built from `guests/verdicts/NAME.c`.
fn sandbox_with(name: &str) -> Sandbox {
    let sandbox = Sandbox::new();
    sandbox.build(name, &source(name));
    sandbox
}

/// Runs relive with arguments that are separated by blanks.
fn relive(sandbox: &Sandbox, arguments: &str) -> sandbox::Run {
    sandbox.relive(arguments.split_whitespace())
}
