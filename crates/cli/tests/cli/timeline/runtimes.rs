//! Collecting the event log does not change what a program does, however that treats its stacks and threads.

use super::{at, json, recorded};
use relive_testing::needs;
use relive_testing::site::Site;

#[test]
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
    assert_eq!(json(&site, "relive locks --json T", 0)["partial"], serde_json::json!([]));
}

#[test]
fn real_programs_replay_with_a_log_and_have_no_findings() {
    needs::program("pigz").require();
    needs::PYTHON.require();
    let site = Site::new();
    for command in ["pigz -p 3 -b 32 -c /bin/sh", "/usr/bin/python3 \"$GUESTS\"/serial/threads.py 20"] {
        site.run(&format!("rm -rf T; relive record -o T {command}")).expect_code(0);
        assert_eq!(json(&site, "relive locks --json T", 0)["partial"], serde_json::json!([]), "{command}");
    }
}
