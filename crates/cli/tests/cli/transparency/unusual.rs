//! Unusual instructions and system calls work as natively, or relive says that they do not.

use relive_testing::site::{Site, expect_message};
use relive_testing::timed::Ended;

fn built(name: &str) -> Site {
    let site = Site::new();
    site.run(&format!("cc -g -Wall -D_GNU_SOURCE -no-pie -pthread -o p \"$GUESTS\"/transparency/{name}.c"))
        .expect_code(0);
    site
}

/// Checks that a recording and its replay end with `status` and print `output`. Returns the recording.
#[track_caller]
fn check(site: &Site, arguments: &str, status: i32, output: &str) -> Ended {
    let recorded = site.run(&format!("ulimit -c 0; rm -rf t; relive record -o t {arguments}")).expect_code(status);
    let replayed = site.run("relive replay t").expect_code(status);
    assert_eq!([recorded.text(), replayed.text()], [output; 2], "{}{}", recorded.stderr, replayed.stderr);
    recorded
}

#[test]
fn far_branches_are_translated() {
    let site = built("far_branches");
    for level in ["serial", "syscall"] {
        assert_eq!(check(&site, &format!("-q --level {level} ./p"), 0, "15000 15000\n").stderr, "");
    }
}

#[test(full)]
fn handlers_of_faults_may_load_another_context() {
    let site = built("abandoned_handlers");
    for level in ["sync", "serial", "syscall"] {
        let output = "3 faults, 0 on the alternate stack\n3 faults, 3 on the alternate stack\n";
        check(&site, &format!("--level {level} ./p"), 0, output);
    }
}

#[test(full)]
fn a_change_of_the_code_segment_ends_a_serial_recording_with_advice_that_works() {
    let site = built("far_branches");
    expect_message(&site.run("relive record --level serial -o t ./p back").expect_code(0), &["try --level sync"]);
    let replayed = site.run("relive replay t");
    assert!(replayed.text() == "15000 15000\n" && !replayed.stderr.contains("diverged"), "{}", replayed.stderr);
    check(&site, "--level sync ./p back", 0, "15000 15000\nback 1\n");
}

#[test(full)]
fn a_handlers_lost_change_to_a_result_is_reported() {
    let site = built("unusual_calls");
    expect_message(&check(&site, "--level sync ./p edited", 0, "-4\n"), &["changed the registers", "--level syscall"]);
    check(&site, "--level syscall ./p edited", 0, "77\n");
    check(&site, "./p edited", 0, "77\n");
}

#[test(full)]
fn a_crash_for_lack_of_a_stack_is_explained() {
    let site = built("unusual_calls");
    expect_message(&check(&site, "--level sync ./p stackless", 139, ""), &["stack", "--level syscall"]);
    check(&site, "--level syscall ./p stackless", 0, "1\n");
    check(&site, "./p stackless", 0, "1\n");
}

#[test(full)]
fn forbidding_the_time_stamp_counter_is_refused() {
    let site = built("unusual_calls");
    for level in ["serial", "sync"] {
        let recorded = check(&site, &format!("--level {level} ./p counter"), 0, "-1 1\n");
        expect_message(&recorded, &["PR_TSC_SIGSEGV", "EINVAL", "--order-only"]);
    }
}
