//! Records a command with its inputs and checks that replays print the same output with the input files deleted, in
//! another directory and with a larger environment.
//!
//! The tests of real programs, of guests and of single system calls all use these checks.

use crate::guest::guest;
use crate::needs;
use crate::text;
use crate::timed::{Ended, run};
use crate::{long, runs};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// The time limit of a command.
pub const LIMIT: Duration = Duration::from_mins(1);
/// The most recordings that are made while waiting for two of them to differ.
const RECORDINGS_MAX: usize = 8;
/// How many run lengths `check_async_signals` tries, each twice the previous one.
const RUN_LENGTHS_MAX: u32 = 5;

/// The number of replays of each recording. The first runs in timestamp order and derives an order, which the others
/// follow.
fn replay_count() -> usize {
    if long() { 3 } else { 2 }
}

/// Creates `folder` with the input files. It is deleted before the replay.
pub fn create_inputs(folder: &Path) {
    std::fs::create_dir(folder).expect("a folder");
    std::fs::write(folder.join("small"), "one two\nthree four\n").expect("an input");
    std::fs::write(folder.join("large"), text::text(600_000, 5)).expect("an input");
    std::fs::write(folder.join("doomed"), "").expect("an input");
}

/// Records `command` into `scratch/trace`, and then deletes its inputs.
fn record(level: &str, command: &[&str], scratch: &Path) -> Ended {
    let (here, trace) = (scratch.join("inputs"), scratch.join("trace"));
    create_inputs(&here);
    let mut record = Command::new(crate::binary());
    record.args(["record", "--level", level, "-o"]).arg(&trace).arg("--").args(command).current_dir(&here);
    let recorded = run(&mut record, LIMIT);
    let said = recorded.stderr.lines().find(|line| line.contains("recording stopped") || line.contains("not recorded"));
    assert!(said.is_none(), "{}: {said:?}", recorded.line);
    std::fs::remove_dir_all(&here).expect("the inputs are gone");
    recorded
}

/// Records `command` once in the directory of its inputs, then replays it with `flags` and without the inputs.
fn record_and_replay(level: &str, command: &[&str], flags: &[&str], scratch: &Path) -> Ended {
    let (here, trace) = (scratch.join("inputs"), scratch.join("trace"));
    let recorded = record(level, command, scratch);
    for number in 1..=replay_count() {
        let mut replay = Command::new(crate::binary());
        // A larger environment would move the stack of a native process.
        replay.arg("replay").args(flags).arg(&trace).current_dir("/").env("LONGER", "x".repeat(100 * number));
        let replayed = run(&mut replay, LIMIT);
        assert_eq!(replayed.code, recorded.code, "{} replay {number}\n{}", recorded.line, replayed.stderr);
        let what = (replayed.text(), recorded.text());
        assert!(replayed.stdout == recorded.stdout, "{} replay {number}: {what:?}\n{}", recorded.line, replayed.stderr);
        assert!(!here.exists(), "{}: replay {number} made {}", recorded.line, here.display());
    }
    std::fs::remove_dir_all(&trace).expect("a writable trace");
    recorded
}

/// Records and replays `command` by default and at the sync level, and returns the output of the first recording at
/// that level. If `varies` is set, two of those must differ.
pub fn check(varies: bool, command: impl Fn(&Path) -> Vec<String>) -> String {
    let scratch = tempfile::tempdir().expect("a folder");
    let words = command(scratch.path());
    // Threads that take turns may well do so in the same order twice.
    record_and_replay_repeatedly("serial", false, &[], &words, scratch.path());
    let (printed, differ) = record_and_replay_repeatedly("sync", varies, &[], &words, scratch.path());
    assert!(!varies || differ, "{words:?} printed the same in all recordings");
    printed
}

