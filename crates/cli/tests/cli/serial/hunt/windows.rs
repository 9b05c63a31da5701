//! The bugs that need more than a context switch at the right place, and `hunt --races`.

use super::{hunt, shell, succeeds, with_guest};
use relive_testing::repetitions;
use relive_testing::sandbox::Sandbox;
use serde_json::Value;

/// Hunts, and checks that the trace replays with `status`.
fn finds(sandbox: &Sandbox, arguments: &str, status: i32) -> Value {
    let (found, mut result) = hunt(sandbox, arguments);
    assert_eq!(found, Some(66), "{arguments}: {result}");
    let replayed = shell(sandbox, "$RELIVE replay found; status=$?; rm -r found; exit $status");
    assert_eq!(replayed.status, Some(status), "{arguments}: {replayed:?}");
    result["failure"].take()
}

#[test]
fn freed_memory_is_poisoned_in_some_runs_and_in_their_replays() {
    let sandbox = with_guest("hunt/windows/variants.c");
    succeeds(&sandbox, "./program poison && $RELIVE record --chaos --seed 0 ./program poison");
    finds(&sandbox, "-n3 ./program poison", 1);
}

#[test(long)]
fn narrow_windows_are_found() {
    for (guest, status) in
        [("freed_job.c", 139), ("freed_session.c", 139), ("many_workers.c", 134), ("text_busy.rs", 101)]
    {
        finds(&with_guest(&format!("hunt/windows/{guest}")), "./program", status);
    }
}

#[test(full)]
fn getenv_races_with_setenv() {
    let sandbox = with_guest("hunt/windows/getenv_beside_setenv.c");
    let report = shell(&sandbox, "$RELIVE races --live --level serial -- ./program");
    assert!(report.status == Some(66) && report.stdout.contains("environ"), "{report:?}");
    // Later versions of glibc keep the old array.
    if succeeds(&sandbox, "getconf GNU_LIBC_VERSION").stdout.as_str() < "glibc 2.41" {
        finds(&sandbox, "./program", 139);
    }
}

#[test(full)]
fn spurious_wake_ups_come_only_on_request() {
    let sandbox = with_guest("hunt/windows/wait_without_loop.c");
    let run = finds(&sandbox, "--spurious-wakeups ./program", 134)["run"].take();
    assert_eq!(hunt(&sandbox, &format!("-n{run} ./program")).0, Some(0));
}

#[test(full)]
fn correct_programs_pass_and_replay_with_delayed_children_and_spurious_wake_ups() {
    let sandbox = with_guest("hunt/windows/variants.c");
    for mode in ["spawn", "vfork", "leave", "queue"] {
        for seed in (2..).step_by(3).take(repetitions(5, 60)) {
            succeeds(
                &sandbox,
                &format!("$RELIVE record --chaos --spurious-wakeups --seed {seed} ./program {mode} && $RELIVE replay"),
            );
        }
    }
}

#[test(full)]
fn races_that_the_order_of_locks_hid_are_shown_by_a_trace() {
    let sandbox = with_guest("hunt/windows/race_behind_lock.c");
    let (status, result) = hunt(&sandbox, "-n10 --races ./program 200000");
    assert_eq!(
        (status, &result["failure"]["races"]["races"][0]["object"]["name"]),
        (Some(66), &"x".into()),
        "{result}"
    );
    assert_eq!(shell(&sandbox, "$RELIVE races found").status, Some(66));
    let sandbox = with_guest("hunt/windows/variants.c");
    assert_eq!(finds(&sandbox, "-n10 --races ./program nested", 0)["kind"], "race");
    let (status, result) = hunt(&sandbox, "-n6 --races ./program queue");
    assert_eq!((status, &result["analysed"]), (Some(0), &6.into()), "{result}");
}

#[test(full)]
fn a_race_is_a_failure_only_on_request_and_if_it_is_not_suppressed() {
    let sandbox = with_guest("demo/tally.c");
    // The check ends the hunt after its first analysis, for which so many runs leave enough time.
    let (_, result) = hunt(&sandbox, "-n100000 --check 'mkdir once' ./program");
    assert_eq!(result["passed"], 1);
    assert!(result["races"][0].as_str().unwrap().contains("tally.c:12"), "{result}");
    succeeds(&sandbox, "echo race:count >known; $RELIVE hunt -n1 --races --suppressions known ./program");
    assert_eq!(shell(&sandbox, "$RELIVE hunt -n1 --races --suppressions missing ./program").status, Some(125));
}

#[test]
fn a_hunt_for_races_that_analysed_nothing_is_no_success() {
    let run = shell(&Sandbox::new(), "$RELIVE hunt --races --time 100ms sleep 0.2");
    assert_eq!(run.status, Some(125), "{run:?}");
}

#[test(full)]
fn runs_are_steered_to_the_other_order_of_a_race() {
    let sandbox = with_guest("hunt/windows/orders.c");
    for case in ["far", "many", "freed"] {
        finds(&sandbox, &format!("./program {case}"), 134);
    }
}
