//! Tests that neither the size of a library nor the number of its instructions decides how they are patched.
//!
//! The programs read their own patched code or count their own steps, so nothing here depends on time.

use relive_testing::sandbox::{Run, Sandbox};
use std::fs;

const LIBRARY: &str = include_str!("../../../../guests/patching/library.c");
const LOADER: &str = include_str!("../../../../guests/patching/loader.c");
const MANY_ATOMICS: &str = include_str!("../../../../guests/patching/many_atomics.c");
const POLLING: &str = include_str!("../../../../guests/patching/polling.c");

/// More than linkers emit, as after many runs of `patchelf`.
const SEGMENTS: usize = 40;

/// A sandbox with `loader`, and a `library.so` that has `count` sites of each kind and `padding` more bytes of code.
fn sandbox_with(count: usize, padding: usize, flags: &[&str]) -> Sandbox {
    let sandbox = Sandbox::new();
    sandbox.build("loader", LOADER);
    let [count, padding] = [format!("-DCOUNT={count}"), format!("-DPADDING={padding}")];
    sandbox.build_with("library.so", LIBRARY, &[&["-O2", "-shared", "-fPIC", &count, &padding], flags].concat());
    sandbox
}

/// Records the loader at `level`, and checks that a replay prints the same.
fn record_and_replay(sandbox: &Sandbox, level: &str, libraries: &[&str]) -> Run {
    let recorded = sandbox.relive([&["record", "--level", level, "--", "./loader"], libraries].concat());
    assert_eq!(recorded.status, Some(0), "{recorded:?}");
    let replayed = sandbox.relive(["replay"]);
    assert_eq!((replayed.status, &replayed.stdout), (Some(0), &recorded.stdout), "{replayed:?}");
    recorded
}

fn counts(run: &Run) -> &str {
    run.stdout.lines().next().unwrap_or_default()
}

#[test]
fn a_large_library_gets_jumps() {
    let sandbox = sandbox_with(1, 20 << 20, &[]);
    for scan in ["made", "cached"] {
        let recorded = record_and_replay(&sandbox, "preloaded", &["./library.so"]);
        assert_eq!(counts(&recorded), "slow: 0 spins, 0 counters, 0 calls; exchanged: 1", "the scan is {scan}");
    }
}

#[test]
fn a_thread_that_polls_the_counter_soon_lets_another_run() {
    let sandbox = Sandbox::new();
    sandbox.build("loader", POLLING);
    let reads: u64 = counts(&record_and_replay(&sandbox, "preloaded", &[])).parse().unwrap();
    // The longest slice has two million ticks, and would have as many reads if they did not shorten it.
    assert!((1..10_000).contains(&reads), "a wait takes {reads} reads");
}

#[test]
fn thousands_of_instructions_get_jumps() {
    let recorded = record_and_replay(&sandbox_with(2000, 0, &[]), "preloaded", &["./library.so"]);
    assert_eq!(counts(&recorded), "slow: 0 spins, 0 counters, 0 calls; exchanged: 1");
}

#[test]
fn a_library_with_many_segments_gets_jumps() {
    let starts: Vec<String> =
        (1..=SEGMENTS).map(|index| format!("-Wl,--section-start=.part{index}={:#x}", index << 20)).collect();
    let segments = format!("-DSEGMENTS={SEGMENTS}");
    let flags: Vec<&str> = starts.iter().chain([&segments]).map(String::as_str).collect();
    let sandbox = sandbox_with(1, 0, &flags);
    let headers = sandbox.shell("readelf --segments --wide library.so").stdout;
    assert!(headers.matches(" LOAD ").count() > SEGMENTS, "{headers}");
    let recorded = record_and_replay(&sandbox, "preloaded", &["./library.so"]);
    assert_eq!(counts(&recorded), "slow: 0 spins, 0 counters, 0 calls; exchanged: 1");
}

#[test]
fn a_program_at_a_fixed_address_has_room_for_all_its_stubs() {
    let sandbox = Sandbox::new();
    sandbox.build_with("loader", MANY_ATOMICS, &["-no-pie"]);
    assert_eq!(counts(&record_and_replay(&sandbox, "atomics", &[])), "40000 increments, 0 without a jump");
}

#[test(full)]
fn counter_reads_beyond_the_table_are_recorded() {
    let recorded = record_and_replay(&sandbox_with(17_000, 0, &[]), "atomics", &["./library.so"]);
    assert!(recorded.stderr.contains("too many instructions like rdtsc"), "{recorded:?}");
}

#[test(full)]
fn hundreds_of_libraries_have_their_atomics_patched() {
    let sandbox = sandbox_with(1, 0, &[]);
    let names: Vec<String> = (0..600).map(|index| format!("./library{index}.so")).collect();
    for name in &names {
        fs::copy(sandbox.path("library.so"), sandbox.path(name)).unwrap();
    }
    let recorded = record_and_replay(&sandbox, "atomics", &names.iter().map(String::as_str).collect::<Vec<_>>());
    assert!(counts(&recorded).ends_with(" 0 counters, 0 calls; exchanged: 600"), "{recorded:?}");
}
