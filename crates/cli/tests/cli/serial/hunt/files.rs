//! A hunt leaves the user's files as a loop of the test would, whenever its runs change them and however it ends.

use super::{hunt, shell, succeeds, with_guest};
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::{Config, RngSeed, TestRunner};
use relive_testing::sandbox::Sandbox;
use relive_testing::{needs, repetitions};
use serde_json::Value;
use std::net::UdpSocket;

const GUEST: &str = "hunt/cost/shared_files.c";
/// The changes that no run may make in company.
const CHANGES: [&str; 13] = [
    "write", "pwrite", "truncate", "mmap", "spawn", "chmod", "fchmod", "futimens", "xattr", "link", "rename", "flock",
    "count",
];
/// Those of which only a second run makes a conflict.
const NAMES: [&str; 3] = ["mkdir", "spool", "socket"];
const ROUTES: [&str; 6] = ["plain", "symlink", "hardlink", "dots", "descriptor", "ownlink"];
/// The first two runs of a hunt go alone.
const LATER_RUNS: u64 = !7;

/// A test that replaces the user's settings for a while. `BODY` stands for its work.
const RESTORES: &str =
    "cp settings saved; trap 'mv saved settings' EXIT; trap 'exit 1' INT TERM; echo test >settings; BODY";
/// In a run's script: its number, and the process id of the hunt.
const RUN: &str = "$(basename $(readlink /proc/$$/fd/1) .stdout)";
const HUNT: &str = "$(cut -d' ' -f4 /proc/$PPID/stat)";

/// Hunts the guest, and compares its files with what as many runs in a row leave.
fn hunt_as_loop(sandbox: &Sandbox, options: &str, runs: u64, steps: &str) -> Value {
    let prepare = "rm -rf d left symlink hardlink; mkdir d left; printf keep >d/user.txt; chmod 644 d/user.txt
                   ln -s d/user.txt symlink; ln d/user.txt hardlink; echo 0 >counter; : >journal";
    succeeds(sandbox, prepare);
    let (status, result) = hunt(sandbox, &format!("-n 8 -j 4 --max-stall 0 {options} ./program {runs} {steps}"));
    assert_eq!(status, Some(0), "{runs} {steps}: {result}");
    // The last run checks the file and its attributes.
    let list = "./program 0 && echo d/* run.* $(ls left | wc -l) $(($(cat counter) - $(wc -l <journal)))";
    // A run that has failed by a collision is repeated three times.
    let repeats = if result["collision"].is_null() { 0 } else { 3 };
    let made = result["passed"].as_u64().unwrap() + result["native"]["runs"].as_u64().unwrap() + repeats + 1;
    assert_eq!(succeeds(sandbox, list).stdout, format!("d/user.txt run.* {made} 0\n"), "{runs} {steps}: {result}");
    result
}

#[test]
fn random_programs_that_rarely_change_shared_files_pass_and_leave_them_as_a_loop_does() {
    let sandbox = with_guest(GUEST);
    let step = (select([&CHANGES[..], &NAMES].concat()), select(&ROUTES[..]))
        .prop_map(|(kind, route)| format!("{kind}:{route}"));
    let runs = (3..8, any::<[u64; 2]>()).prop_map(|(surely, [one, other])| 1_u64 << surely | one & other & LATER_RUNS);
    let program = (select(&["serial", "syscall"][..]), runs, prop::collection::vec(step, 1..4));
    let (cases, rng_seed) = (repetitions(4, 200) as u32, RngSeed::Fixed(1));
    let config = Config { cases, rng_seed, max_shrink_iters: 0, failure_persistence: None, ..Config::default() };
    let check = |(level, runs, steps): (&str, u64, Vec<String>)| {
        let result = hunt_as_loop(&sandbox, &format!("--level {level}"), runs, &steps.join(" "));
        prop_assert_eq!(&result["jobs"], 4);
        Ok(())
    };
    TestRunner::new(config).run(&program, check).unwrap();
}

#[test(full)]
fn each_change_is_held_back_and_its_file_is_named() {
    let sandbox = with_guest(GUEST);
    for (kind, route) in CHANGES.into_iter().zip(ROUTES.into_iter().cycle()) {
        let result = hunt_as_loop(&sandbox, "", LATER_RUNS, &format!("{kind}:{route}"));
        let file = match (kind, route) {
            ("flock", _) => "d",
            ("count", _) => "counter",
            (_, "hardlink") => "hardlink",
            _ => "d/user.txt",
        };
        assert!(
            result["shared"].as_str() == sandbox.path(file).to_str() && result["collision"].is_null(),
            "{kind}: {result}"
        );
    }
    assert!(hunt_as_loop(&sandbox, "", 0, "")["shared"].is_null());
}

#[test(full)]
fn runs_that_meet_at_a_name_are_withdrawn() {
    let sandbox = with_guest(GUEST);
    let port = UdpSocket::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
    for (kind, name) in [
        ("mkdir", "/d/work"),
        ("spool", "the entries of"),
        ("socket", "the socket @"),
        ("reuseport", &format!("port {port}")),
        ("processes", "the list of processes"),
    ] {
        let result = hunt_as_loop(&sandbox, &format!("env PORT={port}"), LATER_RUNS, &format!("{kind}:plain"));
        assert!(result["shared"].as_str().is_some_and(|shared| shared.contains(name)), "{kind}: {result}");
    }
}

