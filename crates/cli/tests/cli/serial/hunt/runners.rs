//! The recipes of `docs/hunt.md`: hunts through test runners.

use super::{hunt, shell, succeeds, with_guest};
use relive_testing::needs;
use relive_testing::sandbox::Sandbox;

const MANUAL: &str = include_str!("../../../../../../docs/hunt.md");

/// The manual's recipe that has `runner`, for the test `name`.
fn recipe_for(runner: &str, name: &str) -> String {
    let line = MANUAL.lines().find(|line| line.starts_with("relive hunt") && line.contains(runner)).unwrap();
    line.replace("relive hunt", "$RELIVE hunt --seed 1").replace("NAME", name)
}

fn recipe(sandbox: &Sandbox, runner: &str, name: &str, parts: &[&str]) {
    expect_report(sandbox, &recipe_for(runner, name), parts);
}

/// Leaves out `--why`, whose trials each pay for the start of the runner.
fn recipe_without_why(sandbox: &Sandbox, runner: &str, name: &str, parts: &[&str]) {
    expect_report(sandbox, &recipe_for(runner, name).replace(" --why", ""), parts);
}

/// Checks that `hunt` finds a failure, and that its report has all `parts`.
fn expect_report(sandbox: &Sandbox, hunt: &str, parts: &[&str]) {
    let run = shell(sandbox, &format!("export {GO_CACHE} PATH=\"$PATH:$GUESTS\"/../target/tools/conda/bin; {hunt}"));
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

#[test(full)]
fn cargo_with_a_bug_of_crossbeam() {
    // glibc aborts at the double free, unless a run with poisoned memory faults first.
    recipe(
        &with_published_bugs(),
        "cargo test",
        "channel",
        &["the program was killed by SIG", "list.rs:255", "list.rs:604"],
    );
}

#[test(full)]
fn nextest() {
    needs::NEXTEST.require();
    let parts = ["--exact the_receiver_may_go_away", "was killed by SIG", "replay --gdb --process"];
    recipe_without_why(&with_published_bugs(), "cargo nextest", "channel", &parts);
}

#[test(long)]
fn nextest_with_a_bug_of_tokio() {
    needs::NEXTEST.require();
    recipe(&with_published_bugs(), "cargo nextest", "oneshot", &["--exact", "oneshot.rs:1037", "oneshot.rs:980"]);
}

fn with_sleeping_test() -> Sandbox {
    needs::program("pytest").require();
    let sandbox = Sandbox::new();
    succeeds(&sandbox, "cp \"$GUESTS\"/hunt/test_sleep.py .");
    sandbox
}

#[test(full)]
fn pytest() {
    let sandbox = with_sleeping_test();
    recipe_without_why(&sandbox, "pytest", "sleep", &["the program exited with 1"]);
    assert!(shell(&sandbox, "$RELIVE replay").stdout.contains("assert [] == [1]"));
}

#[test(long)]
fn pytest_with_why() {
    let sandbox = with_sleeping_test();
    let parts = ["the program exited with 1", "raised at test_the_worker_is_done() test_sleep.py:"];
    recipe(&sandbox, "pytest", "sleep", &parts);
    assert!(shell(&sandbox, "$RELIVE replay").stdout.contains("assert [] == [1]"));
}

#[test(full)]
fn go_test() {
    needs::program("go").require();
    let sandbox = Sandbox::new();
    let test =
        r#"printf 'package main\nimport ("os"; "testing")\nfunc TestSale(*testing.T) { os.Args = nil; main() }'"#;
    let source = "sed 's/len(os.Args) > 1/os.Args != nil/' \"$GUESTS\"/languages/oversold.go";
    succeeds(&sandbox, &format!("echo 'module shop' >go.mod; {source} >oversold.go; {test} >sale_test.go"));
    succeeds(&sandbox, &format!("{GO_CACHE} go test -run None ."));
    recipe(&sandbox, "-- go test", "Sale", &["shop.test", "goroutine", "oversold.go:23"]);
}

#[test(full)]
fn java() {
    needs::program("javac").require();
    let sandbox = Sandbox::new();
    succeeds(&sandbox, "javac -d . \"$GUESTS\"/languages/TwoOrders.java");
    recipe(&sandbox, "java", "TwoOrders", &["cycle: thread \"main\""]);
}

#[track_caller]
fn expect_no_test(sandbox: &Sandbox, command: &str, runner: &str) {
    let run = shell(sandbox, &format!("$RELIVE hunt -n 2 -- {command}"));
    assert_eq!(run.status, Some(125), "{command}: {run:?}");
    assert!(run.stderr.contains(&format!("{runner} ran no test")) && !run.stderr.contains("no failure"), "{run:?}");
}

#[test(full)]
fn a_filter_that_matches_nothing_is_refused() {
    needs::program("ctest").require();
    needs::PYTHON.require();
    let sandbox = Sandbox::new();
    succeeds(&sandbox, "echo 'add_test(passes true)' >CTestTestfile.cmake; cp \"$GUESTS\"/hunt/test_sleep.py .");
    for command in ["ctest -R Passes", "ctest -Q -R Passes", "sh -c 'ctest --no-tests=error -R Passes'"] {
        expect_no_test(&sandbox, command, "ctest");
    }
    succeeds(&sandbox, "$RELIVE hunt -n 1 -- ctest -R passes");
    expect_no_test(&sandbox, "/usr/bin/python3 -m unittest -k none", "unittest");
    succeeds(&sandbox, "echo '#[test] fn passes() {}' | rustc --test - -o tests; $RELIVE hunt -n 1 -- ./tests passes");
    expect_no_test(&sandbox, "./tests Passes", "cargo test");
}

#[test]
fn the_summary_of_a_runner_that_is_not_there_refuses_nothing() {
    let lines = r"Total Tests: 12\nOk: 0\nstress test: collected 4000 results in 12 ms\nTests run: 0, Failures: 0\n";
    succeeds(&Sandbox::new(), &format!("$RELIVE hunt -n 1 -- printf '{lines}%s' --gtest_list_tests"));
}

#[test(full)]
fn a_flag_or_a_failed_check_overrides_the_refusal() {
    needs::program("ctest").require();
    let sandbox = Sandbox::new();
    succeeds(&sandbox, "touch CTestTestfile.cmake; $RELIVE hunt -n 1 --allow-no-tests -- ctest");
    assert_eq!(shell(&sandbox, "$RELIVE hunt -n 1 --check false -- ctest").status, Some(66));
}

#[test(full)]
fn a_test_with_its_own_main_counts() {
    let sandbox = Sandbox::new();
    let script = "mkdir deps; rustc --test - -o deps/unit </dev/null; cp /bin/true deps/stress
        $RELIVE hunt -n 1 -- sh -c 'deps/unit && deps/stress'";
    succeeds(&sandbox, script);
    expect_no_test(&sandbox, "sh -c 'deps/unit && /bin/true'", "cargo test");
}

#[test(full)]
fn a_test_with_its_own_main_counts_where_cargo_has_built_it() {
    let sandbox = Sandbox::new();
    let script = r#"touch lib.rs; echo 'fn main() {}' >stress.rs
        printf '[workspace]\n[package]\nname = "p"\nedition = "2024"\n[lib]\npath = "lib.rs"\ndoctest = false\n' >Cargo.toml
        printf '[[test]]\nname = "stress"\npath = "stress.rs"\nharness = false\n' >>Cargo.toml
        cargo test -q --offline --no-run && $RELIVE hunt -n 1 -- cargo test --offline"#;
    succeeds(&sandbox, script);
    expect_no_test(&sandbox, "cargo test --offline --lib", "cargo test");
}

#[test(full)]
fn a_command_that_only_builds_or_lists_tests_is_refused() {
    needs::NEXTEST.require();
    let sandbox = Sandbox::new();
    let script = r#"echo '#[test] fn a() {}' >lib.rs
        printf '[workspace]\n[package]\nname = "p"\nedition = "2024"\n[lib]\npath = "lib.rs"\n' >Cargo.toml
        cargo test -q --offline --no-run"#;
    succeeds(&sandbox, script);
    expect_no_test(&sandbox, "cargo test --offline --lib -- --list --format terse", "cargo test");
    let cargo = r#"env PATH="$PATH:$GUESTS/../target/tools/conda/bin" cargo --offline"#;
    for words in ["list", "run --no-run", "run --no-tests=pass --stress-count 2 typo"] {
        expect_no_test(&sandbox, &format!("{cargo} nextest {words}"), "cargo nextest");
    }
}

#[test(full)]
fn pytest_is_refused_if_it_expects_every_test_to_fail() {
    needs::program("pytest").require();
    let sandbox = Sandbox::new();
    succeeds(&sandbox, r"printf 'import pytest\n@pytest.mark.xfail(run=False)\ndef test_a(): pass\n' >test_a.py");
    expect_no_test(&sandbox, "pytest -q", "pytest");
    succeeds(&sandbox, "$RELIVE hunt -n 1 -- pytest -q --runxfail");
}

#[test(full)]
fn skipped_tests_are_refused_only_if_there_are_no_others() {
    needs::PYTHON.require();
    let sandbox = Sandbox::new();
    succeeds(&sandbox, "cp \"$GUESTS\"/hunt/skipped_class.py .");
    let unittest = "/usr/bin/python3 -m unittest";
    succeeds(&sandbox, &format!("$RELIVE hunt -n 1 -- {unittest} -v skipped_class"));
    expect_no_test(&sandbox, &format!("sh -c '{unittest} skipped_class.Gpu'"), "unittest");
}

#[test(full)]
fn pytest_without_a_summary_is_refused_if_it_skips_every_test() {
    needs::program("pytest").require();
    let sandbox = Sandbox::new();
    succeeds(&sandbox, "cp \"$GUESTS\"/hunt/skipped_class.py .; $RELIVE hunt -n 1 -- pytest -qq skipped_class.py");
    expect_no_test(&sandbox, "pytest -qq skipped_class.py::Gpu", "pytest");
}

/// It fails if the file `broken` exists, which Go's cache does not notice.
const GO_TEST: &str = r#"package flaky
import ("syscall"; "testing")
func TestFile(t *testing.T) { if syscall.Access("broken", 0) == nil { t.Fatal("has run") } }"#;

/// A sandbox with a Go module in `module`, whose test has a cached pass but fails now.
fn with_cached_go_test() -> Sandbox {
    needs::program("go").require();
    let sandbox = Sandbox::new();
    let script = format!(
        "mkdir module; cd module; echo 'module flaky' >go.mod; echo '{GO_TEST}' >flaky_test.go
        printf 'check:\\n\\tgo list $(GOFLAGS) . && go test -vet=off .\\n' >Makefile
        {GO_CACHE} go test -vet=off . && touch broken && {GO_CACHE} go test -vet=off . | grep cached"
    );
    succeeds(&sandbox, &script);
    sandbox
}

const GO_CACHE: &str = concat!("GOCACHE='", env!("CARGO_TARGET_TMPDIR"), "/go-cache'");

#[test(full)]
fn go_test_runs_although_its_result_is_cached() {
    let run = shell(&with_cached_go_test(), &format!("{GO_CACHE} $RELIVE hunt -n 1 -- make -C module"));
    assert!(run.status == Some(66) && run.stdout.contains("has run"), "{run:?}");
}

#[test(long)]
fn go_test_also_runs_in_a_recording_or_else_is_refused() {
    let sandbox = with_cached_go_test();
    for flags in ["", "GOFLAGS=-mod=mod"] {
        let run = shell(&sandbox, &format!("cd module; {flags} {GO_CACHE} $RELIVE record go test -vet=off ."));
        assert!(run.status == Some(1) && run.stdout.contains("has run"), "{run:?}");
    }
    for command in ["GOENV=off go test -vet=off .", "go test -run None ."] {
        expect_no_test(&sandbox, &format!("env -C module {GO_CACHE} {command}"), "go test");
    }
}

#[test(full)]
fn a_broken_pipe_is_blamed_if_the_shell_passes_it_on() {
    let (_, result) = hunt(&Sandbox::new(), "bash -o pipefail -c 'yes | grep -q y'");
    assert_eq!(result["failure"]["process"]["ending"], "was killed by SIGPIPE", "{result}");
}
