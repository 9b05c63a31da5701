//! A hunt keeps the failure that it has found, and misses none that a loop would show.

use super::{hunt, shell, succeeds, with_guest};
use relive_testing::sandbox::Sandbox;

const GUEST: &str = "hunt/cost/controls.c";

#[test(full)]
fn the_explained_run_fails_as_the_caught_one_did() {
    let sandbox = with_guest(GUEST);
    for seed in [1, 101, 201] {
        let run = shell(&sandbox, &format!("$RELIVE hunt --why --seed {seed} -o {seed} ./program two-failures"));
        assert!(run.status == Some(66) && run.stderr.contains("the failure needs"), "{run:?}");
        for trace in [format!("{seed}"), format!("{seed}/original")] {
            assert_eq!(shell(&sandbox, &format!("$RELIVE replay {trace}")).stdout, run.stdout, "{trace}: {run:?}");
        }
    }
}

#[test(full)]
fn no_process_of_a_failed_run_meets_a_trial() {
    let sandbox = with_guest(GUEST);
    let (_, result) = hunt(&sandbox, "--why ./program leftover");
    assert_eq!(result["failure"]["why"]["verdict"], "depends-on-stall", "{result}");
    succeeds(&sandbox, "flock -n helper.lock true");
}

#[test]
fn a_program_that_fails_only_natively_does_not_pass() {
    // With more jobs, one native run may serve for two that become due together.
    let run = shell(&Sandbox::new(), "$RELIVE hunt -n 8 -j 1 -- sh -c 'grep -q relive /proc/$$/maps || exit 3'");
    assert!(run.status == Some(125) && run.stderr.contains("2 of 2 runs failed; the first exited with 3"), "{run:?}");
}

#[test(full)]
fn one_folder_of_many_is_found_in_a_few_runs() {
    let sandbox = with_guest(GUEST);
    let shelves = "for n in $(seq 0 69); do mkdir -p shelves/$n; (cd shelves/$n; touch a b c); done";
    let usual = succeeds(&sandbox, &format!("{shelves}; ./program many-folders")).stdout;
    let (_, result) = hunt(&sandbox, &format!("--why --vary all -n 30 ./program many-folders {usual}"));
    let why = &result["failure"]["why"];
    assert!(why["verdict"] == "depends-on-variation" && why["decider"]["count"] == 1, "{result}");
}

#[test(full)]
fn the_end_of_a_second_at_one_reading_of_many_is_found_in_a_few_runs() {
    let (status, result) = hunt(&with_guest(GUEST), "-n 30 ./program many-readings");
    assert_eq!(status, Some(66), "{result}");
}

#[test(full)]
fn a_long_computation_in_an_unfinished_trace_is_no_divergence() {
    let script =
        "$RELIVE record --chaos -o trace ./program long-computation & until test -e computed; do sleep 0.1; done
                  $RELIVE locks trace; kill $!; wait";
    let run = shell(&with_guest(GUEST), script);
    assert!(run.stdout.contains("pause") && !run.stdout.contains("diverged"), "{run:?}");
}

#[test(full)]
fn a_test_that_only_runs_first_is_named() {
    let sandbox = Sandbox::new();
    let source = r#"
        #[test] fn a_expects_none() { assert!(std::process::Command::new("printenv").arg("STYLE").output().unwrap().stdout.is_empty()); }
        #[test] fn b_sets_style() { std::thread::sleep(std::time::Duration::from_millis(1)); std::env::set_var("STYLE", "bold"); }"#;
    std::fs::write(sandbox.path("t.rs"), source).unwrap();
    let run = shell(&sandbox, "rustc -g --test t.rs && $RELIVE hunt --why --seed 1 --max-stall 0 ./t --test-threads 2");
    assert!(run.status == Some(66) && run.stderr.contains("b_sets_style"), "{run:?}");
}
