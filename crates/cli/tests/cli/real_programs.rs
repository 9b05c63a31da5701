//! Records and replays unmodified programs from Debian, which synchronise as real software does.
//!
//! Each must replay with the same output and exit status or, if it needs more ordering than this level records, end in
//! a divergence report. A wrong result is never allowed. Programs that may diverge are listed with the reason in
//! `real_programs_known_failures.tsv`, and must always replay at the serial level.

use relive_testing::long;
use relive_testing::needs;
use relive_testing::repetitions;
use relive_testing::text;
use relive_testing::timed;
use relive_testing::timed::{Ended, TOOL_FAILED, run};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// The input size. The long run uses the size that the project promises to handle.
const INPUT_BYTES: usize = 6 << 20;
const INPUT_BYTES_LONG: usize = 52 << 20;
/// The number of replays. The first derives the order at each object, and the others follow it.
const REPLAYS: usize = 2;
const REPLAYS_LONG: usize = 3;
const KNOWN_FAILURES: &str = include_str!("real_programs_known_failures.tsv");

fn limit() -> Duration {
    Duration::from_secs(if long() { 600 } else { 120 })
}

/// Records and replays `arguments`, which read `in` and write to standard output.
fn check(case: &str, arguments: &[&str]) {
    needs::program(arguments[0]).require();
    let folder = tempfile::tempdir().expect("a folder");
    let here = folder.path();
    let bytes = if long() { INPUT_BYTES_LONG } else { INPUT_BYTES };
    std::fs::write(here.join("in"), text::text(bytes, 1)).expect("the input");
    let plain = run(Command::new(arguments[0]).args(&arguments[1..]).current_dir(here), limit()).expect_code(0);
    assert!(!plain.stdout.is_empty(), "{case} wrote nothing");

    let mut reports = record_and_replay(case, arguments, here, &plain, "--level=sync");
    if let Some(line) = KNOWN_FAILURES.lines().find(|line| line.split('\t').next() == Some(case)) {
        // A data race does not cause a divergence in every recording, so there may be no report.
        let expected = line.split('\t').nth(1).expect("the words of the report");
        for report in reports {
            let is_known = expected.split(" & ").all(|words| report.contains(words));
            assert!(is_known, "{case} fails in another way than by {expected:?}:\n{report}");
        }
        reports = record_and_replay(case, arguments, here, &plain, "--level=serial");
    }
    assert!(reports.is_empty(), "{case} diverged:\n{}", reports.join("\n"));
}

/// Makes one recording and replays it. Returns the reports of the replays that diverged.
fn record_and_replay(case: &str, arguments: &[&str], here: &Path, plain: &Ended, level: &str) -> Vec<String> {
    let trace = here.join("trace");
    let mut command = timed::record_with(&[level], &trace, Path::new(arguments[0]));
    let recorded = run(command.args(&arguments[1..]).current_dir(here), limit());
    assert_eq!(recorded.code, plain.code, "recording changed the exit status\n{}", recorded.stderr);
    assert_same(plain, &recorded, "recorded run");
    let mut reports = Vec::new();
    for number in 1..=repetitions(REPLAYS, REPLAYS_LONG) {
        let replayed = run(timed::replay(&trace).current_dir(here), limit());
        replayed.expect_clean_report();
        if replayed.code == TOOL_FAILED {
            reports.push(replayed.stderr);
            continue;
        }
        assert_eq!(replayed.code, recorded.code, "replay {number} of {case}\n{}", replayed.stderr);
        assert_same(&recorded, &replayed, &format!("replay {number} of {case}"));
    }
    std::fs::remove_dir_all(&trace).expect("the trace");
    reports
}

fn assert_same(expected: &Ended, got: &Ended, what: &str) {
    if expected.stdout != got.stdout {
        let differs = expected.stdout.iter().zip(&got.stdout).position(|(a, b)| a != b);
        let lengths = (expected.stdout.len(), got.stdout.len());
        panic!("{what}: wrong output, lengths {lengths:?}, first difference at {differs:?}\n{}", got.stderr);
    }
}

#[test(full)]
fn pigz() {
    check("pigz", &["pigz", "-p", "4", "-c", "in"]);
}

#[test(full)]
fn pbzip2() {
    check("pbzip2", &["pbzip2", "-p4", "-1", "-c", "-k", "in"]);
}

#[test(full)]
fn lbzip2() {
    check("lbzip2", &["lbzip2", "-n", "4", "-1", "-c", "-k", "in"]);
}

#[test(long)]
fn pixz() {
    needs::program("pixz").require();
    check("pixz", &["sh", "-c", "exec pixz -t -p 4 -1 < in"]);
}

#[test(full)]
fn xz() {
    check("xz", &["xz", "-T4", "-1", "--block-size=1MiB", "-c", "-k", "in"]);
}

#[test(full)]
fn zstd() {
    check("zstd", &["zstd", "-q", "-T4", "-B1048576", "-9", "-c", "in"]);
}

#[test(long)]
fn plzip() {
    check("plzip", &["plzip", "-n", "4", "-1", "-B", "1MiB", "-c", "in"]);
}

#[test(full)]
fn sort() {
    check("sort", &["sort", "--parallel=4", "-S", "256M", "in"]);
}

#[test(long)]
fn seven_zip() {
    check("7zz", &["7zz", "a", "-bd", "-tbzip2", "-mmt=4", "-mx=1", "-so", "-an", "in"]);
}

#[test(full)]
fn pigz_decompress() {
    needs::program("pigz").require();
    check("pigz -d", &["sh", "-c", "pigz -c -p 4 in > in.gz && exec pigz -d -c in.gz"]);
}
