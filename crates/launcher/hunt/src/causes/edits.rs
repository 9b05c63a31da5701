//! The operations on lists of thread runs with which a schedule is shrunk.

use relive_trace::script::ThreadRun;
use std::collections::{BTreeMap, BTreeSet};

/// Names a scheduler in every recording: by its process's key, or `None` for that of the processes that share memory.
pub(crate) type Domain = Option<u64>;

/// Splits a log by scheduler. Of several processes with one key, the last counts.
pub(crate) fn by_domain(log: &[ThreadRun]) -> BTreeMap<Domain, Vec<ThreadRun>> {
    let sharing: BTreeSet<u32> =
        log.iter().filter(|thread_run| thread_run.is_shared).map(|thread_run| thread_run.process).collect();
    let last: BTreeMap<u64, u32> = log.iter().map(|thread_run| (thread_run.process_key, thread_run.process)).collect();
    let mut domains: BTreeMap<Domain, Vec<ThreadRun>> = BTreeMap::new();
    let mut previous: BTreeMap<u64, &ThreadRun> = BTreeMap::new();
    for thread_run in log.iter().filter(|thread_run| last[&thread_run.process_key] == thread_run.process) {
        if previous.insert(thread_run.thread_key, thread_run).is_some_and(|before| is_empty(thread_run, before)) {
            continue;
        }
        let thread_runs =
            domains.entry((!sharing.contains(&thread_run.process)).then_some(thread_run.process_key)).or_default();
        match thread_runs.last_mut() {
            // The thread was chosen again, so that was no switch.
            Some(before) if before.thread_key == thread_run.thread_key && before.preemption.is_some() => {
                *before = ThreadRun { waited_ns: before.waited_ns, ..*thread_run };
            }
            _ => thread_runs.push(*thread_run),
        }
    }
    domains
}

/// Whether the thread has done nothing since its thread run `before`. A strategy can preempt a thread twice before one
/// instruction. A script cannot, and would make the second preemption after that instruction.
fn is_empty(thread_run: &ThreadRun, before: &ThreadRun) -> bool {
    let drains_stores = before.window.is_some();
    thread_run.preemption.is_some() && thread_run.preemption == before.preemption && !drains_stores
}

/// The key of the process in `log` that has several threads, and whose number is nearest to `process`.
pub(crate) fn nearest_process(log: &[ThreadRun], process: u32) -> Option<u64> {
    let has_threads = log.iter().filter(|thread_run| thread_run.thread_key != thread_run.process_key);
    has_threads.min_by_key(|thread_run| thread_run.process.abs_diff(process)).map(|thread_run| thread_run.process_key)
}

/// The indices of the thread runs that end with a preemption.
pub(crate) fn preemptions(thread_runs: &[ThreadRun]) -> Vec<usize> {
    (0..thread_runs.len()).filter(|&index| thread_runs[index].preemption.is_some()).collect()
}

/// Removes the preemptions of the thread runs with these sorted indices: each thread goes on with its next thread run at once.
pub(crate) fn continued(thread_runs: &[ThreadRun], removed: &[usize]) -> Vec<ThreadRun> {
    let mut script: Vec<ThreadRun> = Vec::new();
    let mut open: BTreeMap<u64, usize> = BTreeMap::new();
    for (index, thread_run) in thread_runs.iter().enumerate() {
        let at = open.remove(&thread_run.thread_key).unwrap_or(script.len());
        if at == script.len() {
            script.push(*thread_run);
        }
        script[at].preemption = thread_run.preemption;
        script[at].window = thread_run.window;
        if removed.binary_search(&index).is_ok() {
            script[at].preemption = None;
            script[at].window = None;
            open.insert(thread_run.thread_key, at);
        }
    }
    script
}

/// Removes them the other way: each of those thread runs waits for its thread's next one.
pub(crate) fn postponed(thread_runs: &[ThreadRun], removed: &[usize]) -> Vec<ThreadRun> {
    (0..thread_runs.len())
        .filter(|index| removed.binary_search(index).is_err())
        .map(|index| thread_runs[index])
        .collect()
}

