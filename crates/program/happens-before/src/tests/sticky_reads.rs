//! Tests sticky reads: results are exact outside misspeculated lines, and a line is misspeculated only if it may have
//! been read.

use super::detect::{Detect, detect, detect_sticky};
use super::execution::{Event, What, execute, scripts};
use super::oracle::{Oracle, Touch};
use super::random::{bytes_of, judge_pairs};
use crate::{Kind, StickyThresholds};
use proptest::prelude::*;
use std::collections::BTreeSet;
use std::vec;
use std::vec::Vec;

/// Thresholds low enough that short executions have sticky reads.
pub(super) const LOW_THRESHOLDS: StickyThresholds =
    StickyThresholds { reads_min: 1, gap_max: 8, period_segments: 5, sampling_segments: 3 };
pub(super) const CELLS: usize = 128;

fn judge(events: &[Event]) -> Result<(), TestCaseError> {
    judge_exact_lines(events, &detect_sticky(CELLS, events, Some(LOW_THRESHOLDS)))
}

/// Checks that every report is confirmed by the oracle, and that nothing is missed outside misspeculated lines.
pub(super) fn judge_exact_lines(events: &[Event], found: &Detect) -> Result<(), TestCaseError> {
    let oracle = Oracle::new(events);
    let same = |kinds: fn(Kind) -> bool, wanted: BTreeSet<u64>| {
        let reported = bytes_of(&found.races, kinds);
        let missed = wanted.difference(&reported).filter(|byte| !found.misspeculated.contains(&(*byte / 64))).count();
        prop_assert!(
            reported.is_subset(&wanted) && missed == 0,
            "{reported:?} of {wanted:?}, redo {:?}",
            found.misspeculated
        );
        Ok(())
    };
    same(Kind::is_race, oracle.racing())?;
    same(|kind| kind == Kind::UseAfterFree, oracle.after_free(Touch::Write))?;
    same(|kind| kind == Kind::DoubleFree, oracle.after_free(Touch::Free))?;
    judge_pairs(events, found, &oracle)
}

proptest! {
    #![proptest_config(super::cases(3000))]

    #[test]
    fn results_match_the_oracle_outside_misspeculated_lines(script in scripts(240)) {
        judge(&execute(&script, false))?;
    }

    #[test]
    fn results_match_the_oracle_with_frees(script in scripts(160)) {
        judge(&execute(&script, true))?;
    }
}

/// Builds an execution from (thread, action) pairs.
pub(super) fn events(all: &[(u32, What)]) -> Vec<Event> {
    all.iter().map(|(thread, what)| Event { thread: *thread, what: what.clone() }).collect()
}

/// Two threads. The second reads one line repeatedly, with a mutex around each read.
fn reader(times: usize) -> Vec<(u32, What)> {
    let mut all = vec![(0, What::Write(0..8)), (0, What::Create(1))];
    for _ in 0..times {
        all.extend([(1, What::Lock(0)), (1, What::Read(0..8)), (1, What::Unlock(0))]);
    }
    all
}

fn of(all: &[(u32, What)]) -> (Detect, bool) {
    let events = events(all);
    let races = !detect(&events).races.is_empty();
    (detect_sticky(CELLS, &events, Some(LOW_THRESHOLDS)), races)
}

#[test]
fn repeated_reads_become_sticky() {
    let (found, races) = of(&reader(12));
    assert!(found.sticky_count > 0 && found.misspeculated.is_empty() && !races);
}

#[test]
fn a_write_during_a_sticky_read_is_misspeculated() {
    let locked = [(0, What::Lock(0)), (0, What::Write(0..8)), (0, What::Unlock(0))];
    let (found, races) = of(&[reader(12), locked.to_vec()].concat());
    assert!(found.races.is_empty() && !races && found.misspeculated.contains(&0), "the reader may be reading");
    let (found, races) = of(&[reader(12), vec![(0, What::Write(0..8))]].concat());
    assert!(races && (!found.races.is_empty() || found.misspeculated.contains(&0)));
}

#[test]
fn a_write_after_closed_reads_is_exact() {
    let ends = [(1, What::End), (0, What::Join(1)), (0, What::Write(0..8))];
    let (found, races) = of(&[reader(12), ends.to_vec()].concat());
    assert!(found.sticky_count > 0 && found.misspeculated.is_empty() && found.races.is_empty() && !races);
    // Writes to other bytes of the line do not matter.
    let (found, _) = of(&[reader(12), vec![(0, What::Write(8..64))]].concat());
    assert!(found.misspeculated.is_empty() && found.races.is_empty());
}

