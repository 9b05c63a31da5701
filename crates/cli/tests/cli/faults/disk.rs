//! Tests with a full disk, low resource limits and a deleted trace directory.
//!
//! Each fault takes the trace away from a running program, which must not notice.

use super::{LIMIT, is_prefix};
use crate::RELIVE;
use relive_testing::needs;
use relive_testing::timed::{self, Ended};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// The size of the small file system: more than one mapped window of a data file, and less than two further windows.
const SMALL_FS_SIZE: &str = "2m";
/// A number of threads whose trace does not fit into the small file system.
const THREAD_COUNT: &str = "30000";

/// Checks that the program finished with the right result and that relive reported the stopped recording.
fn expect_unharmed(recorded: &Ended) {
    assert_eq!(recorded.code, 0, "the program failed\n{}", recorded.stderr);
    assert!(recorded.text().contains("done, "), "the program did not finish\n{}", recorded.stderr);
    // A full disk has no room for the copies of the binaries either, which takes one more line.
    let text = recorded.stderr.replacen("relive: some binaries could not be copied", "", 1);
    let lines = text.lines().filter(|l| l.starts_with("relive: ")).count();
    assert!((1..=3).contains(&lines), "{lines} lines where one should say that recording stopped\n{}", recorded.stderr);
    recorded.expect_clean_report();
}

/// Checks that the replay gets as far as the recording did, and does not succeed.
fn expect_prefix(trace: &Path, recorded: &Ended) {
    for _ in 0..2 {
        let replayed = timed::run(&mut timed::replay(trace), LIMIT);
        replayed.expect_clean_report();
        assert!(
            is_prefix(&replayed.stdout, &recorded.stdout),
            "wrong replay\nrecorded {}\nreplayed {}\n{}",
            recorded.text(),
            replayed.text(),
            replayed.stderr
        );
        assert!(replayed.text().contains("1000 passed"), "nothing was replayed\n{}", replayed.stderr);
        let says_so = replayed.code == timed::TOOL_FAILED && replayed.stderr.contains("the recording ends here");
        assert!(says_so, "exit status {} at the recording's end\n{}", replayed.code, replayed.stderr);
    }
}

#[test(full)]
fn a_full_disk_stops_the_recording_and_not_the_program() {
    needs::NAMESPACES.require();
    let folder = tempfile::tempdir().expect("a folder");
    let program = timed::guest(folder.path(), "parade");
    let small = folder.path().join("small");
    let trace = folder.path().join("trace");
    std::fs::create_dir(&small).expect("a mount point");
    let script = format!(
        "mount -t tmpfs -o size={SMALL_FS_SIZE} none {small} && {RELIVE} record --level=sync -o {small}/trace -- \
         {} {THREAD_COUNT} 1000; code=$?; cp -r {small}/trace {}; exit $code",
        program.display(),
        trace.display(),
        small = small.display(),
    );
    let recorded = timed::run(Command::new("unshare").args(["-rm", "sh", "-c", &script]), LIMIT);
    expect_unharmed(&recorded);
    expect_prefix(&trace, &recorded);
}

#[test(full)]
fn replay_ends_before_a_process_whose_trace_did_not_fit_on_disk() {
    needs::NAMESPACES.require();
    let folder = tempfile::tempdir().expect("a folder");
    let (small, trace) = (folder.path().join("small"), folder.path().join("trace"));
    std::fs::create_dir(&small).expect("a mount point");
    // A file size limit is no substitute here, because each single file is small enough.
    let script = format!(
        "mount -t tmpfs -o size={SMALL_FS_SIZE} none {small} && {RELIVE} record -o {small}/trace -- \
         sh -c 'echo 1000 passed; cat /dev/null | cksum; echo done, all'; code=$?; cp -r {small}/trace {}; exit $code",
        trace.display(),
        small = small.display(),
    );
    let recorded = timed::run(Command::new("unshare").args(["-rm", "sh", "-c", &script]), LIMIT);
    assert_eq!(recorded.code, 0, "the program failed\n{}", recorded.stderr);
    assert!(recorded.stderr.contains("no space left for the trace"), "{}", recorded.stderr);
    assert!(recorded.stderr.contains(", stopped early)"), "{}", recorded.stderr);
    expect_prefix(&trace, &recorded);
}

#[test(full)]
fn a_removed_folder_stops_the_recording_and_not_the_program() {
    let folder = tempfile::tempdir().expect("a folder");
    let program = timed::guest(folder.path(), "parade");
    let trace = folder.path().join("trace");
    let mut running = timed::start(timed::record(&trace, &program).args([THREAD_COUNT, "100"]));
    let wrote = running.wait_until(Duration::from_secs(30), |r| !r.stdout_so_far().is_empty());
    std::fs::remove_dir_all(&trace).expect("the trace");
    let recorded = running.wait(LIMIT);
    assert!(wrote, "the program wrote nothing\n{}", recorded.stderr);
    expect_unharmed(&recorded);
    let replayed = timed::run(&mut timed::replay(&trace), LIMIT).expect_code(timed::TOOL_FAILED);
    replayed.expect_clean_report();
}

#[test(full)]
fn low_limits_of_the_program_do_not_affect_the_recording() {
    let folder = tempfile::tempdir().expect("a folder");
    let program = timed::guest(folder.path(), "parade");
    let trace = folder.path().join("trace");
    let arguments = [if relive_testing::long() { THREAD_COUNT } else { "8000" }, "1000", "low-limits"];
    let recorded = timed::run(timed::record(&trace, &program).args(arguments), LIMIT).expect_code(0);
    assert!(recorded.text().contains("done, "), "the program did not finish\n{}", recorded.stderr);
    for _ in 0..if relive_testing::long() { 2 } else { 1 } {
        let replayed = timed::run(&mut timed::replay(&trace), LIMIT).expect_code(0);
        assert_eq!(replayed.text(), recorded.text(), "wrong replay\n{}", replayed.stderr);
    }
}

#[test]
fn an_uncreatable_trace_directory_gives_a_one_line_error() {
    let folder = tempfile::tempdir().expect("a folder");
    let program = timed::guest(folder.path(), "ledger");
    for trace in ["/proc/no-trace-here", "/dev/null/trace"] {
        let refused = timed::run(timed::record(Path::new(trace), &program).args(["1", "1"]), LIMIT);
        refused.expect_clean_report();
        assert_eq!(refused.code, timed::TOOL_FAILED, "{}", refused.stderr);
        assert!(refused.stdout.is_empty(), "the program ran although nothing could be recorded");
    }
}