/// A sandbox with the user's `settings`, and with this `./test`.
fn with_test(script: &str) -> Sandbox {
    let sandbox = Sandbox::new();
    std::fs::write(sandbox.path("test"), script).unwrap();
    succeeds(&sandbox, "echo mine >settings");
    sandbox
}

fn assert_restored(sandbox: &Sandbox) {
    let left = succeeds(sandbox, "cat settings; ls | grep -vx 'test\\|found\\|cache\\|traces'").stdout;
    assert_eq!(left, "mine\nsettings\n");
}

#[test(full)]
fn a_run_that_has_seen_the_file_of_another_is_no_finding() {
    let sandbox = with_test(&format!(
        "case {RUN} in 3) mkdir -p busy/deep; chmod 0 busy/deep; sleep 3600;; 4) until test -e busy; do :; done; exit 1;; esac"
    ));
    let (status, result) = hunt(&sandbox, "-n 6 -j 2 --timeout 1h --max-stall 0 sh test");
    assert!(status == Some(0) && result["collision"].is_string(), "{result}");
    assert_restored(&sandbox);
}

#[test(full)]
fn a_file_is_the_same_under_each_path_and_descriptor() {
    let dots = "cd $(mktemp -d run.XXXXXX); cp ../settings saved; echo test >>../settings; sleep 0.02
                cat saved >../settings; rm -r $PWD";
    for (script, redirection) in [(dots, ""), ("printf '' >&3", "3>>settings")] {
        let sandbox = with_test(script);
        let (status, result) = hunt(&sandbox, &format!("-n 6 --max-stall 0 sh test {redirection}"));
        assert!(status == Some(0) && result["shared"].as_str() == sandbox.path("settings").to_str(), "{result}");
        assert_restored(&sandbox);
    }
}

#[test(full)]
fn native_runs_and_checks_go_alone() {
    let change = "echo test >settings; sleep 0.1; echo mine >settings";
    let watch = "for look in 1 2 3; do read text <settings; test $text = mine || exit; sleep 0.01; done";
    let sandbox = with_test(&format!("{watch}; test {RUN} != native || {{ {change}; }}"));
    for options in ["-n 16".to_owned(), format!("-n 8 --check '{change}'")] {
        let (status, result) = hunt(&sandbox, &format!("-j 4 --max-stall 0 {options} sh test"));
        assert!(status == Some(0) && result["jobs"] == 4 && result["native"]["runs"] != 0, "{result}");
        assert_restored(&sandbox);
    }
    let sandbox = with_test("mktemp result.XXXXXX");
    let (status, result) = hunt(&sandbox, "-n 6 -j 4 --check 'test $(ls result.* | wc -l) = 1 && rm result.*' sh test");
    assert!(status == Some(0) && result["jobs"] == 1, "{result}");
}

#[test(full)]
fn when_the_time_is_up_a_run_finishes_or_is_withdrawn() {
    let restores = RESTORES.replace("BODY", &format!("test {RUN} = 1 || sleep 1"));
    for script in [restores, format!("test {RUN} = 1 && exit; mktemp -d work.XXXXXX; sleep 3600")] {
        let sandbox = with_test(&script);
        assert_eq!(hunt(&sandbox, "--time 1s --timeout 1h sh test").0, Some(0));
        assert_restored(&sandbox);
    }
}

#[test(full)]
fn when_the_time_of_an_explanation_is_up_its_trial_finishes() {
    let sandbox = with_test(&RESTORES.replace("BODY", &format!("test {RUN} = 1 || sleep 2; exit 1")));
    assert_eq!(hunt(&sandbox, "--why --time 2s sh test").0, Some(66));
    assert_restored(&sandbox);
}

#[test(full)]
fn the_first_signal_is_forwarded_and_awaited() {
    let forever = "while :; do sleep 0.05; done";
    let restores = RESTORES.replace("BODY", &format!("kill -$1 $hunt; {forever}"));
    // The first process dies at once, and its child then takes its time.
    let slowly = restores.replace("'mv", "'sleep 0.5; mv");
    let native = format!("test {RUN} = native || exit 0; hunt=$PPID; {restores}");
    for (script, signal, status) in [
        (format!("hunt={HUNT}; {restores}"), "INT", 130),
        (format!("hunt={HUNT}; ({slowly}); exit"), "TERM", 143),
        (native, "TERM", 143),
    ] {
        let sandbox = with_test(&script);
        assert_eq!(hunt(&sandbox, &format!("--timeout 1h sh test {signal}")).0, Some(status), "{script}");
        assert_restored(&sandbox);
    }
}

#[test(full)]
fn the_second_signal_kills() {
    let sandbox = with_test(&format!(
        "trap '' TERM; exec 3>settings; flock 3; while kill {HUNT}; do sleep 0.1; done; sleep 3600"
    ));
    let run = shell(&sandbox, "$RELIVE hunt --timeout 1h sh test; test $? = 143 && flock -w 60 settings true");
    assert_eq!(run.status, Some(0), "{run:?}");
}

#[test(full)]
fn an_isolated_hunt_makes_no_run_outside() {
    needs::NAMESPACES.require();
    let sandbox = with_test("echo test >settings; exit 1");
    let run = shell(&sandbox, "$RELIVE hunt --isolate -o found sh test");
    assert!(run.status == Some(66) && run.stderr.contains("no run has passed; under --isolate"), "{run:?}");
    assert_restored(&sandbox);
}
