//! Mappings, limits and asynchronous I/O behave as they do natively when recorded, at each level, and replay.

use crate::RELIVE;
use relive_testing::guest::guest;
use relive_testing::replay_check::LIMIT;
use relive_testing::runner::skip;
use relive_testing::timed::run;
use std::path::{Path, PathBuf};
use std::process::Command;

pub(super) const LEVELS: [&str; 3] = ["sync", "serial", "syscall"];

/// Records `command` with `options` into a new trace in `folder`, and checks that it and its replay print `expected`.
pub(super) fn check_recorded(folder: &Path, options: &[&str], command: &[&str], expected: &str) -> PathBuf {
    let trace = tempfile::tempdir_in(folder).expect("a folder").keep();
    let mut record = Command::new(RELIVE);
    record.args(["record", "-q", "-o"]).arg(&trace).args(options).arg("--").args(command).current_dir(folder);
    let recorded = run(&mut record, LIMIT).expect_code(0);
    assert_eq!((&*recorded.text(), &*recorded.stderr), (expected, ""), "{options:?}");
    let replayed = run(Command::new(RELIVE).arg("replay").arg(&trace), LIMIT).expect_code(0);
    assert_eq!(replayed.text(), expected, "the replay with {options:?}");
    trace
}

/// Checks that a guest prints `expected` natively, and when it is recorded and replayed at each level. Returns the
/// traces, which last as long as `folder`.
pub(super) fn check_levels(folder: &Path, name: &str, arguments: &[&str], expected: &str) -> [PathBuf; 3] {
    let program = guest(folder, name);
    let native = run(Command::new(&program).args(arguments).current_dir(folder), LIMIT).expect_code(0);
    assert_eq!(native.text(), expected, "natively");
    let command = [&[program.to_str().expect("UTF-8")], arguments].concat();
    LEVELS.map(|level| check_recorded(folder, &["--level", level], &command, expected))
}

fn check(name: &str, arguments: &[&str], expected: &str) {
    check_levels(tempfile::tempdir().expect("a folder").path(), name, arguments, expected);
}

/// Whether the shell may set a limit with these arguments of `ulimit`.
fn may_set(limit: &str) -> bool {
    run(Command::new("sh").args(["-c", &format!("ulimit {limit}")]), LIMIT).code == 0
}

#[test]
fn the_last_page_of_a_mapping_replays_whole() {
    check("mapped_pages", &["tails"], "aab uuv aab uuv \n");
}

#[test(full)]
fn parts_of_a_shared_file_replay_in_any_order() {
    check("mapped_pages", &["windows"], "hdafegbcABCDEFGH bd\n");
}

#[test(full)]
fn a_validated_mapping_is_shared() {
    check("mapped_pages", &["validated"], "the child answered 42, refused 1, ELF\n");
}

#[test(full)]
fn the_holes_of_a_file_in_memory_are_not_recorded() {
    check("mapped_pages", &["sparse"], "xyz 0 at 5, locked 0\nxyz 0 at 5, locked 0\nxyz 0 at 5, locked 1\n");
}

#[test(full)]
fn the_main_stack_follows_its_limit() {
    const EXPECTED: &str = "unchanged: overflow\nraised: ok\nby pid: ok\nunlimited: ok\ntoo little: overflow\n\
                            lowered: overflow\nbefore exec: ok\nafter exec: ok\n";
    if !may_set("-s unlimited") {
        skip("the stack has a hard limit");
    }
    let scratch = tempfile::tempdir().expect("a folder");
    for trace in check_levels(scratch.path(), "stack_limit", &[], EXPECTED) {
        let mut limited = Command::new("sh");
        limited.args(["-c", r#"ulimit -s 8192 && exec "$0" replay "$1""#, RELIVE]).arg(trace);
        assert_eq!(run(&mut limited, LIMIT).expect_code(0).text(), EXPECTED, "under a hard limit");
    }
}

#[test(full)]
fn mlockall_locks_the_memory_of_the_program() {
    if !may_set("-l 8192") {
        skip("the limit on locked memory is below 8 MiB");
    }
    let expected = "too large 1, locked 0\n\
                    current 0: data 1, heap 1, stack 1, later 0\n\
                    future 0: mapping 1, present 1, break 1, too much 1 1, segment 1 1, child 0, afterwards 0\n\
                    future 0: mapping 1, present 0, break 1, too much 1 1, segment 1 1, child 0, afterwards 0\n\
                    forbidden 1, invalid 1\n";
    check("locked_memory", &[], expected);
}

#[test(full)]
fn aio_cancel_cancels_waiting_requests() {
    let expected = "not cancelled: - - - - -\ncancelled: - x - - -\nall done: a x - - -\nnot cancelled: a x - x x\n\
                    all done: a x b x x\na cancelled request returns -1\n";
    check("aio_cancel", &[], expected);
}
