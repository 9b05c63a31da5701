//! Tests that a replay does not depend on what it inherits from its shell. `guests/environment/inherits.c` lists
//! that state, and varies it by a seed.

use relive_testing::needs;
use relive_testing::site::{Site, expect_message};
use relive_trace::manifest::Manifest;

fn site() -> Site {
    let site = Site::new();
    site.run("gcc -O1 -Wall -D_GNU_SOURCE -pthread -o inherits \"$GUESTS\"/environment/inherits.c").expect_code(0);
    site
}

fn signal_lines(output: &str) -> Vec<&str> {
    output.lines().filter(|line| line.starts_with("signals of") || line.contains("handled")).collect()
}

#[test(full)]
fn all_that_execve_keeps_may_differ_between_recording_and_replay() {
    let site = site();
    for seed in 1..=if relive_testing::long() { 200 } else { 12 } {
        let level = ["serial", "sync", "preloaded", "syscall"][seed % 4];
        let native = site.run(&format!("./inherits {seed} \"$PWD\"/inherits")).expect_code(0);
        let record = format!("./inherits {seed} relive record -q --level {level} -o \"$PWD\"/T \"$PWD\"/inherits");
        let recorded = site.run(&record).expect_code(0);
        assert_eq!(signal_lines(&recorded.text()), signal_lines(&native.text()), "seed {seed}: {}", recorded.stderr);
        for other in [seed + 1000, 0] {
            let replayed = site.run(&format!("./inherits {other} relive replay \"$PWD\"/T")).expect_code(0);
            assert_eq!(replayed.text(), recorded.text(), "seeds {seed} and {other}: {}", replayed.stderr);
        }
        site.run("rm -r T").expect_code(0);
    }
}

#[test]
fn a_background_job_replays_a_foreground_one() {
    let site = site();
    let recorded = site.run("env --default-signal relive record -q -o T ./inherits").expect_code(0);
    assert_eq!(site.run("relive replay T & wait $!").expect_code(0).text(), recorded.text());
}

#[test(full)]
fn gdb_replays_with_the_recorded_signals() {
    needs::GDB.require();
    let site = site();
    let recorded =
        site.run("env --ignore-signal=INT --block-signal=USR2 relive record --level=sync -o T ./inherits child");
    for flags in ["", "--ptrace"] {
        let debugged = site.run(&format!("relive replay T --gdb {flags} -- -batch -ex run")).expect_code(0).text();
        assert!(debugged.contains(&recorded.text()) && debugged.contains("exited normally"), "{debugged}");
    }
}

#[test]
fn an_older_trace_says_which_inherited_signal_may_matter() {
    let site = site();
    site.run("env --default-signal relive record --level=sync -q -o T ./inherits child").expect_code(0);
    let mut manifest = Manifest::read(&site.path("T")).unwrap();
    manifest.start.as_mut().unwrap().signals = None;
    manifest.write(&site.path("T")).unwrap();
    let replayed = site.run("env --default-signal env --ignore-signal=INT relive replay T").expect_code(125);
    expect_message(&replayed, &["likely cause: unknown", "SIGINT ignored", "env --default-signal"]);
    site.run("env --ignore-signal=INT env --default-signal relive replay T").expect_code(0);
}

/// The replay's launcher may end while a replayed process is inside `execve`. This starts the new image as that process does.
#[test]
fn an_image_whose_replay_is_gone_does_not_run() {
    let site = Site::new();
    site.run("XDG_CACHE_HOME=$PWD/cache relive record -o T true").expect_code(0);
    let session = "RELIVE_CONTROL=$PWD/gone LD_PRELOAD=$(ls $PWD/cache/relive/preload-????????????????.so)";
    let start =
        |flag: &str| format!("{session} cache/relive/start-* {:032}8388608{flag} /bin/mkdir mkdir mkdir made", 0);
    site.run(&start("r")).expect_code(125);
    assert!(!site.path("made").exists());
    // The same image of a recording goes on unrecorded.
    site.run(&start("")).expect_code(0);
    assert!(site.path("made").exists());
}
