//! Tests `relive races` on random programs. It must report a race on each byte that races according to the program's
//! own log, and no pair of lines that does not race.
//!
//! An oracle computes happens-before from the order in which the locks were really taken. `RELIVE_RANDOM_CASES` sets
//! the number of programs and `RELIVE_RANDOM_FIRST` the first seed.

use crate::random_trial;
use relive_testing::seeds;
/// The number of programs without and with `RELIVE_LONG=1`, unless `RELIVE_RANDOM_CASES` is set.
const CASES: u64 = 24;
const CASES_LONG: u64 = 120;
/// The number of programs sampled to check the share that races.
const SAMPLE: u64 = 40;
/// At least this many of the sampled programs must race, and at least this many must not.
const EACH_MIN: usize = 8;

fn races_are_those_of_the_oracle(part: u64) {
    let interpreter = random_trial::interpreter();
    seeds::try_part(part, if relive_testing::long() { CASES_LONG } else { CASES }, |seed| {
        random_trial::check_seed(&interpreter, seed)
    });
}

#[test(full)]
fn races_are_those_of_the_oracle_first_part() {
    races_are_those_of_the_oracle(0);
}

#[test(full)]
fn races_are_those_of_the_oracle_second_part() {
    races_are_those_of_the_oracle(1);
}

#[test(full)]
fn races_are_those_of_the_oracle_third_part() {
    races_are_those_of_the_oracle(2);
}

#[test(full)]
fn races_are_those_of_the_oracle_fourth_part() {
    races_are_those_of_the_oracle(3);
}

/// The random tests would prove little if all programs raced, or none did.
#[test(full)]
fn many_programs_race_and_many_do_not() {
    let interpreter = random_trial::interpreter();
    let races = |seed| match random_trial::expected_natively(&interpreter, seed) {
        Ok(expected) => !expected.bytes.is_empty(),
        Err(cause) => panic!("seed {seed}: {cause}"),
    };
    let racing = (0..SAMPLE).filter(|&seed| races(seed)).count();
    let ordered = SAMPLE as usize - racing;
    assert!(racing >= EACH_MIN && ordered >= EACH_MIN, "{racing} programs race and {ordered} do not");
}
