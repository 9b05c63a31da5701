//! Merges races that have the same pair of source locations and the same variable.
//!
//! A location is the function, file and line of the innermost two frames outside system libraries. So a helper that is
//! called from two lines gives two races, and a loop or a `memcpy` gives one. A frame without a line uses its module
//! and offset. The variable is the whole variable, so all elements of an array give one race. Unnamed objects such as
//! heap blocks are distinguished only by location. Suppressed races are never merged with unsuppressed ones.
//!
//! A variable that the threads of an OpenMP region share gives one race, wherever they use it.

use super::Race;
use crate::raw::{AccessKind, Certainty, RaceKind};
use relive_debuginfo::frames::identifying_frames;
use relive_debuginfo::names::Frame;
use std::collections::BTreeMap;

type Location = Vec<(Option<String>, String, u64)>;
type Key = (RaceKind, [bool; 2], Option<String>, Option<String>, [Location; 2]);

/// Returns one race for each key, in order of first occurrence. The most certain race represents its group, with the
/// summed counts and all racing bytes. Possible races are never merged with the others, nor undecided ones.
pub(super) fn group(races: Vec<Race>) -> Vec<Race> {
    let mut groups: Vec<Race> = Vec::new();
    let mut known: BTreeMap<Key, usize> = BTreeMap::new();
    for race in races {
        let at = *known.entry(key(&race)).or_insert(groups.len());
        let Some(group) = groups.get_mut(at) else {
            groups.push(race);
            continue;
        };
        let count = group.count.saturating_add(race.count);
        let has_two_writes = group.has_two_writes || race.has_two_writes;
        let mut other_lines = std::mem::take(&mut group.other_lines);
        other_lines.extend(group.source_lines().chain(race.source_lines()));
        let mut lines = std::mem::take(&mut group.lines);
        race.lines.iter().for_each(|(&line, bytes)| *lines.entry(line).or_default() |= bytes);
        if race.certainty < group.certainty {
            *group = race;
        } else if has_atomic_and(&race, AccessKind::Write) && has_atomic_and(group, AccessKind::Read) {
            // Of a plain update, the store shows better than the load that an atomic one is lost.
            *group = Race { certainty: group.certainty, ..race };
        }
        other_lines.retain(|line| group.source_lines().all(|shown| shown != *line));
        (group.count, group.lines, group.has_two_writes, group.other_lines) =
            (count, lines, has_two_writes, other_lines);
    }
    groups
}

fn has_atomic_and(race: &Race, other: AccessKind) -> bool {
    [AccessKind::AtomicWrite, other].iter().all(|&kind| race.accesses.iter().any(|access| access.kind == kind))
}

fn key(race: &Race) -> Key {
    let mut locations = race.stacks().map(location);
    locations.sort();
    let variable = race.object.variable().map(str::to_owned);
    if let Some(shared) = race.shared_variable() {
        locations = [vec![shared.identity], Vec::new()];
    }
    let class = [race.certainty == Certainty::PossibleAtomic, race.to_decide.is_some()];
    (race.kind, class, race.suppressed.clone(), variable, locations)
}

fn location(stack: &[Frame]) -> Location {
    let location = |frame: &Frame| match (&frame.file, frame.line) {
        (Some(file), Some(line)) => (frame.function.clone(), file.clone(), line.into()),
        _ => (frame.function.clone(), frame.module.clone().unwrap_or_default(), frame.offset),
    };
    identifying_frames(stack).map(location).collect()
}
