//! Recordings in each format version, kept in the tree: every later version must decode them identically.
//!
//! `golden/v1.c` is the recorded program. Version 14 has it at the `atomics` level, and `golden/record_serial.sh` makes
//! the later ones.

use relive_trace::manifest::{Outcome, State, Text};
use relive_trace::recording::{End, Recording};
use relive_trace::saved_process::{Item, Items};
use std::fmt::Write;
use std::path::Path;

pub(crate) const GOLDEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden");

pub(crate) fn describe(recording: &Recording) -> String {
    let mut text = String::new();
    for p in recording.processes() {
        writeln!(text, "process {} main {} {:?} threads {:?}", p.index, p.main_thread, p.end, p.threads).unwrap();
    }
    for t in recording.threads() {
        let (name, children) = (recording.name(t.index), recording.children(t.index));
        writeln!(text, "thread {name} finished {} events {} children {children:?}", t.finished, t.events).unwrap();
        writeln!(text, "  from {} to {}", t.start_clock, t.clock).unwrap();
        for entry in t.entries() {
            writeln!(text, "  {} {} {:?}", entry.event, entry.clock, entry.record).unwrap();
        }
        for entry in t.schedule() {
            writeln!(text, "  {entry:?}").unwrap();
        }
        let sum = t.events().fold(0u64, |sum, event| sum.wrapping_mul(31).wrapping_add(event.time));
        writeln!(text, "  sum of timestamps {sum:016x}").unwrap();
    }
    for item in recording.snapshots().iter().flat_map(|snapshot| Items(&snapshot.description)) {
        match item {
            Item::Thread(progress, task, vectors) => {
                writeln!(text, "{progress:x?} {task:x?} {}", vectors.len()).unwrap();
            }
            _ => writeln!(text, "{item:x?}").unwrap(),
        }
    }
    writeln!(text, "digest {:032x}", recording.digest()).unwrap();
    text
}

fn check(name: &str) {
    let recording = Recording::open(&Path::new(GOLDEN).join(name)).unwrap();
    let expected = std::fs::read_to_string(Path::new(GOLDEN).join(name).with_extension("txt")).unwrap();
    let found = describe(&recording);
    assert!(found == expected, "{name}.txt should be:\n{found}");
}

fn check_environment(name: &str, version: u32) {
    check(name);
    let recording = Recording::open(&Path::new(GOLDEN).join(name)).unwrap();
    assert!(recording.manifest.environment_recorded && recording.manifest.format == version);
    assert_eq!(recording.manifest.outcome, Some(Outcome::Exited(5)));
}

#[test]
fn a_recording_of_version_14_reads_as_ever() {
    check_environment("v14", 14);
}

#[test]
fn a_recording_of_version_16_reads_as_ever() {
    check_environment("v16", 16);
}

#[test]
fn a_recording_of_version_17_reads_as_ever() {
    check_environment("v17", 17);
}

#[test]
fn a_recording_of_version_18_reads_as_ever() {
    check_environment("v18", 18);
}

#[test]
fn a_recording_of_version_19_reads_as_ever() {
    check_environment("v19", 19);
}

#[test]
fn a_recording_of_version_20_reads_as_ever() {
    check_environment("v20", 20);
}

#[test]
fn a_recording_of_version_21_reads_as_ever() {
    check_environment("v21", 21);
}

/// Its first process runs untranslated until its first thread.
#[test]
fn a_default_recording_of_version_21_reads_as_ever() {
    check_environment("default21", 21);
}

#[test]
fn a_recording_of_version_17_at_the_syscall_level_reads_as_ever() {
    check_environment("syscall17", 17);
}

#[test]
fn an_image_shows_its_level_once_it_has_run() {
    let level = |recording: &Recording, image| (recording.is_at_syscall_level(image), recording.is_preloaded(image));
    for (name, wanted) in [("syscall17", (true, false)), ("v14", (false, true)), ("v18", (false, true))] {
        let recording = Recording::open(&Path::new(GOLDEN).join(name)).unwrap();
        assert_eq!([level(&recording, 0), level(&recording, 1)], [wanted; 2], "{name}");
    }
    assert_eq!(level(&crate::model::Model::new().recording(), 0), (false, false));
}

#[test]
fn a_recording_of_version_18_with_snapshots_reads_as_ever() {
    check("flight18");
}

/// Checks facts about the recorded program that hold for any thread schedule.
#[test]
fn the_golden_recording_matches_its_program() {
    let recording = Recording::open(&Path::new(GOLDEN).join("v14")).unwrap();
    let manifest = &recording.manifest;
    assert_eq!((manifest.state, manifest.outcome), (State::Complete, Some(Outcome::Exited(5))));
    assert_eq!(manifest.command, [Text::from("./v1")]);
    let names: Vec<_> = recording.threads().map(|thread| recording.name(thread.index)).collect();
    assert_eq!(names, ["0", "0.0", "0.1", "0.2", "0.3"]);
    assert_eq!(recording.thread(1).unwrap().events, 301, "150 turns, and the thread's end");
    assert_eq!(recording.process(0).unwrap().end, End::Exited { code: 5, thread: Some(0) });
    assert!(matches!(recording.process(1).unwrap().end, End::Exited { code: 3, .. }));
    let mut times: Vec<u64> =
        (1..=2).flat_map(|t| recording.thread(t).unwrap().events().take(300)).map(|event| event.time).collect();
    times.sort_unstable();
    let all = times.len();
    times.dedup();
    assert_eq!(times.len(), all, "two events on one mutex have different timestamps");
}
