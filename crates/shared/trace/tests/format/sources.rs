//! Tests each thread's edge sources against a brute-force set of all timestamps that some event depends on.

use crate::model::{Model, Op, sample};
use proptest::prelude::*;
use relive_order::Kind;
use relive_trace::edge_sources::{Sources, find};
use relive_trace::record::{Decoder, Record, possible_gaps, short_dependency};
use relive_trace::recording::Recording;
use std::collections::BTreeSet;

fn steps() -> impl Strategy<Value = Vec<(usize, Op)>> {
    let events =
        |counts| (0..5usize, counts).prop_map(|(object, count)| Op::Events { object, kind: Kind::Lock, count });
    let op = prop_oneof![
        6 => events(1..9u16),
        1 => events(200..700u16),
        2 => (0..80u64).prop_map(|gap| Op::Note(Record::Dependency { gap })),
        1 => (1..80u64).prop_map(|gap| Op::Note(Record::Older { gap })),
        1 => any::<bool>().prop_map(|fork| Op::Create { fork }),
    ];
    proptest::collection::vec((any::<usize>(), op), 0..80)
}

fn dependency_times(recording: &Recording) -> BTreeSet<u64> {
    let mut times = BTreeSet::new();
    for thread in recording.threads() {
        let mut older = 0;
        for entry in thread.entries() {
            let (from, gaps) = match entry.record {
                Record::Dependency { gap: 0 } => (entry.clock, 0..4),
                Record::Dependency { gap: 4 } => (entry.clock, 4..16),
                Record::Dependency { gap } => (entry.clock, gap..gap + 1),
                Record::ClockJump { extra } => (entry.clock + extra, older..std::mem::take(&mut older) + 1),
                Record::Older { gap } => {
                    older = gap;
                    continue;
                }
                _ => continue,
            };
            times.extend(gaps.filter_map(|gap| from.checked_sub(gap)));
        }
    }
    times
}

proptest! {
    #[test]
    fn sources_match_dependencies_and_are_at_most_255_apart(steps in steps()) {
        let recording = Model::run(&steps).recording();
        let (found, dependency_times) = (find(&recording).unwrap(), dependency_times(&recording));
        for thread in recording.threads() {
            let (mut sources, mut since) = (Sources::new(&found[thread.index as usize]), 0);
            for event in thread.events() {
                since += 1;
                let is_one = dependency_times.contains(&event.time) || since == 255 || event.number + 1 == thread.events;
                prop_assert_eq!(sources.has(event.number), is_one, "{:?}", event);
                if is_one {
                    since = 0;
                }
            }
            prop_assert!(sources.has(thread.events + 1));
        }
    }

    #[test]
    fn a_stored_gap_covers_the_real_gap(steps in 0..140u64, gap in 0..300u64) {
        let before_format_19 = match gap { 0..4 => 0, 4..16 => 4, _ => gap };
        prop_assert!(possible_gaps(before_format_19).contains(&gap) && possible_gaps(gap).contains(&gap));
        if let Some((bytes, count)) = short_dependency(steps, gap) {
            let mut decoder = Decoder::new(&bytes[..count as usize]);
            prop_assert_eq!(decoder.next_record(), Ok(Some((steps, Record::Dependency { gap }))));
            prop_assert_eq!(decoder.remaining(), 0);
        }
    }
}

#[test]
fn no_sources_are_found_if_dependencies_are_partial() {
    let mut model = sample();
    assert!(find(&model.recording()).is_some());
    model.step(0, &Op::Note(Record::DepsPartial));
    assert_eq!(find(&model.recording()), None);
}
