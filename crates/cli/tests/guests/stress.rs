//! The stress test passes with relive, and notices each kind of fault when a script in front of relive adds it.

use relive_testing::stress::{self, Options};
use std::ffi::OsString;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

const RELIVE: &str = env!("CARGO_BIN_EXE_relive");

/// Runs the stress test with the options in `line`. Returns whether it passed, and its output.
fn stress(relive: impl AsRef<Path>, line: &str) -> (bool, String) {
    let fixed = ["stress", "--scratch=.", "--jobs=2", "--relive"].map(OsString::from);
    let words = fixed.into_iter().chain([relive.as_ref().into()]).chain(line.split(' ').map(OsString::from));
    let mut output = Vec::new();
    let passed = stress::run(&Options::from_words(words), &mut output).expect("a run");
    (passed, String::from_utf8(output).expect("text"))
}

/// The output of a run that must fail, because the shell command `fault` follows each `relive COMMAND`.
fn with_fault(command: &str, fault: &str, line: &str) -> String {
    let script = format!("#!/bin/sh\n'{RELIVE}' \"$@\" || exit\nif [ \"$1\" = {command} ]; then {fault}; fi\n");
    std::fs::write("faulty", script).expect("a script");
    std::fs::set_permissions("faulty", std::fs::Permissions::from_mode(0o755)).expect("the script");
    let (passed, output) = stress("faulty", line);
    assert!(!passed, "{output}");
    output
}

fn rest_of_line<'a>(output: &'a str, start: &str) -> &'a str {
    output.lines().find_map(|line| line.trim_start().strip_prefix(start)).unwrap_or_else(|| panic!("{output}"))
}

#[test]
fn sound_recordings_pass() {
    let (passed, output) = stress(RELIVE, "--seed=1 --recordings=4 barrier code_tables");
    assert!(passed && output.contains("stress: 4 recordings and ") && output.contains(": 0 failed"), "{output}");
}

#[test]
fn a_failure_keeps_its_trace_and_names_a_command_that_repeats_it() {
    let output = with_fault("replay", "echo more", "--seed=7 --recordings=1 barrier once");
    assert!(output.contains("the replay printed something else"), "{output}");
    let kept = Path::new(rest_of_line(&output, "kept in "));
    assert!(kept.join("trace/p00000.trace").exists() && kept.join("replay1.out").exists(), "{output}");
    let (line, _) = rest_of_line(&output, "repeat with: cargo xtask stress ").split_once(" --recordings").unwrap();
    let repeated = with_fault("replay", "echo more", &format!("{line} --recordings=1"));
    assert_eq!(rest_of_line(&repeated, "FAILED: "), rest_of_line(&output, "FAILED: "));
}

#[test(full)]
fn each_kind_of_fault_is_noticed() {
    for (command, fault, symptom) in [
        ("record", "exit 3", "status 3, expected one of [0]"),
        ("record", "echo more", "the run differs from a native one"),
        ("record", "echo 'relive: recording stopped' >&2", "the recording is incomplete"),
        ("replay", "exit 125", "the replay ended with status 125"),
        ("replay", "echo 'relive: the replay diverged' >&2", "the replay diverged"),
        ("replay", "echo 'relive: broken invariant' >&2", "broken invariant"),
    ] {
        let output = with_fault(command, fault, "--seed=1 --recordings=1 --mode=serial code_tables");
        assert!(output.contains(symptom), "{fault}: {output}");
    }
}

/// The script ends only when it has been continued, and then fails in a way that the output shows.
#[test]
fn commands_are_stopped_and_continued() {
    let fault = "trap 'exit 42' CONT; while :; do sleep 0.01; done";
    let output = with_fault("record", fault, "--seed=1 --recordings=1 --mode=environment barrier");
    assert!(output.contains("status 42"), "{output}");
}
