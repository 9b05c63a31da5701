//! `why`, `log` and gdb check a parallel trace once for data races, and mark values that may differ from the recording.

use relive_testing::needs;
use relive_testing::site::{Site, expect_message, line_of};

const MARK: &str = "(may differ)";

fn recorded(options: &str, arguments: &str) -> Site {
    let site = Site::new();
    let made = site.run(&format!(
        "cc -g -pthread -o count $GUESTS/parallel/lost_updates.c && relive record -q {options} -o t ./count {arguments}"
    ));
    assert_eq!(made.code, 0, "{}", made.stderr);
    site
}

fn race() -> String {
    format!("data race: count() lost_updates.c:{}", line_of("parallel/lost_updates.c", "// counts"))
}

#[test(full)]
fn why_names_the_race_first_and_the_trace_keeps_the_verdict() {
    let site = recorded("--parallel", "");
    for flag in ["", "--no-races"] {
        let report = site.run(&format!("relive why {flag} --value hits t")).text();
        assert!(report.lines().next().unwrap().contains(&race()) && report.contains(MARK), "{report}");
    }
    assert!(site.json("relive why --json --value hits t")["may_differ"].to_string().contains(&race()));
}

#[test(full)]
fn log_marks_each_row_of_a_racy_run() {
    let site = recorded("--parallel", "");
    let logged = site.run("relive log --writes hits t");
    expect_message(&logged, &["may differ from the recording", &race()]);
    assert_eq!(logged.text().lines().filter(|row| row.ends_with(MARK)).count(), 6, "{}", logged.text());
}

#[test(full)]
fn gdb_starts_with_the_race() {
    needs::GDB.require();
    let debugged = recorded("--parallel", "").run("relive replay --gdb --gdb-batch --gdb-command continue t");
    expect_message(&debugged, &["may differ from the recording", &race()]);
}

#[test(full)]
fn a_run_without_races_is_marked_only_until_it_is_checked() {
    let site = recorded("--parallel", "locked");
    let unchecked = site.run("relive why --no-races --value hits t").text();
    assert!(unchecked.contains("not checked for data races") && unchecked.contains(MARK), "{unchecked}");
    for flag in ["", "--no-races"] {
        let report = site.run(&format!("relive why {flag} --value hits t")).text();
        assert!(report.contains("hits held 6") && !report.contains("may differ"), "{report}");
    }
}

#[test(full)]
fn a_default_trace_needs_no_check() {
    let site = recorded("", "");
    let logged = site.run("relive log --writes hits t");
    assert_eq!(logged.text().lines().count(), 6);
    assert!(
        !logged.text().contains(MARK) && !logged.stderr.contains("may differ") && !site.path("t/races.json").exists()
    );
}

#[test(full)]
fn an_atomic_load_is_trusted_only_if_the_recording_orders_it() {
    for (flag, is_trusted) in [("-g", true), ("-g0", false)] {
        let site = Site::new();
        site.run(&format!("cc {flag} -O1 -pthread -o load $GUESTS/parallel/atomic_load.c")).expect_code(0);
        site.run("relive record -q --parallel -o t ./load").expect_code(0);
        let report = site.run("relive why --value sum t").text();
        assert!(report.contains("sum held"), "{report}");
        assert_eq!(report.contains("does not order the plain accesses at load+0x"), !is_trusted, "{report}");
        assert_eq!(report.contains(MARK), !is_trusted, "{report}");
    }
}

#[test(full)]
fn a_divergence_names_an_atomic_load_that_the_recording_does_not_order() {
    let site = Site::new();
    site.run("cc -O1 -pthread -o load $GUESTS/parallel/atomic_load.c").expect_code(0);
    // A replay may come to the recorded sum by chance.
    let mut replays =
        (0..100).map(|_| site.run("rm -rf t; relive record -q --parallel -o t ./load print; relive replay t"));
    let diverged = replays.find(|replay| replay.code != 0).expect("a divergence").expect_code(125);
    expect_message(&diverged, &["likely cause: a race on an atomic variable", "load+0x"]);
}
