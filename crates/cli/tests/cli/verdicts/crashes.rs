//! A recorded crash must recur in the same thread, at the same instruction.

use super::{relive, sandbox_with, source};
use relive_testing::needs;
use relive_testing::repetitions;
use relive_testing::sandbox::{Run, Sandbox};
use relive_testing::timed;
use std::io::{BufRead, BufReader};
use std::process::Stdio;

#[test(full)]
fn a_crash_that_recurs_is_replayed() {
    let sandbox = sandbox_with("crashes");
    let cases = [
        ("thread", 139, "SIGSEGV"),
        ("thread abort", 134, "SIGABRT"),
        ("thread divide", 136, "SIGFPE"),
        ("thread trap", 132, "SIGILL"),
        ("overflow", 139, "SIGSEGV"),
        ("lock", 139, "SIGSEGV"),
    ];
    for options in ["", "--level sync", "--order-only"] {
        for (case, status, signal) in cases {
            assert_eq!(
                relive(&sandbox, &format!("record -q {options} ./crashes {case}")).status,
                Some(status),
                "{case}"
            );
            let replayed = relive(&sandbox, "replay");
            let expected = format!("relive: killed by {signal}, as recorded");
            assert_eq!((replayed.status, replayed.stderr), (Some(status), expected), "{options} {case}");
        }
    }
}

/// Records a case whose replays deviate from the recording, and returns a replay's last divergence report.
fn steered(sandbox: &Sandbox, case: &str, replay_options: &str) -> String {
    sandbox.shell(&format!("STEER=a \"$RELIVE\" record -q --level sync --redact-env STEER ./crashes {case}"));
    let Run { status, stderr, .. } = relive(sandbox, &format!("replay {replay_options}"));
    assert_eq!(status, Some(125), "{case}: {stderr}");
    // The serial level is advised only where threads or processes ran in parallel.
    assert!(stderr.contains("redacted value of STEER"), "{case}: {stderr}");
    let advises_serial = stderr.contains(&format!(": relive record --level serial -- ./crashes {case}"));
    assert_eq!(advises_serial, stderr.contains("ran in parallel"), "{case}: {stderr}");
    stderr.lines().rfind(|line| line.contains(" diverged: ")).unwrap().to_owned()
}

/// `crashes.c:LINE` of the line with this comment.
fn line_of(comment: &str) -> String {
    format!("crashes.c:{} ", source("crashes").lines().position(|line| line.ends_with(comment)).unwrap() + 1)
}

fn assert_in_order(report: &str, parts: &[&str]) {
    let rest = parts.iter().try_fold(report, |rest, part| Some(rest.split_once(part)?.1));
    assert!(rest.is_some(), "{parts:?} in {report}");
}

#[test(full)]
fn a_crash_that_does_not_recur_is_a_divergence() {
    let (sandbox, line) = (sandbox_with("crashes"), line_of("FIRST FAULT"));
    for (case, options, thread) in [("thread", "--repeat 2", "0.0"), ("child", "", "0.0.0"), ("spin", "", "0")] {
        let who = format!("thread {thread} crashed with SIGSEGV at ");
        assert_in_order(&steered(&sandbox, case, options), &[&who, &line, "in the recording, but not in this replay"]);
    }
}

#[test(full)]
fn another_crash_is_a_divergence() {
    let sandbox = sandbox_with("crashes");
    let [fault, other_fault, abort, other_abort] =
        ["FIRST FAULT", "SECOND FAULT", "FIRST ABORT", "SECOND ABORT"].map(line_of);
    assert_in_order(&steered(&sandbox, "place", ""), &["SIGSEGV", &other_fault, "in the recording", &fault]);
    assert_in_order(&steered(&sandbox, "place abort", ""), &["SIGABRT", &other_abort, "in the recording", &abort]);
    assert_in_order(&steered(&sandbox, "early", ""), &["SIGSEGV", &fault, "reached the end of its records"]);
    assert_in_order(&steered(&sandbox, "other_thread", ""), &["thread 0.1 crashed", "but not in this replay"]);
}

