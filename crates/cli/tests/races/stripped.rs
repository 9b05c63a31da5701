//! The verdict on programs without debug information or source. The programs are in `guests/stripped`.

use relive_testing::needs;
use relive_testing::site::Site;
use serde_json::Value;

const RACES: i32 = 66;
const UNDECIDED: i32 = 125;

fn built(command: &str) -> Site {
    let site = Site::new();
    site.run(&format!("cp \"$GUESTS\"/stripped/* . && {command}")).expect_code(0);
    site
}

#[track_caller]
fn expect(site: &Site, arguments: &str, status: i32) {
    let ended = site.run(&format!("relive record -q ./a.out {arguments} >/dev/null && relive races -q"));
    let text = ended.text();
    assert_eq!(text.starts_with("no data races"), status == 0, "{arguments}: {text}{}", ended.stderr);
    assert_eq!(text.starts_with("undecided; "), status == UNDECIDED, "{arguments}: {text}{}", ended.stderr);
    ended.expect_code(status);
}

/// Expects each program to have its status, and its twin with a lock to have no race. Only the long tier runs more than
/// the first two.
#[track_caller]
fn expect_twins(site: &Site, twins: &[(&str, i32)]) {
    for (name, status) in twins.iter().take(if relive_testing::long() { usize::MAX } else { 2 }) {
        expect(site, &format!("{name} racy"), *status);
        expect(site, &format!("{name} locked"), 0);
    }
}

#[test(full)]
fn no_race_in_stripped_c_passes() {
    let site = built("gcc -O2 -s -pthread twins.c");
    expect_twins(&site, &[("limit", RACES), ("list", UNDECIDED), ("sum", RACES), ("name", RACES)]);
    expect_twins(&site, &[("interest", UNDECIDED), ("bits", UNDECIDED)]);
}

#[test(full)]
fn no_race_in_stripped_cpp_passes() {
    let site = built("g++ -O2 -s -pthread twins.cpp");
    expect_twins(&site, &[("vector", RACES), ("string", RACES), ("map", RACES), ("table", RACES), ("lazy", RACES)]);
    expect_twins(&site, &[("pointer", UNDECIDED), ("interest", UNDECIDED), ("deque", UNDECIDED)]);
    for name in ["count", "flag", "once", "static", "future", "weak", "readers", "condition"] {
        expect(&site, name, 0);
    }
    expect(&site, "release", UNDECIDED);
}

#[test(full)]
fn no_race_in_stripped_rust_passes() {
    let site = built("rustc --edition 2021 -O -C strip=debuginfo -o with_names twins.rs && strip -o a.out with_names");
    expect_twins(&site, &[("vector", UNDECIDED), ("hits", RACES), ("string", RACES), ("box", UNDECIDED)]);
    for name in ["mutex", "rwlock", "arc", "channel", "bounded", "rendezvous"] {
        expect(&site, name, 0);
    }
    // This is what `cargo build --release` leaves.
    site.run("cp with_names a.out").expect_code(0);
    expect(&site, "bounded", 0);
}

#[test(full)]
fn an_undecided_verdict_has_advice_that_works() {
    let site = built("gcc -O2 -s -pthread twins.c && relive record -q ./a.out interest racy");
    let json = |format| {
        let ended = site.run(&format!("relive races -q --format {format}")).expect_code(UNDECIDED);
        serde_json::from_slice::<Value>(&ended.stdout).unwrap()
    };
    let advice = "a.out is stripped of its debug information: build it with -g, do not strip it, and record again";
    let report = json("json");
    assert_eq!((&report["verdict"], &report["complete"]), (&"undecided".into(), &true.into()));
    assert_eq!(report["counts"]["undecided"], report["counts"]["possible"]);
    assert!(report["to_decide"][0].as_str().unwrap().ends_with(advice), "{report}");
    let invocation = &json("sarif")["runs"][0]["invocations"][0];
    assert_eq!(invocation["executionSuccessful"], false);
    assert!(invocation["toolExecutionNotifications"].to_string().contains(advice), "{invocation}");

    let hunted = site.run("relive hunt --races --runs 2 -- ./a.out interest racy").expect_code(UNDECIDED);
    assert!(hunted.stderr.contains("undecided: ") && hunted.stderr.contains(advice), "{}", hunted.stderr);

    let rules = report["races"].as_array().unwrap().iter().map(|race| race["suppression"].as_str().unwrap());
    let rules = rules.collect::<Vec<_>>().join("\n");
    site.run(&format!("echo '{rules}' >rules; relive races --suppressions rules --live -- ./a.out interest racy"))
        .expect_code(0);
    site.run("gcc -O2 -g -pthread twins.c").expect_code(0);
    expect(&site, "interest racy", RACES);
}

#[test(full)]
fn a_plain_type_decides_without_the_source() {
    let site = built("g++ -O2 -g -pthread account.cpp && rm account.cpp");
    expect(&site, "", RACES);
    expect(&site, "built-in", UNDECIDED);
    expect(&built("gcc -O2 -g -pthread twins.c && rm twins.c"), "interest racy", RACES);
}

#[test(long)]
fn possible_races_inside_rocksdb_leave_the_verdict_decided() {
    needs::ROCKSDB.require();
    let site = built("g++ -O1 -g -pthread \"$GUESTS\"/libraries/rocksdb.cpp -lrocksdb");
    expect(&site, "", 0);
    expect(&site, "racy", RACES);
    site.run("strip a.out").expect_code(0);
    expect(&site, "", 0);
}
