//! Tests when `record --keep-last` saves, and what it refuses.

use super::{await_turnover, built, expect, expect_end, expect_part, ring_start, start, stop};
use relive_testing::site::{LIMIT, Site, expect_message};
use relive_testing::timed::{self, TOOL_FAILED};

#[test]
fn save_leaves_the_program_running_and_a_failing_exit_is_kept() {
    let site = built("steps");
    let mut recorder = start(&site, "./steps exit");
    site.run("relive save t -o saved").expect_code(0);
    expect(&site, "relive save t -o saved", &["saved"]).expect_code(TOOL_FAILED);
    expect(&site, "relive replay t", &["relive save"]).expect_code(TOOL_FAILED);
    await_turnover(&site, &mut recorder);
    assert!(!site.path("t/ring/p00001.trace").exists() && !site.path("t/ring/p00001.snapshot").exists());
    let recorded = stop(&site, recorder).expect_code(3);
    assert!(recorded.text().lines().zip(1..).all(|(line, step)| line.parse() == Ok(step)));
    expect_end(&site, "t", &recorded);
    assert!(!recorded.stdout.ends_with(&expect_part(&site, "saved", &recorded).stdout));
    assert!(!site.path("t/ring").exists());
    expect(&site, "relive save t", &["--keep-last"]).expect_code(TOOL_FAILED);
}

#[test(full)]
fn why_finds_no_failure_in_a_saved_program_that_goes_on() {
    let site = built("steps");
    let recorder = start(&site, "./steps exit");
    site.run("relive save t -o saved").expect_code(0);
    stop(&site, recorder).expect_code(3);
    expect(&site, "relive why saved", &["No crash", "was still running when the trace ended"]).expect_code(0);
    let json: serde_json::Value = serde_json::from_slice(&site.run("relive why --json saved").stdout).unwrap();
    assert!(json["failure"].is_null() && json["locks"].is_object(), "{json}");
}

#[test]
fn a_run_that_is_shorter_is_kept_whole() {
    let site = Site::new();
    let recorded = site.run("relive record --keep-last 1h -o t -- sh -c 'date +%N; exit 4'").expect_code(4);
    let replayed = site.run("relive replay t").expect_code(4);
    assert!(replayed.stdout == recorded.stdout && !replayed.stderr.contains("snapshot"), "{replayed:?}");
}

#[test(full)]
fn a_signal_for_the_recorder_or_the_program_keeps_the_end() {
    for victim in ["interrupt", "program", "recorder", "both"] {
        let site = built("steps");
        let recorder = start(&site, "./steps exit");
        match victim {
            "interrupt" => timed::signal("INT", format!("-- -{}", recorder.pid())),
            "program" => timed::signal("KILL", timed::children(recorder.pid())[0]),
            "recorder" => timed::signal("KILL", recorder.pid()),
            _ => recorder.kill_group(),
        }
        let group = recorder.pid();
        let recorded = recorder.wait(LIMIT);
        timed::kill(&format!("-{group}"));
        assert_eq!(recorded.code, if victim == "interrupt" { 130 } else { 137 });
        let replayed = expect(&site, "relive replay t", &["the first snapshot is at"]);
        let steps: Vec<u64> = replayed.text().lines().map(|line| line.parse().unwrap()).collect();
        assert!(steps[0] > 1 && steps.is_sorted() && !replayed.stderr.contains("diverge"), "{victim}: {replayed:?}");
        assert!(steps[steps.len() - 1] + 1 >= recorded.text().lines().count() as u64, "{victim}: {steps:?}");
        // Nothing says that the program was healthy when its recorder was killed.
        site.run("relive why t").expect_code(66);
    }
}

#[test(full)]
fn a_deadlock_is_saved_and_explained() {
    let site = built("steps");
    let mut recorder = start(&site, "./steps deadlock");
    site.write("stop", "");
    assert!(recorder.wait_until(LIMIT, |_| site.path("t.1/manifest.json").exists()));
    timed::signal("TERM", recorder.pid());
    let recorded = recorder.wait(LIMIT);
    expect_message(&recorded, &["t.1"]);
    for trace in ["t", "t.1"] {
        assert!(recorded.stdout.ends_with(&expect_part(&site, trace, &recorded).stdout));
    }
    expect(&site, "relive locks t.1", &["Deadlock", "first", "steps.c:25", "the first snapshot is at"]);
    expect(&site, "relive why t.1", &["Deadlock", "steps.c:25"]).expect_code(66);
}

/// The limit lets the program write its data files, but no snapshot.
#[test(full)]
fn a_failed_snapshot_does_not_harm_the_program() {
    let site = built("steps");
    site.write(
        "big.c",
        "char big[1 << 23]; __attribute__((constructor)) void fill(void) { __builtin_memset(big, 1, sizeof big); }",
    );
    site.run("cc -pthread -o steps big.c \"$GUESTS\"/long/steps.c").expect_code(0);
    let mut recorder = site.start("exec relive record --keep-last 20ms -o t -- prlimit --fsize=4000000 ./steps exit");
    let failures =
        || std::fs::read_to_string(site.path("t/ring/cuts.json")).unwrap_or_default().matches("true").count();
    assert!(recorder.wait_until(LIMIT, |_| failures() > 2 && ring_start(&site).is_some()));
    let recorded = stop(&site, recorder).expect_code(3);
    assert_eq!(recorded.stderr.matches("cannot take snapshots").count(), 1, "{}", recorded.stderr);
    assert_eq!(site.run("relive replay t").expect_code(3).text(), recorded.text());
}

#[test]
fn what_cannot_be_combined_is_refused_at_the_start() {
    let site = Site::new();
    for flag in
        ["--redact-env HOME", "--order-only", "--level sync", "--parallel", "--chaos", "--learn", "--max-size 1M"]
    {
        let name = flag.split(' ').next().unwrap();
        let refused =
            expect(&site, &format!("relive record --keep-last 1s {flag} -o t -- touch ran"), &["--keep-last", name]);
        assert!(refused.code != 0 && !site.path("ran").exists() && !site.path("t").exists(), "{flag}");
    }
    expect(&site, "relive record --keep-last 0s true", &["more than zero"]);
    expect(&site, "relive record --keep-last 60 true", &["unit"]);
}
