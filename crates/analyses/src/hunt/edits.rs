//! The operations on lists of turns with which a schedule is shrunk.

use relive_trace::script::Turn;
use std::collections::{BTreeMap, BTreeSet};

/// Names a scheduler in every recording: by its process's key, or `None` for that of the processes that share memory.
pub(super) type Domain = Option<u64>;

/// Splits a log by scheduler. Of several processes with one key, the last counts.
pub(super) fn by_domain(log: &[Turn]) -> BTreeMap<Domain, Vec<Turn>> {
    let sharing: BTreeSet<u32> = log.iter().filter(|turn| turn.is_shared).map(|turn| turn.process).collect();
    let last: BTreeMap<u64, u32> = log.iter().map(|turn| (turn.process_key, turn.process)).collect();
    let mut domains: BTreeMap<Domain, Vec<Turn>> = BTreeMap::new();
    for turn in log.iter().filter(|turn| last[&turn.process_key] == turn.process) {
        let turns = domains.entry((!sharing.contains(&turn.process)).then_some(turn.process_key)).or_default();
        match turns.last_mut() {
            // The thread was chosen again, so that was no switch.
            Some(before) if before.thread_key == turn.thread_key && before.preemption.is_some() => {
                *before = Turn { waited_ns: before.waited_ns, ..*turn };
            }
            _ => turns.push(*turn),
        }
    }
    domains
}

/// The indices of the turns that end with a preemption.
pub(super) fn preemptions(turns: &[Turn]) -> Vec<usize> {
    (0..turns.len()).filter(|&index| turns[index].preemption.is_some()).collect()
}

/// Removes the preemptions of the turns with these sorted indices: each thread goes on with its next turn at once.
pub(super) fn continued(turns: &[Turn], removed: &[usize]) -> Vec<Turn> {
    let mut script: Vec<Turn> = Vec::new();
    let mut open: BTreeMap<u64, usize> = BTreeMap::new();
    for (index, turn) in turns.iter().enumerate() {
        let at = open.remove(&turn.thread_key).unwrap_or(script.len());
        if at == script.len() {
            script.push(*turn);
        }
        script[at].preemption = turn.preemption;
        if removed.binary_search(&index).is_ok() {
            script[at].preemption = None;
            open.insert(turn.thread_key, at);
        }
    }
    script
}

/// Removes them the other way: each of those turns waits for its thread's next one.
pub(super) fn postponed(turns: &[Turn], removed: &[usize]) -> Vec<Turn> {
    (0..turns.len()).filter(|index| removed.binary_search(index).is_err()).map(|index| turns[index]).collect()
}

/// The index of the last turn that two schedules begin alike. They differ in where it ends, or in which thread follows.
pub(super) fn last_common(one: &[Turn], other: &[Turn]) -> Option<usize> {
    let index =
        one.iter().zip(other).position(|(a, b)| (a.thread_key, a.preemption) != (b.thread_key, b.preemption))?;
    if one[index].thread_key == other[index].thread_key { Some(index) } else { index.checked_sub(1) }
}

#[cfg(test)]
mod tests {
    use super::{Turn, by_domain, continued, last_common, postponed};
    use relive_trace::script::Preemption;

    /// A letter is a thread, and a digit after it is where it is preempted.
    fn turns(text: &str) -> Vec<Turn> {
        let turn = |word: &[u8]| Turn {
            thread_key: word[0].into(),
            preemption: word.get(1).map(|&ip| Preemption { ip: ip.into(), ..Preemption::default() }),
            ..Turn::default()
        };
        text.split(' ').map(str::as_bytes).map(turn).collect()
    }

    #[test]
    fn a_preemption_is_removed_in_either_direction() {
        let schedule = turns("a1 b1 a2 b a3 c");
        assert_eq!(continued(&schedule, &[0]), turns("a2 b1 b a3 c"));
        assert_eq!(continued(&schedule, &[0, 2, 4]), turns("a b1 b c"));
        assert_eq!(postponed(&schedule, &[0, 4]), turns("b1 a2 b c"));
        assert_eq!(by_domain(&turns("a2 b1 b b a3"))[&Some(0)], turns("a2 b b a3"));
    }

    #[test]
    fn schedules_differ_in_the_end_of_a_turn_or_in_the_next_thread() {
        let common = |other| last_common(&turns("a b1 c b"), &turns(other));
        assert_eq!(["a b c", "a c b", "a b1 c b"].map(common), [Some(1), Some(0), None]);
    }
}