/// Records and replays `command` at the sync level. No replay may fall back to strict timestamp order: neither the first, nor those that
/// use the derived order.
pub fn check_without_retry(command: impl Fn(&Path) -> Vec<String>) {
    let scratch = tempfile::tempdir().expect("a folder");
    let (words, trace) = (command(scratch.path()), scratch.path().join("trace"));
    let recorded = run(
        Command::new(crate::binary()).args(["record", "-q", "--level", "sync", "-o"]).arg(&trace).arg("--").args(words),
        LIMIT,
    );
    assert_eq!(recorded.code, 0, "{}\n{}", recorded.line, recorded.stderr);
    for _ in 0..replay_count() {
        let replayed = run(Command::new(crate::binary()).args(["replay", "--verbose"]).arg(&trace), LIMIT);
        assert_eq!((replayed.code, replayed.text(), &*replayed.stderr), (0, recorded.text(), ""), "{}", recorded.line);
    }
}

fn differ(recordings: &[Vec<u8>]) -> bool {
    recordings.iter().any(|recording| *recording != recordings[0])
}

/// Records and replays `words` a few times. Returns the output of the first recording, and whether another one
/// differed. If `varies` is set, records again until one does.
fn record_and_replay_repeatedly(
    level: &str,
    varies: bool,
    flags: &[&str],
    words: &[String],
    scratch: &Path,
) -> (String, bool) {
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    let mut recordings: Vec<Vec<u8>> =
        (0..runs()).map(|_| record_and_replay(level, &words, flags, scratch).stdout).collect();
    // This one only has to show that the output varies, so it needs no replay.
    if varies && recordings.len() == 1 {
        recordings.push(record(level, &words, scratch).stdout);
        std::fs::remove_dir_all(scratch.join("trace")).expect("a writable trace");
    }
    // On a busy machine fewer events than usual may occur, in the same way twice.
    while varies && !differ(&recordings) && recordings.len() < RECORDINGS_MAX {
        recordings.push(record_and_replay(level, &words, flags, scratch).stdout);
    }
    assert!(!recordings[0].is_empty(), "{words:?} prints nothing");
    (String::from_utf8_lossy(&recordings[0]).into_owned(), differ(&recordings))
}

/// Records and replays a guest that receives asynchronous signals while it runs user code. At the sync level, and by default
/// before the first thread or timer, a replay must find their places by the registers.
///
/// The guest's last argument is its run length, which is halved unless `RELIVE_LONG=1` is set. The length is doubled
/// while no two recordings differ, because on a fast machine the guest may finish before any signal arrives.
pub fn check_async_signals(flags: &[&str], name: &'static str, arguments: &'static [&'static str]) {
    let scratch = tempfile::tempdir().expect("a folder");
    let words = guest_with(name, arguments)(scratch.path());
    let (rounds, before) = words.split_last().expect("its name at least");
    let rounds: u32 = rounds.parse().expect("a number");
    let first = if long() { rounds } else { rounds / 2 };
    record_and_replay_repeatedly("serial", false, flags, &[before, &[first.to_string()]].concat(), scratch.path());
    let differ = (0..RUN_LENGTHS_MAX).any(|times| {
        let words = [before, &[(first << times).to_string()]].concat();
        record_and_replay_repeatedly("sync", true, flags, &words, scratch.path()).1
    });
    assert!(differ, "{words:?} printed the same in all recordings");
}

/// A command that builds the guest `name` and runs it with `arguments`.
pub fn guest_with(name: &'static str, arguments: &'static [&'static str]) -> impl Fn(&Path) -> Vec<String> {
    move |scratch| {
        let program = guest(scratch, name).to_str().expect("UTF-8").to_owned();
        std::iter::once(program).chain(arguments.iter().map(|&word| word.to_owned())).collect()
    }
}

/// A command that runs an installed program, which the test then needs.
pub fn words(command: &'static [&'static str]) -> impl Fn(&Path) -> Vec<String> {
    needs::program(command[0]).require();
    move |_| command.iter().map(|&word| word.to_owned()).collect()
}
