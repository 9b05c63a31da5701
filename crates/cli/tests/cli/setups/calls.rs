//! Tests system calls that the table lacks or denies.

use super::{expect, sandbox_with};
use relive_testing::runner::skip;
use relive_testing::sandbox::{Run, Sandbox};

/// Runs `command` natively, recorded and replayed. All three must have the same output and status, and relive must
/// print nothing.
fn transparent(sandbox: &Sandbox, command: &str) -> Run {
    let native = sandbox.shell(command);
    assert_eq!(sandbox.shell(&format!("$RELIVE record -q {command}")), native);
    assert_eq!(sandbox.relive(["replay"]), native);
    native
}

#[test]
fn unknown_calls_that_fail_are_recorded() {
    let run = transparent(&sandbox_with("probes"), "./probes");
    expect(&run, 7, &["call: -1, errno 38", "ioctl: -1, errno 25", "fcntl: -1, errno 22", "prctl: -1, errno 22"]);
}

#[test]
fn an_unknown_ioctl_is_recorded_by_the_size_in_its_number() {
    let run = transparent(&sandbox_with("encoded"), "./encoded");
    expect(&run, 0, &["reserved: 0"]);
    if run.stdout.contains("namespace: -1") {
        skip("needs Linux 6.11: without NS_GET_MNTNS_ID no unknown ioctl writes memory");
    }
}

#[test]
fn an_unknown_ioctl_that_may_write_through_a_pointer_ends_the_recording() {
    let sandbox = sandbox_with("encoded");
    let recorded = sandbox.relive(["record", "-q", "./encoded", "pointer"]);
    assert!(recorded.stdout.ends_with("reserved: 0\n"), "{}", recorded.stdout);
    assert!(recorded.stderr.contains("recording stopped: system call 16 (ioctl, request 0x40305828)"), "{recorded:?}");
    assert_eq!(sandbox.relive(["replay"]).stdout, recorded.stdout.replace("reserved: 0\n", ""));
}

#[test]
fn ethtool_commands_are_recorded() {
    let run = transparent(&sandbox_with("ethtool"), "./ethtool lo");
    // GLINK, GSTRINGS and GFEATURES, which the loopback interface answers.
    expect(&run, 0, &["0xa: errno 0", "0x1b: errno 0", "0x3a: errno 0"]);
}

#[test]
fn each_denied_call_gets_one_line() {
    let sandbox = sandbox_with("denied");
    let recorded = sandbox.relive(["record", "-q", "./denied"]);
    assert_eq!((recorded.status, recorded.stdout.as_str()), (Some(0), "-1, errno 38\n-1, errno 38\n"));
    let lines: Vec<_> = recorded.stderr.lines().map(|line| line.splitn(3, ": ").last().unwrap()).collect();
    let expected = [
        ("io_uring_setup", "ENOSYS"),
        ("perf_event_open", "EPERM"),
        ("bpf", "EPERM"),
        ("prctl (PR_SET_MM)", "EPERM"),
        ("sendfile to standard output or error", "EINVAL"),
    ]
    .map(|(call, errno)| {
        format!("its call of {call} can't be recorded and fails with {errno}; --order-only allows it")
    });
    assert_eq!(lines, expected);
    assert_eq!(sandbox.relive(["replay"]), Run { stderr: String::new(), ..recorded });
}
