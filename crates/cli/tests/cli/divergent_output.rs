//! Tests replays in which the program writes other bytes than in the recording, because something unrecorded ordered
//! its threads.

use crate::RELIVE;
use relive_testing::guest::guest;
use relive_testing::needs;
use relive_testing::timed::{TOOL_FAILED, run};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

const LIMIT: Duration = Duration::from_mins(1);

/// Records the guest with `arguments` in `folder`, expects the exit status `code`, and returns the output.
fn record<const N: usize>(folder: &Path, trace: &Path, arguments: [&str; N], code: i32) -> String {
    let mut record = Command::new(RELIVE);
    record.args(["record", "--level=sync", "-o"]).arg(trace).arg(guest(folder, "overtaken")).args(arguments);
    run(record.current_dir(folder), LIMIT).expect_code(code).text()
}

#[test(full)]
fn a_replay_that_writes_other_bytes_diverges() {
    let scratch = tempfile::tempdir().expect("a folder");
    for (to, shown) in [("-", "c was first\n"), ("file", "")] {
        let trace = scratch.path().join(format!("trace{to}"));
        assert_eq!(record(scratch.path(), &trace, [to], 0), shown);
        for _ in 0..2 {
            let replayed = run(Command::new(RELIVE).arg("replay").arg(&trace), LIMIT).expect_code(TOOL_FAILED);
            let said = replayed.stderr.lines().next().expect("a report");
            assert!(said.contains("its output differs from the recording, at "), "{said}");
            assert!(said.ends_with("overtaken.c:72 (main)"), "{said}");
            assert_eq!(replayed.text(), "", "bytes that differ from the recording must not be echoed");
        }
    }
}

#[test(full)]
fn a_replay_continues_after_a_positioned_file_write_of_other_bytes() {
    let scratch = tempfile::tempdir().expect("a folder");
    let trace = scratch.path().join("trace");
    assert_eq!(record(scratch.path(), &trace, ["file", "at"], 3), "done\n");
    for number in 1..=3 {
        let replayed = run(Command::new(RELIVE).args(["replay", "--verbose", "--allow-other-data"]).arg(&trace), LIMIT)
            .expect_code(3);
        assert_eq!(replayed.text(), "done\n");
        let said: Vec<&str> = replayed.stderr.lines().collect();
        // The first replay is retried in strict timestamp order, which might reproduce the recorded bytes.
        let (again, said) = said.split_at(if number == 1 { 2 } else { 0 });
        if let [first, second] = again {
            assert!(first.starts_with("relive: the replay with relaxed ordering diverged: thread 0, "), "{first}");
            assert_eq!(*second, "relive: retrying in strict timestamp order");
        }
        assert!(said[0].contains("its output to a file differs from the recording, at "), "{said:?}");
        assert!(said[0].ends_with("overtaken.c:67 (main), and once more; the replay went on"), "{said:?}");
        assert_eq!(said.len(), 2, "{said:?}");
    }
    let replayed = run(Command::new(RELIVE).arg("replay").arg(&trace), LIMIT).expect_code(TOOL_FAILED);
    assert_eq!(replayed.text(), "done\n");
    assert!(replayed.stderr.contains("the replay went on, and --allow-other-data accepts that"), "{}", replayed.stderr);
}

/// A replay may repeat a wait that timed out, but not a wait that returned an event: the event must not be seen twice.
#[test(full)]
fn a_poll_that_returned_an_event_is_not_repeated() {
    let scratch = tempfile::tempdir().expect("a folder");
    let trace = scratch.path().join("trace");
    record(scratch.path(), &trace, ["file", "poll"], 0);
    let replayed = run(Command::new(RELIVE).arg("replay").arg(&trace), LIMIT).expect_code(TOOL_FAILED);
    assert!(replayed.stderr.contains("system call poll, but the recording has none, at "), "{}", replayed.stderr);
}

#[test(full)]
fn gdb_stops_where_a_followed_child_writes_other_bytes() {
    needs::GDB.require();
    let scratch = tempfile::tempdir().expect("a folder");
    let (program, trace) = (guest(scratch.path(), "overtaken"), scratch.path().join("trace"));
    let line = format!("{} -; exit 4", program.display());
    let mut record = Command::new(RELIVE);
    record.args(["record", "--level=sync", "-o"]).arg(&trace).args(["sh", "-c", &line]);
    assert_eq!(run(&mut record, LIMIT).expect_code(4).text(), "c was first\n");
    let mut gdb = Command::new(RELIVE);
    gdb.args(["replay", "--gdb", "--gdb-batch"]);
    for command in ["set follow-fork-mode child", "run"] {
        gdb.args(["--gdb-command", command]);
    }
    let debugged = run(gdb.arg(&trace), LIMIT);
    assert!(debugged.stderr.contains("its output differs from the recording"), "{}", debugged.stderr);
    assert!(debugged.text().contains("received signal SIGINT"), "{}", debugged.text());
}
