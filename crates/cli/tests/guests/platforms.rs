//! What differs between builds of glibc, and the bundled demos. The programs are in `guests/platforms` and
//! `guests/demo`.
//!
//! These tests run on this machine's glibc, and through `cargo xtask distros` on others. A test of a function that the
//! glibc lacks is skipped.

use relive_testing::harness;
use relive_testing::harness::build::Program;
use relive_testing::harness::run::{Ended, Limits};
use relive_testing::harness::{Recording, Settings, compare_runs, registry};
use relive_testing::runner::skip;
use std::process::Command;

/// The exit status of `relive races` when it finds some.
const RACES_FOUND: i32 = 66;

fn program(source: &str) -> Program {
    registry::unregistered(source).program().unwrap_or_else(|error| panic!("{error}"))
}

fn with_environment() -> Settings {
    Settings { environment: true, ..Settings::default() }
}

/// The harness settings for a default recording and for `--order-only`.
fn both_kinds() -> [Settings; 2] {
    [with_environment(), Settings::default()]
}

fn run(command: Command) -> Ended {
    harness::run::run(command, &Limits { timeout: Settings::default().timeout, stop: None })
}

/// The minor version of the glibc that compiled programs run on.
fn glibc_minor() -> u32 {
    let version = program("platforms/libc.c").native(&["version"], &Settings::default()).text();
    version.trim().split('.').nth(1).and_then(|minor| minor.parse().ok()).expect("a version of glibc")
}

/// Skips the test unless glibc has at least this minor version.
fn require_glibc(minor: u32) {
    if glibc_minor() < minor {
        skip(&format!("needs glibc 2.{minor}: run `cargo xtask distros`"));
    }
}

/// Records a run that must exit with 0, and checks the first replay and one by the derived order.
#[track_caller]
fn record_and_replay(program: &Program, arguments: &[&str], settings: &Settings) -> Recording {
    let recording = program.record(arguments, settings);
    let (ended, case) = (&recording.ended, format!("{arguments:?}, environment: {}", settings.environment));
    assert_eq!(ended.status, Some(0), "{case}\n{}{}", ended.text(), ended.stderr);
    for _ in 0..2 {
        compare_runs(ended, &recording.replay(&[])).unwrap_or_else(|error| panic!("{case}: {error}"));
    }
    recording
}

#[track_caller]
fn check_output(source: &str, arguments: &[&str], expected: &str) {
    for settings in both_kinds() {
        let printed = record_and_replay(&program(source), arguments, &settings).ended.text();
        assert_eq!(printed, expected, "{arguments:?}, environment: {}", settings.environment);
    }
}

/// Records `program` and returns the report of `relive races`, which must exit with `status`.
#[track_caller]
fn races(program: &Program, arguments: &[&str], status: i32) -> String {
    let recording = program.record(arguments, &with_environment());
    assert_eq!(recording.ended.status, Some(0), "{arguments:?}: {}", recording.ended.stderr);
    let mut command = harness::relive();
    command.arg("races").arg(recording.trace());
    let ended = run(command);
    assert_eq!(ended.status, Some(status), "{arguments:?}\n{}{}", ended.text(), ended.stderr);
    ended.text()
}

#[test]
fn programs_run_on_the_intended_glibc() {
    // `cargo xtask distros` sets this.
    let range = std::env::var("RELIVE_TEST_GLIBC").unwrap_or_else(|_| "34-999".to_owned());
    let (oldest, newest) = range.split_once('-').expect("two minor versions");
    let minor = glibc_minor();
    assert!((oldest.parse().unwrap()..=newest.parse().unwrap()).contains(&minor), "2.{minor} is not in {range}");
}

#[test]
fn the_demos_replay() {
    record_and_replay(&program("demo/race_to_print.c"), &[], &with_environment());
    // This demo crashes in some runs.
    let recording = program("demo/eviction.c").record(&[], &with_environment());
    assert!(matches!(recording.ended.status, Some(0 | 139)), "{:?}", recording.ended);
    compare_runs(&recording.ended, &recording.replay(&[])).unwrap();
}

#[test]
fn the_race_of_the_demo_is_found() {
    let report = races(&program("demo/tally.c"), &[], RACES_FOUND);
    assert!(report.starts_with("1 data race\n") && report.contains("count() tally.c:12 writes calls"), "{report}");
}

