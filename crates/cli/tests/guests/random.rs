//! Tests with random programs that a replay has the recorded order of effects at every object.
//!
//! Each program is generated from a seed. `RELIVE_RANDOM_CASES` sets the total number of programs and
//! `RELIVE_RANDOM_FIRST` the first seed. A failing program is shrunk, and should then be added to
//! `crates/cli/tests/guests/random/regressions.rs` under the name of the bug that it found.

mod program;
mod regressions;
mod text;
mod trial;
mod walks;

use proptest::strategy::ValueTree;
use relive_testing::harness::compare_runs;
use relive_testing::needs;
use relive_testing::seeds;
use trial::Level;

/// The number of programs without and with `RELIVE_LONG=1`, unless `RELIVE_RANDOM_CASES` is set.
const CASES: u64 = 48;
const CASES_LONG: u64 = 500;
/// The number of programs sampled to check that outcomes vary.
const SAMPLE: u64 = 40;
/// At least this many of the sampled programs must have more than one outcome.
const VARYING_MIN: usize = 20;
/// The number of recordings within which a program must show a second outcome.
const RECORDINGS: usize = 4;

fn replays_keep_the_order(part: u64) {
    let interpreter = trial::interpreter();
    seeds::try_part(part, if relive_testing::long() { CASES_LONG } else { CASES }, |seed| {
        trial::check_seed(&interpreter, seed, Level::Sync)
    });
}

#[test(full)]
fn replays_keep_the_order_first_part() {
    replays_keep_the_order(0);
}

#[test(full)]
fn replays_keep_the_order_second_part() {
    replays_keep_the_order(1);
}

#[test(full)]
fn replays_keep_the_order_third_part() {
    replays_keep_the_order(2);
}

#[test(full)]
fn replays_keep_the_order_fourth_part() {
    replays_keep_the_order(3);
}

#[test(long)]
fn gdb_finds_the_same_states_in_both_directions() {
    needs::GDB.require();
    let (interpreter, compared) = (trial::interpreter(), std::cell::Cell::new(0));
    for (part, level) in [(0, Level::Serial), (1, Level::Chaos)] {
        seeds::try_part(part, if relive_testing::long() { CASES_LONG } else { CASES / 3 }, |seed| {
            walks::walk(&interpreter, seed, level).map(|states| compared.set(compared.get() + states))
        });
    }
    assert!(compared.get() > 0, "no program has called `mine`");
}

fn racy_programs_replay(parts: [u64; 2], level: Level) {
    let interpreter = trial::interpreter();
    for part in parts {
        let cases = if relive_testing::long() { CASES_LONG } else { CASES };
        seeds::try_part(part, cases, |seed| trial::check_seed(&interpreter, seed, level));
    }
}

#[test(long)]
fn programs_with_data_races_and_atomics_replay_at_the_serial_level() {
    racy_programs_replay([0, 1], Level::Serial);
}

#[test(full)]
fn programs_with_data_races_and_atomics_replay_under_chaos() {
    racy_programs_replay([2, 3], Level::Chaos);
}

#[test(long)]
fn a_search_never_succeeds_with_other_output() {
    let interpreter = trial::interpreter();
    let wanted = if relive_testing::long() { 200 } else { 12 };
    let texts = (0..).map(|seed| text::with_races(&trial::generated(seed).current(), text::Races::Sparse));
    let mut solved = 0;
    for text in texts.filter(|text| (2..=4).contains(&text.matches("u0,0").count())).take(wanted) {
        let recording = trial::record(&interpreter, &text, Level::Parallel).unwrap_or_else(|it| panic!("{text}\n{it}"));
        let searched = recording.replay(&["--search", "--time=3s"]);
        if searched.stderr.contains("relive: solved") {
            solved += 1;
            for replayed in [searched, recording.replay(&[])] {
                assert_eq!(compare_runs(&recording.ended, &replayed), Ok(()), "{text}");
            }
        } else {
            assert_eq!((searched.status, &*searched.text()), (Some(125), ""), "{text}\n{}", searched.stderr);
        }
    }
    assert!(solved > 0, "no search has succeeded");
}

/// A deterministic program would replay correctly without any recording, and so would prove nothing.
#[test(long)]
fn many_programs_have_more_than_one_outcome() {
    let interpreter = trial::interpreter();
    let varies = |seed: &u64| {
        let text = text::text(&trial::generated(*seed).current(), false);
        let outcome = || trial::record(&interpreter, &text, Level::Sync).map(|recording| recording.ended.stdout);
        let first = outcome().unwrap_or_else(|cause| panic!("seed {seed}, program {text}\n{cause}"));
        (1..RECORDINGS).any(|_| outcome().is_ok_and(|next| next != first))
    };
    let varying = (0..SAMPLE).filter(varies).count();
    assert!(varying >= VARYING_MIN, "{varying} of {SAMPLE} programs have more than one outcome");
}