#[test]
fn further_bytes_of_the_line_and_writes_to_it_are_seen() {
    let more = [(1, What::Read(8..12)), (0, What::Write(10..11))];
    let (found, races) = of(&[reader(12), more.to_vec()].concat());
    assert!(races && (!found.races.is_empty() || found.misspeculated.contains(&0)));
    let more = [(1, What::Write(0..1)), (0, What::Write(0..1))];
    let (found, races) = of(&[reader(12), more.to_vec()].concat());
    assert!(races && !found.races.is_empty());
}

/// True if the detector found a race or a misspeculated line.
fn is_suspicious(found: &Detect) -> bool {
    !found.races.is_empty() || !found.misspeculated.is_empty()
}

#[test]
fn further_bytes_become_sticky_too() {
    // The write happens after the first read of those bytes, but is unordered with the second.
    let more = [
        (1, What::Lock(0)),
        (1, What::Read(8..12)),
        (1, What::Unlock(0)),
        (0, What::Lock(0)),
        (0, What::Unlock(0)),
        (1, What::Read(8..12)),
        (0, What::Write(8..9)),
    ];
    let (found, races) = of(&[reader(12), more.to_vec()].concat());
    assert!(races && is_suspicious(&found));
}

#[test]
fn a_free_by_the_reader_ends_its_sticky_read() {
    let block = 0..16;
    let again =
        [(1, What::Free(block.clone())), (1, What::Fresh(block)), (1, What::Read(0..8)), (0, What::Write(0..8))];
    let (found, races) = of(&[reader(12), again.to_vec()].concat());
    assert!(races && found.races.iter().any(|race| race.kind == Kind::Accesses), "{:?}", found.races);
    assert!(found.misspeculated.is_empty());
}

#[test]
fn reads_of_what_was_there_before_do_not_count() {
    let stops = (0..20).flat_map(|_| [(1, What::Lock(0)), (1, What::Unlock(0))]).collect::<Vec<_>>();
    let closed = [reader(12), stops].concat();
    let (found, _) = of(&[closed.clone(), vec![(0, What::Write(0..8))]].concat());
    assert!(!found.misspeculated.is_empty(), "nothing orders it with the reads");
    let (found, races) = of(&[closed, vec![(0, What::Fresh(0..64)), (0, What::Write(0..8))]].concat());
    assert!(!races && !is_suspicious(&found));
}

#[test]
fn bytes_left_after_a_partial_free_count_as_read() {
    // The reader reads all bytes again in a segment that is unordered with the write, and then frees the first four.
    let gives = [
        (0, What::Lock(0)),
        (0, What::Unlock(0)),
        (1, What::Read(0..8)),
        (1, What::Free(0..4)),
        (0, What::Write(4..8)),
    ];
    let (found, races) = of(&[reader(12), gives.to_vec()].concat());
    assert!(races && is_suspicious(&found), "{:?}", found.races);
}

#[test]
fn reads_of_freed_bytes_do_not_become_sticky() {
    // Only the last read happens after the free, which is a second error of a different kind.
    let frees = [(0, What::Create(2)), (2, What::Lock(1)), (2, What::Free(0..8)), (2, What::Unlock(1))];
    let knows = [(1, What::Lock(1)), (1, What::Unlock(1)), (1, What::Read(0..8))];
    let (found, _) = of(&[reader(0), frees.to_vec(), reader(2)[2..].to_vec(), knows.to_vec()].concat());
    let kinds = |kind| is_suspicious(&found) && found.races.iter().any(|race| race.kind == kind);
    assert!(kinds(Kind::Freed) && kinds(Kind::UseAfterFree), "{:?}", found.races);
}

#[test]
fn a_covering_write_still_checks_sticky_reads() {
    // The writer samples for sticky reads in some segments and takes the fast path in others.
    for idle in 0..LOW_THRESHOLDS.period_segments as usize {
        let locks = vec![[(0, What::Lock(0)), (0, What::Unlock(0))]; idle].concat();
        let write = [(0, What::Lock(0)), (0, What::Write(0..8)), (0, What::Unlock(0))];
        let (found, _) = of(&[&reader(12)[1..], &locks, &write].concat());
        assert!(found.misspeculated.contains(&0), "after {idle} locks");
    }
}

#[test]
fn reduced_sampling_still_finds_sticky_reads() {
    const THRESHOLDS: StickyThresholds =
        StickyThresholds { reads_min: 4, gap_max: 2, period_segments: 16, sampling_segments: 8 };
    let sticky_count = |idle: usize, reading: usize| {
        let locks = vec![[(1, What::Lock(0)), (1, What::Unlock(0))]; idle].concat();
        let mut all = reader(reading);
        all.splice(2..2, locks);
        detect_sticky(CELLS, &events(&all), Some(THRESHOLDS)).sticky_count
    };
    assert!(sticky_count(0, 48) > 0);
    assert_eq!(sticky_count(48, 48), 0);
    assert!(sticky_count(48, 16 * 16) > 0);
}
