//! A hunt spends its time on the test, and does not report its own slowness.

use super::{hunt, shell, succeeds, with_guest};
use relive_testing::needs;
use relive_testing::sandbox::Sandbox;
use serde_json::Value;

fn hunt_in_limits(arguments: &str, status: i32) -> Value {
    let (actual, result) = hunt(&with_guest("hunt/cost/limits.c"), arguments);
    assert_eq!(actual, Some(status), "{result}");
    result
}

#[test(full)]
fn no_strategy_switches_at_each_turn_of_a_hot_loop() {
    let sandbox = with_guest("hunt/cost/counter.c");
    for (seed, argument) in (0..9).map(|seed| (seed, "")).chain([(0, "locks"), (5, "locks")]) {
        let script = format!(
            "rm -rf T; $RELIVE record -q -o T --chaos --seed {seed} ./program {argument} && $RELIVE replay T &&
             $RELIVE dump T | grep -ci preempt"
        );
        let preemptions: u32 = succeeds(&sandbox, &script).stdout.trim().parse().unwrap();
        assert!(preemptions < 5000, "seed {seed}: {preemptions} preemptions at two million points");
    }
}

#[test(full)]
fn a_bug_behind_a_hot_loop_is_found_and_explained() {
    let sandbox = Sandbox::new();
    succeeds(
        &sandbox,
        r#"cc -O1 -g -pthread "$GUESTS"/hunt/overdraft.c "$GUESTS"/../workloads/hunt/prelude.c -o program"#,
    );
    let (status, result) = hunt(&sandbox, "--why ./program");
    assert_eq!(status, Some(66));
    assert_eq!(result["failure"]["why"]["schedule"]["preemptions"], 1, "{result}");
}

#[test(full)]
fn a_limit_that_only_the_recording_exceeds_is_no_failure() {
    let result = hunt_in_limits("-n 2 ./program late", 0);
    assert!(result["dropped"] == 1 && result["passed"] == 1 && result["clock_divisor"].is_u64(), "{result}");
}

#[test(full)]
fn each_deadline_and_each_remaining_time_agrees_with_slower_clocks() {
    let sandbox = with_guest("hunt/timing/clocks.c");
    for arguments in ["late", "late threads"] {
        let (status, result) = hunt(&sandbox, &format!("-n 2 ./program {arguments}"));
        assert!(status == Some(0) && result["passed"] == 1 && result["clock_divisor"].is_u64(), "{result}");
    }
}

#[test(full)]
fn a_failure_that_slower_clocks_do_not_prevent_is_reported() {
    assert_eq!(hunt_in_limits("./program late-and-wrong", 66)["failure"]["own_cost"], Value::Null);
}

#[test(full)]
fn a_failure_that_may_be_slowness_is_reported_with_the_slowdown() {
    for arguments in ["./program late-once", "--timeout 2s ./program slow-recording"] {
        let result = hunt_in_limits(arguments, 66);
        assert!(result["failure"]["own_cost"]["slowdown"].is_f64(), "{result}");
    }
}

#[test(full)]
fn a_busy_run_that_ends_after_its_timeout_is_dropped() {
    let result = hunt_in_limits("-n 2 --timeout 4s ./program slow-later", 0);
    assert!(result["dropped"] == 1 && result["passed"] == 1, "{result}");
}

#[test(full)]
fn a_livelock_is_still_found() {
    let failure = &hunt_in_limits("--timeout 2s ./program livelock-later", 66)["failure"];
    assert!(failure["kind"] == "timeout" && failure["run"] == 2 && failure["own_cost"].is_null(), "{failure}");
}

#[test(full)]
fn a_run_that_hangs_when_the_time_is_up_is_still_found() {
    let (status, result) = hunt(&Sandbox::new(), "--time 12s --timeout 13s -- sh -c 'mkdir once || sleep 3600'");
    assert!(status == Some(66) && result["failure"]["kind"] == "timeout", "{result}");
}

#[test(full)]
fn a_hunt_that_has_dropped_every_run_is_no_success() {
    assert_eq!(hunt_in_limits("-n 1 ./program late", 125)["dropped"], 1);
}

#[test]
fn the_time_ends_a_later_run_but_not_the_first() {
    let sandbox = Sandbox::new();
    for time in ["1ns", "1s"] {
        let command = format!("sh -c 'mkdir {time} || sleep 3600'");
        let (status, result) = hunt(&sandbox, &format!("--time {time} --timeout 1h -- {command}"));
        assert!(status == Some(0) && result["passed"] == 1 && result["strategies"][0]["name"] == "plain", "{result}");
    }
}