#[test(full)]
fn a_blocked_thread_is_cancelled() {
    for call in ["read", "cond", "sem", "sleep", "poll", "accept", "join", "write", "fgets"] {
        check_output("platforms/cancel_blocked.c", &[call], "cancelled: 1, cleaned up: 1\n");
    }
}

#[test]
fn a_call_returns_while_cancellation_is_disabled() {
    check_output("platforms/cancel_blocked.c", &["disabled"], "read 1\ncancelled: 1, cleaned up: 1\n");
}

#[test]
fn a_cancellation_that_races_with_a_read_loses_no_data() {
    require_glibc(41);
    let rounds = if relive_testing::long() { "20000" } else { "300" };
    let recording = record_and_replay(&program("platforms/cancel_racing.c"), &[rounds], &with_environment());
    assert_eq!(recording.ended.text(), format!("cancelled: {rounds}, bytes lost: 0\n"));
}

#[test]
fn a_process_shared_condition_orders_two_processes() {
    check_output("platforms/cond_shared.c", &[], "data 20000000\n");
}

#[test]
fn threads_that_scan_one_stream_replay() {
    for settings in both_kinds() {
        let printed = record_and_replay(&program("platforms/isoc23_fscanf.c"), &[], &settings).ended.text();
        assert!(printed.starts_with("20000 numbers, "), "{printed}");
    }
}

#[test(full)]
fn races_through_functions_that_glibc_renamed_are_found() {
    check_races_through(&["strtol", "atoi", "sscanf", "fscanf"]);
}

#[test]
fn races_through_functions_that_glibc_added_are_found() {
    require_glibc(38);
    check_races_through(&["strlcpy", "strlcat", "binary"]);
}

fn check_races_through(functions: &[&str]) {
    let program = program("platforms/isoc23_race.c");
    for function in functions {
        let report = races(&program, &[function], RACES_FOUND);
        assert!(
            report.starts_with("1 data race\n") && report.contains("change() isoc23_race.c"),
            "{function}: {report}"
        );
    }
    races(&program, &["all", "joined"], 0);
}

#[test]
fn libc_behaves_as_without_relive() {
    let program = program("platforms/libc.c");
    let native = program.native(&["behaviour"], &Settings::default());
    assert!(native.status == Some(0) && native.text().starts_with("dlerror: none\n"), "{native:?}");
    check_output("platforms/libc.c", &["behaviour"], &native.text());
}

#[test]
fn functions_that_a_program_probes_for_work_or_say_that_they_are_missing() {
    check_output("platforms/libc.c", &["probed"], "openat2: ok\nepoll_pwait2: ok\n__isoc23_fscanf: ok\n");
}

#[test]
fn getrandom_works_and_replays() {
    let printed = record_and_replay(&program("platforms/libc.c"), &["random"], &with_environment()).ended.text();
    let numbers: Vec<_> = printed.lines().filter_map(|line| line.strip_prefix("8 bytes: ")).collect();
    assert!(matches!(numbers[..], [first, second] if first != second), "{printed}");
}

#[test]
fn pthread_gettid_np_replays_the_recorded_id() {
    // Before glibc 2.42 only the preloaded library has that function.
    let settings = Settings { flags: &["--level=sync"], ..with_environment() };
    let printed = record_and_replay(&program("platforms/libc.c"), &["thread_id"], &settings).ended.text();
    assert!(printed.starts_with("same as gettid: 1, id "), "{printed}");
}

#[test]
fn a_child_of_pidfd_spawn_writes_no_file_in_a_replay() {
    require_glibc(39);
    let folder = tempfile::tempdir_in(harness::scratch()).expect("a folder");
    let file = folder.path().join("made");
    let recording = program("platforms/pidfd_spawn.c").record(&[file.to_str().unwrap()], &with_environment());
    let written = std::fs::read_to_string(&file).expect("the child's file");
    assert_eq!(recording.ended.text(), format!("{written}pidfd_spawn: Success\n"), "{}", recording.ended.stderr);
    std::fs::remove_file(&file).unwrap();
    let replayed = recording.replay(&[]);
    assert!(!file.exists(), "the replay ran the child for real");
    compare_runs(&recording.ended, &replayed).unwrap();
}
