//! Tests `relive races` on random programs with plain and atomic accesses in all memory orders, with and without OpenMP.
//!
//! It must name exactly the variables that race. `ThreadSanitizer` runs those with POSIX threads too, and must find no race
//! that the generator does not know. `RELIVE_RANDOM_CASES` sets the number of programs and `RELIVE_RANDOM_FIRST` the first seed.

use crate::atomic_program::AtomicProgram;
use relive_testing::site::Site;
use relive_testing::{needs, seeds};
use serde_json::Value;
use std::collections::BTreeSet;

/// The number of programs without and with `RELIVE_LONG=1`.
const CASES: u64 = 32;
const CASES_LONG: u64 = 400;
const BUILDS: [&str; 5] = ["gcc -O2", "gcc -O0", "clang -O2", "gcc -O1", "clang -O0"];

fn check(seed: u64) -> Result<(), String> {
    let (program, site) = (AtomicProgram::of(seed), Site::new());
    let (expected, source) = (program.racing(), program.source());
    let build = BUILDS[(seed / 2) as usize % BUILDS.len()];
    let library = if program.is_openmp { "-fopenmp" } else { "-pthread" };
    site.write("p.c", &source);
    site.run(&format!("{build} -g {library} p.c -o p")).expect_code(0);
    let ended = site.run("relive races -q --json --live --level serial -- ./p");
    let report: Value = serde_json::from_slice(&ended.stdout).map_err(|_| ended.stderr.clone())?;
    let races = report["races"].as_array().ok_or("no list of races")?;
    let found: BTreeSet<&str> = races.iter().filter_map(|race| race["object"]["name"].as_str()).collect();
    let status = if expected.is_empty() { 0 } else { 66 };
    if found != expected || ended.code != status {
        let is = ended.code;
        return Err(format!("seed {seed}, {build}: {found:?} ({is}) in place of {expected:?}\n{source}"));
    }
    if program.is_openmp {
        return Ok(());
    }
    let sanitized =
        site.run("gcc -g -O1 -fsanitize=thread p.c -o tsan && TSAN_OPTIONS=atexit_sleep_ms=0 setarch -R ./tsan");
    let expected = program.racing_for_sanitizer();
    let names = sanitized.stderr.split("Location is global '").skip(1).filter_map(|rest| rest.split('\'').next());
    match names.into_iter().find(|name| !expected.contains(name)) {
        Some(name) => Err(format!("seed {seed}: ThreadSanitizer finds a race on {name}\n{source}")),
        None if expected.is_empty() && sanitized.code != 0 => Err(sanitized.stderr.clone()),
        None => Ok(()),
    }
}

fn races_are_those_of_c11(part: u64) {
    needs::CLANG.require();
    needs::SANITIZERS.require();
    seeds::try_part(part, if relive_testing::long() { CASES_LONG } else { CASES }, check);
}

#[test(full)]
fn races_are_those_of_c11_first_part() {
    races_are_those_of_c11(0);
}

#[test(full)]
fn races_are_those_of_c11_second_part() {
    races_are_those_of_c11(1);
}

#[test(full)]
fn races_are_those_of_c11_third_part() {
    races_are_those_of_c11(2);
}

#[test(full)]
fn races_are_those_of_c11_fourth_part() {
    races_are_those_of_c11(3);
}

#[test]
fn many_programs_race_and_many_do_not() {
    let racing = (0..100).filter(|&seed| !AtomicProgram::of(seed).racing().is_empty()).count();
    assert!((20..=80).contains(&racing), "{racing} of 100 programs race");
}
