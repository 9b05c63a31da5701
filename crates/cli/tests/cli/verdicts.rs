//! relive reports success only for a replay that repeats its recording: crashes, children and last writes.

mod children;
mod crashes;
mod killed_early;
mod last_writes;
mod other_output;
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

#[test(full)]
fn races_says_first_that_a_virtual_machine_hides_its_program() {
    relive_testing::needs::program("perl").require();
    let site = relive_testing::site::Site::new();
    let first_line = |program| site.run(&format!("relive record -q {program} && relive races 2>&1 | sed -n 1p")).text();
    assert!(first_line("perl -e 1").contains("only native accesses, and cannot name the variables or lines of Perl"));
    assert!(first_line("true").contains("first replay"));
}