/// The last thread run that two schedules begin alike, as an index into each. They differ in where it ends, or in which
/// thread follows.
///
/// With other inputs a thread may wait more often while no other thread runs. Those thread runs are passed over.
pub(crate) fn last_common(one: &[ThreadRun], other: &[ThreadRun]) -> Option<[usize; 2]> {
    let (mut left, mut right) = (0, 0);
    loop {
        let (a, b) = (one.get(left)?, other.get(right)?);
        if a.thread_key == b.thread_key {
            if (a.preemption, a.window) != (b.preemption, b.window) {
                return Some([left, right]);
            }
            (left, right) = (left + 1, right + 1);
            continue;
        }
        let last = [left.checked_sub(1)?, right.checked_sub(1)?];
        let before = &one[last[0]];
        let has_waited_elsewhere = before.preemption.is_none() && before.end != other[last[1]].end;
        if has_waited_elsewhere && a.thread_key == before.thread_key {
            right -= 1;
        } else if has_waited_elsewhere && b.thread_key == before.thread_key {
            left -= 1;
        } else {
            return Some(last);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{ThreadRun, by_domain, continued, last_common, postponed};
    use relive_trace::script::{Preemption, Window};

    /// A letter is a thread, and a digit after it is where it is preempted.
    fn thread_runs(text: &str) -> Vec<ThreadRun> {
        let thread_run = |word: &[u8]| ThreadRun {
            thread_key: word[0].into(),
            preemption: word.get(1).map(|&ip| Preemption { ip: ip.into(), ..Preemption::default() }),
            ..ThreadRun::default()
        };
        text.split(' ').map(str::as_bytes).map(thread_run).collect()
    }

    #[test]
    fn a_preemption_is_removed_in_either_direction() {
        let schedule = thread_runs("a1 b1 a2 b a3 c");
        assert_eq!(continued(&schedule, &[0]), thread_runs("a2 b1 b a3 c"));
        assert_eq!(continued(&schedule, &[0, 2, 4]), thread_runs("a b1 b c"));
        assert_eq!(postponed(&schedule, &[0, 4]), thread_runs("b1 a2 b c"));
        assert_eq!(by_domain(&thread_runs("a2 b1 b b a3"))[&Some(0)], thread_runs("a2 b b a3"));
    }

    #[test]
    fn a_thread_run_without_an_instruction_is_left_out() {
        let script = |log: &[ThreadRun]| by_domain(log).remove(&Some(0)).unwrap();
        assert_eq!(script(&thread_runs("a1 b1 a1 c a2 b")), thread_runs("a1 b1 c a2 b"));
        assert_eq!(script(&thread_runs("a1 b1 a1 b2 a")), thread_runs("a1 b2 a"));
        let mut draining = thread_runs("a1 b1 a1 c");
        draining[0].window = Some(Window::default());
        assert_eq!(script(&draining), draining);
    }

    #[test]
    fn schedules_differ_in_the_end_of_a_thread_run_or_in_the_next_thread() {
        let common = |other| last_common(&thread_runs("a b1 c b"), &thread_runs(other));
        assert_eq!(["a b c", "a c b", "a b1 c b"].map(common), [Some([1, 1]), Some([0, 0]), None]);
    }

    #[test]
    fn a_further_wait_without_a_switch_is_no_difference() {
        let (mut one, other) = (thread_runs("a a a b1 c"), thread_runs("a b c"));
        assert_eq!(last_common(&one, &other), Some([0, 0]), "at the same wait, another thread was chosen");
        (one[0].end, one[1].end, one[2].end) = ([1, 0], [2, 0], [3, 0]);
        assert_eq!([last_common(&one, &other), last_common(&other, &one)], [Some([3, 1]), Some([1, 3])]);
    }
}
