//! Tests leases: they lose no race, and a frame that is shared with proper synchronisation causes no misspeculation.

use super::detect::{Detect, detect_leasing};
use super::execution::{Event, What, execute, scripts};
use super::shadow::EligibleLines;
use super::sticky_reads::{CELLS, LOW_THRESHOLDS, events, judge_exact_lines};
use crate::Kind;
use proptest::prelude::*;
use std::vec;
use std::vec::Vec;

/// `thread` writes to the first two lines `times` times, each time under a private mutex.
fn writes(thread: u32, times: usize) -> Vec<Event> {
    let round = [What::Lock(99), What::Write(60..68), What::Unlock(99)].map(|what| (thread, what));
    events(&vec![round; times].concat())
}

fn found(events: &[Event], eligible: EligibleLines) -> Detect {
    let found = detect_leasing(CELLS, events, Some(LOW_THRESHOLDS), eligible);
    assert!(found.leased > 0, "a lease was taken");
    found
}

proptest! {
    #![proptest_config(super::cases(3000))]

    #[test]
    fn results_match_the_oracle_outside_misspeculated_lines(script in scripts(160), frees in any::<bool>()) {
        // The first thread already has leases when others start. Later, frames become live and dead in turn.
        let events = [writes(0, 6), execute(&script, frees)].concat();
        let eligible: EligibleLines = |segment| 0..if segment.time() < 8 { 3 } else { segment.time() / 2 % 4 };
        judge_exact_lines(&events, &found(&events, eligible))?;
    }
}

/// The second thread writes in six segments, then `rest` runs. Its lines are a live frame from segment `LIVES` on.
fn after_leases<const LIVES: u64>(rest: &[(u32, What)]) -> Detect {
    let all = [events(&[(0, What::Create(1))]), writes(1, 6), events(rest)].concat();
    found(&all, |segment| 0..if segment.time() < LIVES { 2 } else { 0 })
}

#[test]
fn any_access_to_a_leased_dead_frame_is_misspeculated() {
    let found = after_leases::<99>(&[(1, What::Post(5)), (0, What::Wait(5)), (0, What::Read(0..1))]);
    assert_eq!(Vec::from_iter(found.misspeculated), [0]);
}

#[test]
fn a_properly_shared_frame_is_exact() {
    let found = after_leases::<7>(&[(1, What::Post(5)), (0, What::Wait(5)), (0, What::Write(60..68))]);
    assert!(found.misspeculated.is_empty() && found.races.is_empty());
}

#[test]
fn an_access_unordered_with_a_lease_end_is_misspeculated() {
    let rest = [(0, What::Lock(99)), (1, What::Write(0..8)), (1, What::Post(5)), (0, What::Read(0..8))];
    assert_eq!(Vec::from_iter(after_leases::<7>(&rest).misspeculated), [0]);
}

#[test]
fn the_end_of_a_thread_is_that_of_its_leases() {
    let found =
        after_leases::<99>(&[(1, What::End), (0, What::Join(1)), (0, What::Fresh(0..128)), (0, What::Write(0..8))]);
    assert!(found.misspeculated.is_empty() && found.races.is_empty());
}

#[test]
fn a_freed_or_reset_leased_line_is_misspeculated() {
    assert_eq!(Vec::from_iter(after_leases::<99>(&[(1, What::Free(0..16))]).misspeculated), [0]);
    assert_eq!(Vec::from_iter(after_leases::<99>(&[(0, What::Fresh(64..128))]).misspeculated), [1]);
}

#[test]
fn no_lease_is_taken_beside_an_access_that_may_still_race() {
    let before = events(&[(0, What::Create(1)), (0, What::Read(0..1)), (0, What::Post(5))]);
    let all = [before, writes(1, 6), events(&[(1, What::Write(0..1))])].concat();
    let found = found(&all, |_| 0..2);
    assert!(found.misspeculated.is_empty() && found.races.iter().any(|race| (race.line, race.bytes()) == (0, 1)));
}

#[test]
fn no_lease_is_taken_on_a_sticky_line() {
    let reads = vec![[What::Lock(99), What::Read(0..8), What::Unlock(99)].map(|what| (0, what)); 3].concat();
    let last = events(&[(0, What::Read(0..8)), (1, What::Write(0..1))]);
    let all = [events(&[(0, What::Create(1))]), events(&reads), writes(1, 6), last].concat();
    let found = found(&all, |_| 0..2);
    assert!(found.sticky_count > 0 && found.misspeculated.contains(&0));
}

#[test]
fn no_lease_is_taken_on_freed_bytes() {
    let all = [events(&[(0, What::Free(0..16))]), writes(0, 6), events(&[(0, What::Write(0..1))])].concat();
    assert!(found(&all, |_| 0..2).races.iter().any(|race| race.kind == Kind::UseAfterFree));
}
