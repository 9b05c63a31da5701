//! Tests the runner, on which every other verdict depends. With `SAMPLES` set, this binary has tests with known results.

#[macro_use]
extern crate relive_testing;

use relive_testing::needs;
use relive_testing::runner::{Test, Tier, skip};
use relive_testing::timed::{self, Ended};
use std::process::{Command, ExitCode};
use std::time::Duration;

fn main() -> ExitCode {
    run_tests!(samples)
}

fn samples() -> Vec<Test> {
    if std::env::var_os("SAMPLES").is_none() {
        return Vec::new();
    }
    let mut tests = vec![
        Test::of_function("runner::tier", "quick", || ()),
        Test::of_function("runner::tier", "full", || ()).full(),
        Test::of_function("runner::tier", "long", || ()).long(),
        Test::of_function("runner::needs", "shell", || needs::program("sh").require()),
        Test::of_function("runner::needs", "program", || needs::program("no-such-tool").require()),
        Test::of_function("runner::needs", "processor", || skip("needs another processor")),
        Test::of_function("runner::fails", "panic", || panic!("first cause")),
        Test::of_function("runner::fails", "signal", || timed::kill(&std::process::id().to_string())),
        Test::new("fails::error".to_owned(), Tier::Quick, || Err("second cause".to_owned())),
    ];
    tests.extend((10..24).map(|number| Test::new(format!("matrix::{number}"), Tier::Matrix, || Ok(()))));
    tests
}

fn run(filter: &str, variables: &[(&str, &str)]) -> Ended {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.arg(filter).env_clear().env("PATH", std::env::var_os("PATH").unwrap());
    timed::run(command.env("SAMPLES", "1").envs(variables.iter().copied()), Duration::from_mins(1))
}

#[test]
fn panics_signals_and_errors_are_failures() {
    let printed = run("fails::", &[]).expect_code(101).text();
    for part in ["0 passed; 3 failed; 0 ignored", "first cause", "SIGKILL", "second cause"] {
        assert!(printed.contains(part), "no {part} in {printed}");
    }
}

#[test]
fn a_missing_prerequisite_skips_or_fails() {
    let printed = run("needs::", &[]).expect_code(0).text();
    assert!(printed.contains("1 passed; 0 failed; 2 ignored"), "{printed}");
    assert!(printed.contains("... ignored (needs no-such-tool: install no-such-tool)"), "{printed}");
    let printed = run("needs::", &[("RELIVE_TEST_STRICT", "1")]).expect_code(101).text();
    assert!(printed.contains("1 passed; 1 failed; 1 ignored"), "{printed}");
    assert!(printed.contains("... ignored (needs another processor)"), "{printed}");
}

#[test]
fn each_test_is_in_one_tier() {
    let selected = |variables: &[(&str, &str)]| {
        let printed = run("tier::", variables).expect_code(0).text();
        ["quick", "full", "long"].map(|name| printed.contains(&format!("test tier::{name} ")))
    };
    assert_eq!(selected(&[]), [true, true, false]);
    assert_eq!(selected(&[("RELIVE_TEST_TIER", "quick")]), [true, false, false]);
    assert_eq!(selected(&[("RELIVE_TEST_TIER", "rest")]), [false, true, false]);
    assert_eq!(selected(&[("RELIVE_TEST_TIER", "rest"), ("RELIVE_LONG", "1")]), [false, true, true]);
    assert_eq!(selected(&[("RELIVE_TEST_SEED", "all")]), [true, true, true]);
    run("tier::", &[("RELIVE_TEST_TIER", "other")]).expect_code(101);
}

#[test]
fn consecutive_seeds_run_each_rotating_test_once_and_count_the_others() {
    let with_seed = |filter, seed: u64| run(filter, &[("RELIVE_TEST_SEED", &seed.to_string())]).expect_code(0).text();
    let printed: String = (100..107).map(|seed| with_seed("matrix::", seed)).collect();
    for number in 10..24 {
        assert_eq!(printed.matches(&format!("test matrix::{number} ")).count(), 1, "{printed}");
    }
    assert_eq!(printed.matches("left out: 12 tests, which RELIVE_LONG=1 runs (matrix 12)").count(), 7, "{printed}");
    assert_eq!((100..114).filter(|&seed| with_seed("tier::long", seed).contains("1 passed")).count(), 1);
    run("matrix::", &[("RELIVE_TEST_SEED", "x")]).expect_code(101);
}
