//! Collecting the event log does not change what a program does, however that treats its stacks and threads.

use super::{at, json, recorded};
use relive_testing::needs;
use relive_testing::site::Site;

#[test(full)]
fn stacks_whose_neighbours_become_guard_pages() {
    let site = recorded("stacks.c", "");
    let csv = site.run("relive export T --format csv -o -").expect_code(0).text();
    let place = at("stacks.c", "after").replace(':', ",");
    assert_eq!(csv.lines().filter(|row| row.starts_with("event,") && row.contains(&place)).count(), 2, "{csv}");
}

#[test]
fn the_smallest_stacks_without_a_runtime_stack() {
    let site = Site::new();
    site.run("cc -w -O1 -pthread -o guest \"$GUESTS\"/thread/many.c").expect_code(0);
    site.run("relive record --order-only -o T ./guest 16 16").expect_code(0);
    assert_eq!(json(&site, "relive locks --run-again --json T", 0)["partial"], serde_json::json!([]));
}

#[test(full)]
fn real_programs_replay_with_a_log_and_have_no_findings() {
    needs::program("pigz").require();
    needs::PYTHON.require();
    let site = Site::new();
    for command in ["pigz -p 3 -b 32 -c /bin/sh", "/usr/bin/python3 \"$GUESTS\"/serial/threads.py 20"] {
        site.run(&format!("rm -rf T; relive record -o T {command}")).expect_code(0);
        assert_eq!(json(&site, "relive locks --json T", 0)["partial"], serde_json::json!([]), "{command}");
    }
}

#[test]
fn a_large_program_is_not_read_again_for_each_call_site() {
    let site = Site::new();
    site.run("cc -fno-asynchronous-unwind-tables -pthread -o guest \"$GUESTS\"/timeline/large.c").expect_code(0);
    site.run("relive record --level sync -o T ./guest").expect_code(0);
    // A shell's counters include the children that it has waited for.
    let read = site.run("relive locks T >report && sed -n 's/^rchar: //p' /proc/$$/io").expect_code(0).text();
    let times = read.trim().parse::<u64>().unwrap() / site.path("guest").metadata().unwrap().len();
    assert!(times < 32, "read {times} times the program's size for 128 call sites");
}