#[test]
fn after_few_runs_the_advised_command_makes_more() {
    let sandbox = Sandbox::new();
    let few = succeeds(&sandbox, "$RELIVE hunt -n2 --check 'grep -v 4' sh -c 'echo >>runs; wc -l <runs'").stderr;
    assert!(few.contains("that proves little"), "{few}");
    let more = shell(&sandbox, &format!("$RELIVE {}", few.rsplit_once(": relive ").unwrap().1));
    assert_eq!((more.status, more.stdout.as_str()), (Some(66), "4\n"), "{more:?}");
}

/// Checks that each run has started the test programs as the runner does. Each adds a line about that to the file `$SEEN`.
fn expect_same_start(sandbox: &Sandbox, runner: &str, programs: usize) {
    let script = format!(
        r#"export SEEN="$PWD/seen" GOCACHE='{}/go-cache'; rm -f seen; cd project
           {runner} >&2 && $RELIVE hunt -n 2 -- {runner} && sort "$SEEN" | uniq -c"#,
        env!("CARGO_TARGET_TMPDIR")
    );
    let run = succeeds(sandbox, &script);
    assert!(run.stderr.contains("each run starts only"), "{run:?}");
    let counts: Vec<_> = run.stdout.lines().filter_map(|line| line.split_whitespace().next()).collect();
    assert_eq!(counts, vec!["3"; programs], "{run:?}");
}

#[test(full)]
fn go_test_builds_its_programs_once() {
    needs::program("go").require();
    let sandbox = Sandbox::new();
    let test = r#"package p
        import ("fmt"; "os"; "testing")
        func TestNAME(*testing.T) {
            file, _ := os.OpenFile(os.Getenv("SEEN"), os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0600)
            folder, _ := os.Getwd()
            fmt.Fprintln(file, folder, os.Getenv("PATH"), testing.Short(), os.Args[len(os.Args)-1])
        }"#;
    let packages = format!("for p in A B C; do mkdir $p; echo '{test}' | sed s/NAME/$p/ >$p/p_test.go; done");
    succeeds(&sandbox, &format!("mkdir project; cd project; echo 'module m' >go.mod; {packages}"));
    expect_same_start(&sandbox, "go test -count=1 -vet=off -short ./A -args 'a b'", 1);
    expect_same_start(&sandbox, "go test -count=1 -vet=off -run 'A|C' ./...", 2);
}

#[test(full)]
fn cargo_builds_its_programs_once_unless_rustdoc_has_tests() {
    let sandbox = Sandbox::new();
    let source = r#"
        #[doc = "```"] #[doc = "panic!(stringify!(in the example));"] #[doc = "```"]
        pub fn documented() {}
        #[test]
        fn notes_its_start() {
            use std::{env::*, io::Write};
            let mut file = std::fs::File::options().create(true).append(true).open(var("SEEN").unwrap()).unwrap();
            writeln!(file, "{:?}", (current_dir(), args(), var("CARGO_PKG_NAME"))).unwrap();
        }"#;
    let script = format!(
        r#"mkdir -p project/src project/tests; cd project; unset CARGO_TARGET_DIR
           printf '[package]\nname = "p"\nedition = "2021"\n[workspace]\n' >Cargo.toml
           echo '{source}' | tee src/lib.rs >tests/other.rs"#
    );
    succeeds(&sandbox, &script);
    expect_same_start(&sandbox, "cargo test --offline notes", 2);
    let whole = shell(&sandbox, "cd project; SEEN=seen $RELIVE hunt -n 1 --timeout 1h -- cargo test --offline");
    assert!(whole.status == Some(66) && whole.stdout.contains("in the example"), "{whole:?}");
}

#[test(full)]
fn a_run_that_is_cut_off_leaves_no_process_behind() {
    // The second run ends the hunt, and its background process holds a lock for as long as it lives.
    let script = r#": >lock; $RELIVE hunt -- sh -c 'mkdir first && exit; exec 3>lock; flock 3; echo >&3; sleep 600 &
                                           kill $(cut -d" " -f4 /proc/$PPID/stat); wait'
                    test $? = 143 && test -s lock && flock -w 60 lock true"#;
    succeeds(&Sandbox::new(), script);
}
