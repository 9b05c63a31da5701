//! Tests effects of system calls that their arguments do not describe, with the cases in
//! `guests/environment/unnamed.c`.
//!
//! A native run is the oracle, for the recording as well as for the replays.

use relive_testing::guest;
use relive_testing::timed;
use relive_testing::timed::run;
use std::process::Command;
use std::time::Duration;

const LIMIT: Duration = Duration::from_mins(1);

/// Checks that a native run, the recording and its replays print the same. The recorder must print the message `said`
/// and nothing else.
fn check(case: &str, said: &str) {
    let (folder, inputs) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (program, trace) = (guest::guest(folder.path(), "unnamed"), folder.path().join("trace"));
    let plain = run(Command::new(&program).arg(case).current_dir(&inputs), LIMIT).expect_code(0);
    let recorded =
        run(timed::record_with(&["-q"], &trace, &program).arg(case).current_dir(&inputs), LIMIT).expect_code(0);
    assert_eq!(recorded.text(), plain.text());
    assert_eq!(recorded.stderr.trim_end().splitn(3, ": ").last(), Some(said));
    drop(inputs);
    for options in [&[][..], &[], &["--dbi"]] {
        let replayed = run(timed::replay(&trace).args(options), LIMIT).expect_code(0);
        assert_eq!((replayed.text(), replayed.stderr.as_str()), (plain.text(), ""), "{options:?}");
    }
}

#[test]
fn writes_to_a_file_show_in_its_mappings() {
    check("written", "");
}

#[test]
fn dropped_pages_of_a_file_come_back() {
    check("dropped", "");
}

#[test]
fn a_mapping_that_grows_shows_more_of_its_file() {
    check("grown", "");
}

#[test(full)]
fn a_mapping_of_dev_zero_is_anonymous_memory() {
    check("zeros", "");
}

#[test]
fn writes_to_its_own_memory_change_data_and_code() {
    check("own_memory", "");
}

#[test]
fn all_listed_mappings_are_the_programs() {
    check("listed", "");
}

#[test]
fn stdout_is_tracked_across_fd_passing_and_exec() {
    check("passed", "");
}

#[test]
fn a_seccomp_filter_does_not_see_the_calls_of_the_recorder() {
    check("filtered", "");
}

#[test]
fn a_denied_syscall_is_reported_once() {
    check("traced", "its call of ptrace can't be recorded and fails with EPERM; --order-only allows it");
}

#[test]
fn vdso_clocks_agree_with_the_kernel() {
    check("clocks", "");
}
