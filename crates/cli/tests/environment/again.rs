//! A command recorded with its environment and replayed with its inputs gone, in
//! another folder and with more environment: it must print the same.
//!
//! Apart from the tests because programs, guests and single calls are judged alike.
#![allow(dead_code, reason = "each test binary uses the part it needs")]

#[path = "../trial/runs.rs"]
mod runs;

use crate::guest::guest;
use crate::text;
use crate::timed::{Ended, RELIVE, long, run};
use runs::runs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

pub(crate) const LIMIT: Duration = Duration::from_secs(60);
/// Of one whose recordings did not differ.
const RECORDINGS_MAX: usize = 8;
/// How often what signals strike is made to compute for twice as long.
const LONGER_MAX: u32 = 5;

/// Replays of each recording. The first goes by timestamps and derives an order, which the others follow.
fn replay_count() -> usize {
    if long() { 3 } else { 2 }
}

/// A folder of inputs that is gone when the replay comes.
pub(crate) fn inputs(folder: &Path) {
    std::fs::create_dir(folder).expect("a folder");
    std::fs::write(folder.join("small"), "one two\nthree four\n").expect("an input");
    std::fs::write(folder.join("large"), text::text(600_000, 5)).expect("an input");
    std::fs::write(folder.join("doomed"), "").expect("an input");
}

/// Records `command` into the folder `trace` of `scratch`, and then removes its inputs.
fn record(command: &[&str], scratch: &Path) -> Ended {
    let (here, trace) = (scratch.join("inputs"), scratch.join("trace"));
    inputs(&here);
    let mut record = Command::new(RELIVE);
    record.args(["record", "-o"]).arg(&trace).arg("--").args(command).current_dir(&here);
    let recorded = run(&mut record, LIMIT);
    let said = recorded.stderr.lines().find(|line| line.contains("recording stopped") || line.contains("not recorded"));
    assert!(said.is_none(), "{}: {said:?}", recorded.line);
    std::fs::remove_dir_all(&here).expect("the inputs are gone");
    recorded
}

/// One recording of `command`, which runs where its inputs are, and replays of it with `flags` without them.
fn once(command: &[&str], flags: &[&str], scratch: &Path) -> Ended {
    let (here, trace) = (scratch.join("inputs"), scratch.join("trace"));
    let recorded = record(command, scratch);
    for number in 1..=replay_count() {
        let mut replay = Command::new(RELIVE);
        // More environment moves the stack of whoever has it.
        replay.arg("replay").args(flags).arg(&trace).current_dir("/").env("LONGER", "x".repeat(100 * number));
        let replayed = run(&mut replay, LIMIT);
        assert_eq!(replayed.code, recorded.code, "{} replay {number}\n{}", recorded.line, replayed.stderr);
        let what = (replayed.text(), recorded.text());
        assert!(replayed.stdout == recorded.stdout, "{} replay {number}: {what:?}\n{}", recorded.line, replayed.stderr);
        assert!(!here.exists(), "{}: replay {number} made {}", recorded.line, here.display());
    }
    std::fs::remove_dir_all(&trace).expect("the trace is ours");
    recorded
}

/// Records and replays `command`; recordings of what `varies` must differ. What one of them printed.
pub(crate) fn check(varies: bool, command: impl Fn(&Path) -> Vec<String>) -> String {
    let scratch = tempfile::tempdir().expect("a folder");
    let words = command(scratch.path());
    let (printed, differ) = several(varies, &[], &words, scratch.path());
    assert!(!varies || differ, "{words:?} takes nothing from outside");
    printed
}

/// Records and replays `command`. No replay may be repeated in strict order, neither the first nor one by the derived order.
pub(crate) fn check_at_once(command: impl Fn(&Path) -> Vec<String>) {
    let scratch = tempfile::tempdir().expect("a folder");
    let (words, trace) = (command(scratch.path()), scratch.path().join("trace"));
    let recorded = run(Command::new(RELIVE).args(["record", "-q", "-o"]).arg(&trace).arg("--").args(words), LIMIT);
    assert_eq!(recorded.code, 0, "{}\n{}", recorded.line, recorded.stderr);
    for _ in 0..replay_count() {
        let replayed = run(Command::new(RELIVE).arg("replay").arg(&trace), LIMIT);
        assert_eq!((replayed.code, replayed.text(), &*replayed.stderr), (0, recorded.text(), ""), "{}", recorded.line);
    }
}

fn differ(recordings: &[Vec<u8>]) -> bool {
    recordings.iter().any(|recording| *recording != recordings[0])
}

/// Records and replays `words` a few times. What the first recording printed, and whether another one printed something else:
/// where it `varies`, there are more until one does.
fn several(varies: bool, flags: &[&str], words: &[String], scratch: &Path) -> (String, bool) {
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    let mut recordings: Vec<Vec<u8>> = (0..runs()).map(|_| once(&words, flags, scratch).stdout).collect();
    // This one only has to show that the output varies, so it needs no replay.
    if varies && recordings.len() == 1 {
        recordings.push(record(&words, scratch).stdout);
        std::fs::remove_dir_all(scratch.join("trace")).expect("the trace is ours");
    }
    // On a busy machine less than usual may happen twice in the same way.
    while varies && !differ(&recordings) && recordings.len() < RECORDINGS_MAX {
        recordings.push(once(&words, flags, scratch).stdout);
    }
    assert!(!recordings[0].is_empty(), "{words:?} prints nothing");
    (String::from_utf8_lossy(&recordings[0]).into_owned(), differ(&recordings))
}

/// Records and replays a guest that signals strike while it computes, for as long as its last argument says: half of that,
/// unless the long variants are wanted, and longer where no two recordings differ. On a fast machine it is soon over, and
/// nothing strikes it.
pub(crate) fn check_struck(flags: &[&str], name: &'static str, arguments: &'static [&'static str]) {
    let scratch = tempfile::tempdir().expect("a folder");
    let words = guest_with(name, arguments)(scratch.path());
    let (rounds, before) = words.split_last().expect("its name at least");
    let rounds: u32 = rounds.parse().expect("a number");
    let first = if long() { rounds } else { rounds / 2 };
    let differ = (0..LONGER_MAX).any(|times| {
        let words = [before, &[(first << times).to_string()]].concat();
        several(true, flags, &words, scratch.path()).1
    });
    assert!(differ, "{words:?} takes nothing from outside");
}

pub(crate) fn guest_with(name: &'static str, arguments: &'static [&'static str]) -> impl Fn(&Path) -> Vec<String> {
    move |scratch| {
        let program = guest(scratch, name).to_str().expect("UTF-8").to_owned();
        std::iter::once(program).chain(arguments.iter().map(|&word| word.to_owned())).collect()
    }
}

pub(crate) fn words(command: &'static [&'static str]) -> impl Fn(&Path) -> Vec<String> {
    move |_| command.iter().map(|&word| word.to_owned()).collect()
}
