//! Tests programs that synchronise through the crates that most parallel Rust programs use: rayon, tokio, crossbeam and
//! `parking_lot`.
//!
//! The programs are in `guests/crates`. Only debug information shows which plain loads and stores in those crates are
//! atomic.

use relive_testing::repetitions;
use relive_testing::sandbox::{Run, Sandbox};
use std::path::{Path, PathBuf};
use std::process::Command;

/// The most recordings of one program that are made to get two different ones.
const TRIES: usize = 20;

/// The number of replays of each recording. The first derives an order, which the others follow.
fn replays() -> usize {
    repetitions(2, 5)
}

/// Builds `guests/crates` and returns the path of the program `name`.
fn program(name: &str) -> PathBuf {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let target = root.join("target/crates");
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let mut build = Command::new(cargo);
    build.args(["build", "-q", "--release", "--locked", "--manifest-path"]).arg(root.join("guests/crates/Cargo.toml"));
    let built = build.arg("--target-dir").arg(&target).env_remove("RUSTFLAGS").status().expect("cargo");
    assert!(built.success(), "cargo builds guests/crates");
    target.join("release").join(name)
}

/// Checks that each replay matches its recording, without any ordered accesses from an earlier `--learn`.
fn check(name: &str) {
    let (sandbox, program) = (Sandbox::new(), program(name));
    let mut first: Option<Run> = None;
    let mut differ = false;
    for number in 1..=TRIES {
        if number > repetitions(2, 3) && differ {
            return;
        }
        let trace = format!("trace-{number}");
        let recording = ["record", "-q", "--level", "atomics", "-o", &*trace, &*program.to_string_lossy()];
        let recorded = sandbox.relive(recording);
        assert_eq!((recorded.status, &*recorded.stderr), (Some(0), ""), "{}", recorded.stdout);
        for _ in 0..replays() {
            let replayed = sandbox.relive(["replay", &trace]);
            assert_eq!((replayed.status, &*replayed.stdout), (Some(0), &*recorded.stdout), "{}", replayed.stderr);
        }
        differ |= first.as_ref().is_some_and(|first| first.stdout != recorded.stdout);
        first.get_or_insert(recorded);
    }
    panic!("{TRIES} recordings of {name} printed the same, so replay is not tested");
}

#[test(full)]
fn atomics_of_a_scripts_children_are_ordered_even_if_the_recorder_is_killed() {
    let (sandbox, program) = (Sandbox::new(), program("with_parking_lot"));
    for script in ["\"$0\"; \"$0\"", "\"$0\"; kill -9 $PPID"] {
        let recorded =
            sandbox.relive(["record", "-q", "--level", "atomics", "sh", "-c", script, &*program.to_string_lossy()]);
        assert!(!recorded.stdout.is_empty(), "{recorded:?}");
        for _ in 0..replays() {
            let replayed = sandbox.relive(["replay"]);
            assert_eq!(replayed.stdout, recorded.stdout, "{script}\n{}", replayed.stderr);
            assert!(recorded.status.is_none() || replayed.status == recorded.status, "{script}\n{}", replayed.stderr);
        }
    }
}

#[test(full)]
fn work_that_rayon_steals_is_stolen_again() {
    check("with_rayon");
}

#[test(full)]
fn only_the_planted_race_is_found_in_a_rayon_program() {
    let (sandbox, program) = (Sandbox::new(), program("rayon_race"));
    let clean = sandbox.relive(["races", "--live", "--", &*program.to_string_lossy()]);
    assert_eq!(clean.status, Some(0), "{}", clean.stdout);
    let racy = sandbox.relive(["races", "--live", "--", &*program.to_string_lossy(), "racy"]);
    assert!(racy.status == Some(66) && racy.stdout.contains("COUNTERS"), "{}", racy.stdout);
}

#[test(full)]
fn tasks_of_tokio_run_where_and_when_they_ran() {
    check("with_tokio");
}

#[test(full)]
fn crossbeam_queues_and_channels_replay_in_the_recorded_order() {
    check("with_crossbeam");
}

#[test(full)]
fn locks_of_parking_lot_are_taken_in_turn() {
    check("with_parking_lot");
}

#[test(full)]
fn only_data_not_published_by_an_atomic_flag_races_at_either_level() {
    const SAYS: &str = "debug information shows plain accesses to atomic or volatile variables (";
    let (sandbox, program) = (Sandbox::new(), program("flag_and_race"));
    for (option, says) in [("--level=sync", true), ("--level=atomics", false)] {
        let recorded = sandbox.relive(["record", "-q", option, &*program.to_string_lossy()]);
        assert_eq!((recorded.status, &*recorded.stdout), (Some(0), "4711 true\n"), "{}", recorded.stderr);
        let found = sandbox.relive(["races"]);
        assert_eq!((found.status, found.stderr.contains(SAYS)), (Some(66), says), "{option}\n{found:?}");
        assert!(found.stdout.starts_with("1 data race"), "{option}\n{found:?}");
        let quiet = sandbox.relive(["races", "-q"]);
        assert_eq!((quiet.status, &*quiet.stderr), (Some(66), ""), "{option}");
    }
}
