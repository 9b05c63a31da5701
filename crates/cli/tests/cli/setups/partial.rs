//! Tests recordings that end before their program does, and the resource limits that cause this.

use super::{expect, sandbox_with};
use relive_testing::needs;
use serde_json::{Value, json};

#[test(full)]
fn races_says_how_much_of_a_broken_recording_it_covered() {
    let sandbox = sandbox_with("breaks_off");
    sandbox.relive(["record", "--parallel", "./breaks_off", "no", "gate"]);
    let covered = "The recording broke off: the program did something that can't be recorded. The search covered";
    expect(
        &sandbox.relive(["races"]),
        125,
        &["no data races found before the recording broke off", covered, "of 3 threads"],
    );
    let run = sandbox.relive(["races", "--format", "json"]);
    let report: Value = serde_json::from_str(&run.stdout).unwrap();
    let events = relive_trace::recording::Recording::open(&sandbox.latest()).unwrap().events();
    let why = "the program did something that can't be recorded";
    assert_eq!(report["broken_off"], json!({"why": why, "events": events, "threads": 3, "processes": 1}));
    assert_eq!((run.status, &report["complete"]), (Some(125), &json!(false)));
    expect(&sandbox.relive(["races", "--format", "sarif"]), 125, &["\"executionSuccessful\": false", covered]);
    sandbox.relive(["record", "--parallel", "./breaks_off", "race", "gate"]);
    expect(&sandbox.relive(["races"]), 66, &["1 data race", covered]);
}

#[test]
fn a_recording_whose_recorder_was_killed_broke_off() {
    let sandbox = sandbox_with("breaks_off");
    sandbox.relive(["record", "-o", "t", "./breaks_off", "no", "kill"]);
    expect(&sandbox.relive(["races", "t"]), 125, &["The recording broke off: the recorder"]);
}

#[test]
fn a_recording_that_the_user_limited_did_not_break_off() {
    let sandbox = sandbox_with("breaks_off");
    expect(
        &sandbox.relive(["record", "--max-size", "4M", "./breaks_off", "no", "read"]),
        0,
        &["recording stopped at a size"],
    );
    let run = sandbox.relive(["races", "-q"]);
    let unseen = "the rest of the run, since the recording ends early: it reached its time or size limit (1 time)";
    assert_eq!((run.status, run.stdout), (Some(0), format!("no data races\n\nNot observed:\n  {unseen}\n")));
}

#[test(full)]
fn a_limit_on_file_size_is_named() {
    const NAMED: &str = "the trace reached the limit on file size (ulimit -f)";
    needs::NAMESPACES.require();
    let sandbox = sandbox_with("breaks_off");
    // Root may raise a hard limit, but not in a user namespace.
    let limited =
        |bytes: &str, command: &str| sandbox.shell(&format!("unshare -r prlimit --fsize={bytes} $RELIVE {command}"));
    expect(&limited("100000", "races --live -- true"), 125, &["unpack the runtime", "(ulimit -f)"]);
    expect(&limited("40000000", "races --live -- ./breaks_off race nothing"), 66, &["done 1 data race"]);
    let run = limited("40000000", "races --live -- ./breaks_off no read");
    expect(&run, 125, &[&format!("stopped: {NAMED}"), &format!("The recording broke off: {NAMED}")]);
    assert!(sandbox.relive(["replay"]).stderr.contains(NAMED));
    expect(&limited("40000000", "races --live -- ./breaks_off no share"), 125, &["unlimited file size (ulimit -f)"]);
    // The detector's findings are larger than this soft limit.
    expect(&limited("512:", "races --live -- ./breaks_off race nothing"), 66, &["done 1 data race"]);
}

#[test]
fn a_limit_on_open_files_is_named_before_the_program_runs() {
    let sandbox = sandbox_with("breaks_off");
    sandbox.relive(["record", "-o", "t", "./breaks_off", "no", "nothing"]);
    for limit in 5..=11 {
        for command in ["races --live -- ./breaks_off no nothing", "replay t"] {
            let run = sandbox.shell(&format!("prlimit --nofile={limit} $RELIVE {command}"));
            expect(&run, 125, &["the limit on open files (ulimit -n)"]);
            assert_eq!(run.stdout, "");
        }
    }
    expect(
        &sandbox.shell("prlimit --nofile=20 $RELIVE races --live -- ./breaks_off race nothing"),
        66,
        &["1 data race"],
    );
}
