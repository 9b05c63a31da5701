//! The recipes of `docs/hunt.md`: hunts through test runners.

use super::{shell, succeeds, with_guest};
use relive_testing::needs;
use relive_testing::sandbox::Sandbox;

const MANUAL: &str = include_str!("../../../../../../docs/hunt.md");

/// Runs the manual's recipe that has `runner`, for the test `name`. Checks that the report has all `parts`.
fn recipe(sandbox: &Sandbox, runner: &str, name: &str, parts: &[&str]) {
    let line = MANUAL.lines().find(|line| line.starts_with("relive hunt") && line.contains(runner)).unwrap();
    let run = shell(sandbox, &line.replace("relive hunt", "$RELIVE hunt --seed 1").replace("NAME", name));
    assert_eq!(run.status, Some(66), "{run:?}");
    for part in parts {
        assert!(run.stderr.contains(part), "{part}: {}", run.stderr);
    }
}

fn with_published_bugs() -> Sandbox {
    let sandbox = Sandbox::new();
    succeeds(&sandbox, "cp -r \"$GUESTS\"/hunt/published/* . && cargo test --locked --no-run");
    sandbox
}

#[test(full)]
fn ctest() {
    needs::program("ctest").require();
    let sandbox = with_guest("hunt/overdraft.c");
    succeeds(&sandbox, "mkdir build; echo 'add_test(bank ../program word)' >build/CTestTestfile.cmake");
    recipe(&sandbox, "ctest", "bank", &["program word", "overdraft.c:30", "replay --gdb --process"]);
}

#[test(long)]
fn cargo_with_a_bug_of_crossbeam() {
    recipe(&with_published_bugs(), "cargo test", "channel", &["killed by SIGABRT", "list.rs:255", "list.rs:604"]);
}

#[test(long)]
fn nextest_with_a_bug_of_tokio() {
    needs::program("cargo-nextest").require();
    recipe(&with_published_bugs(), "cargo nextest", "oneshot", &["--exact", "oneshot.rs:1037", "oneshot.rs:980"]);
}

#[test(long)]
fn pytest() {
    needs::program("pytest").require();
    let sandbox = Sandbox::new();
    succeeds(&sandbox, "cp \"$GUESTS\"/hunt/test_sleep.py .");
    recipe(&sandbox, "pytest", "sleep", &["the program exited with 1"]);
    assert!(shell(&sandbox, "$RELIVE replay").stdout.contains("assert [] == [1]"));
}
