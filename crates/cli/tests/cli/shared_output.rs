//! Tests that a replay reproduces, byte for byte, the output that several processes write to one pipe or file.
//!
//! The tests vary the destination, and when its reader reads.

use relive_testing::sandbox::Sandbox;

const LINES: &str = include_str!("shared_output/lines.c");

/// Records the program with the shell redirection `to`, which must pass the output on to stdout, and checks that a
/// replay prints the same bytes. Two recordings must differ.
fn check(lines: &str, to: &str) {
    const RECORDINGS_MIN: usize = 5;
    const RECORDINGS_MAX: usize = 20;
    let sandbox = Sandbox::new();
    sandbox.build("lines", LINES);
    let mut before = None;
    let mut differ = false;
    for recording in 0..RECORDINGS_MAX {
        if differ && recording >= RECORDINGS_MIN {
            return;
        }
        let recorded = sandbox.shell(&format!("$RELIVE record -q -- ./lines {lines} {to}"));
        let replayed = sandbox.shell("$RELIVE replay 2>&1");
        assert_eq!((replayed.status, &*replayed.stderr), (Some(0), ""));
        let at =
            recorded.stdout.lines().zip(replayed.stdout.lines()).position(|(recorded, replayed)| recorded != replayed);
        assert_eq!(at, None, "the first line that differs");
        assert!(recorded.stdout == replayed.stdout && recorded.stdout.ends_with('\n'));
        differ |= before.replace(recorded.stdout.clone()).is_some_and(|before| before != recorded.stdout);
    }
    assert!(differ, "all recordings printed the same");
}

#[test(full)]
fn lines_that_processes_write_at_once() {
    check("1000 12", "2>&1 | cat");
}

#[test(full)]
fn lines_that_wait_for_a_reader() {
    check("100 3000", "2>&1 | { sleep 0.1; cat; }");
}

#[test(full)]
fn lines_in_a_file() {
    check("1000 12", ">kept 2>&1; cat kept");
}

/// One process fills a pipe that is not read yet, and is killed during its write. Then another process writes.
const KILLED: &str = "sh -c 'head -c 300000 /dev/zero & sleep 0.3; kill -9 $!; wait; : >killed; echo behind it'";
/// Reads only after the kill, so that the first writer cannot finish.
const LATE_READER: &str = "{ until [ -e killed ]; do sleep 0.05; done; cat; }";

#[test]
fn a_process_killed_during_a_write_blocks_no_other_writer() {
    let sandbox = Sandbox::new();
    let recorded = sandbox.shell(&format!("$RELIVE record -q -- {KILLED} | {LATE_READER} | tail -c 10"));
    assert_eq!((recorded.status, &*recorded.stdout, &*recorded.stderr), (Some(0), "behind it\n", ""));
    let replayed = sandbox.shell("$RELIVE replay | tail -c 10");
    assert_eq!((replayed.status, &*replayed.stdout), (Some(0), "behind it\n"), "{}", replayed.stderr);
}
