//! Finds the conflicting steps of goroutines that have changed places between two runs.
//!
//! A switch inside Go's scheduler may reorder goroutines much later, and others than the first one that it delays.

use super::steps::{Step, Steps};
use rustc_hash::{FxHashMap, FxHashSet};

/// What identifies a step in both runs, whose addresses may differ: its actor, its instruction and the count of that.
type Key = (u32, u64, u32);

/// The indices of two such steps in each run. One run may lack the step that is overtaken.
pub(super) type Swap = [Vec<usize>; 2];

fn keys(run: &Steps) -> Vec<Key> {
    let mut counts = FxHashMap::default();
    let key = |step: &Step| {
        let ip = step.at.filter(|_| step.is_access()).map_or(0, |at| at.ip);
        (step.actor, ip, *counts.entry((step.actor, ip)).and_modify(|count| *count += 1).or_insert(0))
    };
    run.all.iter().map(key).collect()
}

/// Each access after the last one that it conflicts with, if that is another actor's.
fn conflicts(run: &Steps) -> Vec<[usize; 2]> {
    let mut last_change = FxHashMap::default();
    let mut last_reads: FxHashMap<u64, FxHashMap<u32, usize>> = FxHashMap::default();
    let mut pairs = Vec::new();
    for (index, step) in run.all.iter().enumerate().filter(|(_, step)| step.is_access()) {
        let mut earlier: Vec<usize> = last_change.get(&step.bytes.start).copied().into_iter().collect();
        if step.changes() {
            earlier.extend(last_reads.remove(&step.bytes.start).unwrap_or_default().into_values());
            last_change.insert(step.bytes.start, index);
        } else {
            last_reads.entry(step.bytes.start).or_default().insert(step.actor, index);
        }
        pairs.extend(earlier.into_iter().filter(|&it| run.all[it].actor != step.actor).max().map(|it| [it, index]));
    }
    pairs
}

/// The first swap of each pair of instructions of two actors. The earliest come first, as later ones may follow from them.
pub(super) fn all(runs: &[Steps; 2]) -> Vec<Swap> {
    let keys = runs.each_ref().map(keys);
    let mut seen = FxHashSet::default();
    let mut swaps = Vec::new();
    for (own, other) in [(0, 1), (1, 0)] {
        let twins: FxHashMap<Key, usize> = keys[other].iter().copied().zip(0..).collect();
        for pair in conflicts(&runs[own]) {
            let [first, Some(second)] = pair.map(|index| twins.get(&keys[own][index]).copied()) else { continue };
            let mut instructions = pair.map(|index| keys[own][index]).map(|(actor, ip, _)| (actor, ip));
            instructions.sort_unstable();
            if first.is_none_or(|first| second < first) && seen.insert(instructions) {
                let mut swap = Swap::default();
                swap[own].extend(pair);
                swap[other].extend([second].into_iter().chain(first));
                swaps.push(swap);
            }
        }
    }
    swaps.sort_by_key(|swap| swap[0][0]);
    swaps
}

#[cfg(test)]
mod tests {
    use super::super::steps::{Instant, Step, Steps};
    use relive_eventlog::Op;

    /// A step is an actor, `r` or `w`, and a variable. The variables lie after `base`.
    fn run(steps: &str, base: u64) -> Steps {
        let step = |text: &str| {
            let &[actor, access, variable] = text.as_bytes() else { panic!("{text}") };
            let at =
                Some(Instant { ticket: 0, ticks: 0, ip: u16::from_le_bytes([access, variable]).into(), goroutine: 0 });
            let op = if access == b'r' { Op::Read } else { Op::Write };
            let start = base + 8 * u64::from(variable);
            Step { thread: 0, actor: actor.into(), at, op, bytes: start..start + 8, detail: 0, site: 0, events: 0 }
        };
        Steps { all: steps.split(' ').map(step).collect(), ..Steps::default() }
    }

    #[test]
    fn only_conflicts_in_another_order_are_swaps() {
        let swaps = |failing, passing| format!("{:?}", super::all(&[run(failing, 0), run(passing, 4096)]));
        assert_eq!(swaps("1wx 2rx 3rx", "1wx 3rx 2rx"), "[]");
        assert_eq!(swaps("1wy 2wx 3rx", "3rx 1wy 2wx"), "[[[1, 2], [0, 2]]]");
        assert_eq!(swaps("1rx", "2wx 1rx"), "[[[0], [0, 1]]]");
    }
}
