//! Tests that everything that a process wrote before it died is in its trace.

use super::{relive, sandbox_with};
use relive_testing::repetitions;
use relive_testing::sandbox::Sandbox;

/// Records a case on one processor, where the reader of a pipe runs before the writer's call has returned. Checks that
/// the replay prints what the reader got.
fn check(sandbox: &Sandbox, case: &str, status: i32) {
    for _ in 0..repetitions(2, 50) {
        let recorded = sandbox.shell(&format!("./last_writes reader \"$RELIVE\" record -q ./last_writes {case}"));
        assert!(recorded.stdout.ends_with('\n'), "{case}: {recorded:?}");
        let replayed = relive(sandbox, "replay");
        assert_eq!((recorded.status, replayed.status), (Some(status), Some(status)), "{case}: {}", replayed.stderr);
        assert_eq!(replayed.stdout.len(), recorded.stdout.len(), "{case}");
        assert!(replayed.stdout == recorded.stdout, "{case}");
    }
}

#[test(full)]
fn a_line_is_kept_when_its_reader_kills_the_writer() {
    let sandbox = sandbox_with("last_writes");
    check(&sandbox, "once 2", 130);
    check(&sandbox, "once 9", 137);
}

#[test(full)]
fn every_line_is_kept_when_a_signal_ends_threads_that_write() {
    check(&sandbox_with("last_writes"), "flood 15", 143);
}

#[test(full)]
fn every_line_is_kept_when_another_thread_ends_the_process() {
    let sandbox = sandbox_with("last_writes");
    check(&sandbox, "crash", 139);
    check(&sandbox, "exit", 3);
}