#[test(full)]
fn gdb_says_that_the_crash_did_not_recur() {
    needs::GDB.require();
    let sandbox = sandbox_with("crashes");
    sandbox.shell("STEER=a \"$RELIVE\" record -q --level sync --redact-env STEER ./crashes thread");
    let debugged = relive(&sandbox, "replay --gdb --gdb-batch --gdb-command run");
    assert!(debugged.stderr.contains("in the recording, but not in this replay"), "{}", debugged.stderr);
}

#[test]
fn a_crash_that_depends_on_a_race_never_counts_as_replayed_without_a_fault() {
    let sandbox = sandbox_with("racing_crash");
    for _ in 0..repetitions(1, 20) {
        while relive(&sandbox, "record -q --level sync ./racing_crash").status != Some(139) {}
        let Run { status, stderr, .. } = relive(&sandbox, "replay");
        match status {
            Some(139) => assert!(stderr.ends_with("killed by SIGSEGV, as recorded"), "{stderr}"),
            _ => assert!(status == Some(125) && stderr.contains("--level serial"), "{status:?}: {stderr}"),
        }
    }
}

#[test]
fn other_threads_finish_their_records_before_the_crash() {
    let sandbox = sandbox_with("crashes");
    let recorded = relive(&sandbox, "record -q --level sync ./crashes output");
    let replayed = relive(&sandbox, "replay");
    assert_eq!((replayed.status, replayed.stdout), (Some(139), recorded.stdout));
}

#[test(full)]
fn a_crash_in_a_thread_of_a_child_replays() {
    let sandbox = sandbox_with("child_crash");
    for _ in 0..repetitions(10, 200) {
        assert_eq!(relive(&sandbox, "record -q ./child_crash").stdout, "signal 11\n");
        let replayed = relive(&sandbox, "replay");
        assert_eq!((replayed.status, replayed.stdout.as_str(), replayed.stderr.as_str()), (Some(0), "signal 11\n", ""));
    }
}

#[test(full)]
fn a_fault_signal_from_another_process_is_no_crash() {
    for (level, said) in
        [("serial", "killed by SIGABRT, as recorded"), ("sync", "the recording ends here: killed by SIGABRT")]
    {
        let sandbox = sandbox_with("crashes");
        let mut recorder = sandbox.start(["record", "-q", "--level", level, "./crashes", "wait"], Stdio::null());
        let mut pid = String::new();
        BufReader::new(recorder.stdout.as_mut().unwrap()).read_line(&mut pid).unwrap();
        timed::signal("ABRT", &pid);
        assert_eq!(sandbox.finish(recorder).status, Some(134));
        let replayed = relive(&sandbox, "replay");
        assert_eq!((replayed.status, replayed.stdout), (Some(134), pid));
        assert_eq!(replayed.stderr, format!("relive: {said}"));
    }
}

#[test(full)]
fn a_trace_that_ends_before_the_crash_does_not_claim_it() {
    let sandbox = sandbox_with("crashes");
    let recorded = relive(&sandbox, "record -q --max-size 2M ./crashes late");
    let replayed = relive(&sandbox, "replay");
    assert_eq!((recorded.status, replayed.status), (Some(139), Some(125)));
    assert!(replayed.stderr.ends_with("crashed with SIGSEGV later, which this trace cannot replay"), "{replayed:?}");
}

#[test]
fn the_program_sees_default_actions() {
    let sandbox = sandbox_with("crashes");
    let native = sandbox.shell("./crashes dispositions").stdout;
    assert!(native.contains("8: default 1, flags 14000000\n"), "{native}");
    for options in ["", "--order-only"] {
        assert_eq!(sandbox.shell(&format!("\"$RELIVE\" record -q {options} ./crashes dispositions")).stdout, native);
    }
}

#[test]
fn a_replay_dumps_no_core() {
    let sandbox = sandbox_with("crashes");
    let dumps = |command: &str| {
        let run = sandbox.shell(&format!("ulimit -c \"$(ulimit -H -c)\"; {command}"));
        let cores = sandbox.shell("ls | grep -c '^core'; rm -f core*").stdout;
        (run.status, cores)
    };
    let native = dumps("./crashes core");
    for options in ["", "--order-only"] {
        assert_eq!(dumps(&format!("\"$RELIVE\" record -q {options} ./crashes core")), native, "{options}");
        assert_eq!(dumps("\"$RELIVE\" replay"), (Some(139), "0\n".to_owned()), "{options}");
    }
}
