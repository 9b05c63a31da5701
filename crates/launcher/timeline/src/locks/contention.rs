//! Measures for how long threads wait for each lock.
//!
//! The timeline keeps the recorded order, so a thread can wait for a lock that is free but next goes to another thread.
//! That is no contention. A wait counts only while some thread holds the lock.

use super::{Contention, Object, Stack};
use crate::holds::Holds;
use crate::model::{Kind, Timeline};
use crate::schedule::Schedule;
use rustc_hash::FxHashMap;

const SHOWN_MAX: usize = 10;

#[derive(Default)]
struct Uses {
    /// The start and end of each critical section.
    sections: Vec<(u64, u64)>,
    /// The lock events that another thread has delayed.
    delayed: Vec<u32>,
}

pub(super) fn most_contended(timeline: &Timeline, schedule: &Schedule) -> Vec<Contention> {
    let mut locks: FxHashMap<u32, Uses> = FxHashMap::default();
    for track in &timeline.tracks {
        let mut holds = Holds::default();
        for &index in &track.events {
            let event = timeline.event(index);
            if let Some(taken) = holds.apply(timeline, index) {
                locks.entry(event.object).or_default().sections.push((schedule.end(taken), schedule.end(index)));
            } else if matches!(event.kind, Kind::Lock | Kind::ReadLock)
                && schedule.delayed_by(timeline, index).is_some()
            {
                locks.entry(event.object).or_default().delayed.push(index);
            }
        }
    }
    let measured = locks.into_iter().filter_map(|(object, uses)| Some((measure(timeline, schedule, uses)?, object)));
    let mut all: Vec<(Measured, u32)> = measured.collect();
    all.sort_by_key(|(measured, object)| (std::cmp::Reverse(measured.wait_ns), *object));
    let describe = |(Measured { acquisitions, contended, wait_ns, hold_ns, worst }, object)| {
        let (object, stack) = (Object::of(timeline, object), Stack::of(timeline, worst));
        Contention { object, acquisitions, contended, wait_ns, hold_ns, stack }
    };
    all.into_iter().take(SHOWN_MAX).map(describe).collect()
}

struct Measured {
    acquisitions: u64,
    contended: u64,
    wait_ns: u64,
    hold_ns: u64,
    /// A lock event at the place with the longest waits.
    worst: u32,
}

/// `None` if no thread has waited for the lock.
fn measure(timeline: &Timeline, schedule: &Schedule, Uses { mut sections, delayed }: Uses) -> Option<Measured> {
    delayed.first()?;
    let acquisitions = sections.len() as u64;
    sections.sort_unstable();
    // The sections of readers overlap.
    sections.dedup_by(|next, kept| {
        let overlaps = next.0 < kept.1;
        kept.1 = if overlaps { kept.1.max(next.1) } else { kept.1 };
        overlaps
    });
    let add = |sum: &mut u64, &(start, end): &(u64, u64)| {
        *sum += end - start;
        Some(*sum)
    };
    let held_after: Vec<u64> = sections.iter().scan(0, add).collect();
    let held_until = |time: u64| {
        let last = sections.partition_point(|section| section.0 < time).checked_sub(1);
        last.map_or(0, |last| held_after[last] - sections[last].1.saturating_sub(time))
    };
    let (mut contended, mut by_place) = (0, FxHashMap::<u32, (u64, u32)>::default());
    for event in delayed {
        let waited = held_until(schedule.end(event)) - held_until(schedule.start(event));
        contended += u64::from(waited > 0);
        by_place.entry(timeline.names.place_index(timeline.event(event).site)).or_insert((0, event)).0 += waited;
    }
    let (wait_ns, &(_, worst)) = (by_place.values().map(|place| place.0).sum(), by_place.values().max()?);
    (contended > 0).then(|| Measured { acquisitions, contended, wait_ns, hold_ns: held_until(u64::MAX), worst })
}
