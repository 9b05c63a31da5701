//! Finds the memory and the locks on which a delayed thread conflicts with the threads that overtake it.

use super::steps::{Step, Steps};
use relive_eventlog::Op;
use rustc_hash::FxHashMap;
use std::ops::Range;

/// Of a freed block, this many bytes count.
const BYTES_MAX: usize = 4096;

/// A switch of the failing run, and the thread that runs later because of it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Window {
    switch: usize,
    actor: u32,
    /// The passing run has the opposite order from here on.
    pub(super) is_decisive: bool,
    /// The passing run has the same switch.
    pub(super) is_common: bool,
}

impl Window {
    /// The decisive window, and then the others.
    pub(super) fn all([failing, passing]: &[Steps; 2], decisive: usize) -> Vec<Self> {
        let at = |switch, actor| Self { switch, actor, is_decisive: switch == decisive, is_common: switch < decisive };
        let first = passing.after(decisive).first().map(|step| at(decisive, step.actor));
        let others = failing.switches.iter().enumerate().rev().filter(|&(switch, _)| switch != decisive);
        first.into_iter().chain(others.map(|(switch, &index)| at(switch, failing.all[index].actor))).collect()
    }

    /// For each byte that another thread touches while this one is delayed: whether it changes the byte.
    fn overtaken(self, failing: &Steps) -> FxHashMap<u64, bool> {
        let mut bytes = FxHashMap::default();
        for step in failing.after(self.switch).iter().take_while(|step| step.actor != self.actor) {
            for address in step.bytes.clone().take(BYTES_MAX) {
                *bytes.entry(address).or_default() |= step.changes();
            }
        }
        bytes
    }

    /// Two lists of up to `count` conflicting steps of the thread, each on other bytes: after the switch, and before it. The
    /// nearest come first.
    pub(super) fn conflicts(
        self,
        runs: &[Steps; 2],
        count: usize,
        is_wanted: impl Fn(&Steps, &Step) -> bool,
    ) -> [Vec<Range<u64>>; 2] {
        let [failing, passing] = runs;
        let overtaken = self.overtaken(failing);
        let collect = |found: &mut Vec<Range<u64>>, run: &Steps, steps: &mut dyn Iterator<Item = &Step>| {
            for step in steps.filter(|step| step.actor == self.actor && is_wanted(run, step)) {
                let conflicts =
                    |address: &u64| overtaken.get(address).is_some_and(|&changed| changed || step.changes());
                if found.len() < count
                    && !found.iter().any(|bytes| step.touches(bytes))
                    && let Some(start) = step.bytes.clone().take(BYTES_MAX).find(conflicts)
                {
                    found.push(start..step.bytes.end.min(start.saturating_add(16)));
                }
            }
        };
        let mut after = Vec::new();
        collect(&mut after, failing, &mut failing.after(self.switch).iter());
        // The failing run may end before the thread goes on.
        if self.is_decisive || self.switch + 1 < passing.switches.len() {
            collect(&mut after, passing, &mut passing.after(self.switch).iter());
        }
        let mut before = Vec::new();
        collect(
            &mut before,
            failing,
            &mut failing.all[..failing.switches.get(self.switch).copied().unwrap_or(0)].iter().rev(),
        );
        [after, before]
    }

    /// The indices of the steps that show the conflict on `bytes` in `run`.
    pub(super) fn steps_on(self, run: &Steps, bytes: &Range<u64>, changes_them: bool) -> Vec<usize> {
        let Some(&switch) = run.switches.get(self.switch) else { return Vec::new() };
        let is = |index: usize, is_own: bool, changes: bool| {
            let step = &run.all[index];
            step.touches(bytes)
                && (step.actor == self.actor) == is_own
                && step.changes() == changes
                && run.names.place(step.site).is_some()
        };
        let after = switch + 1..run.all.len();
        let own = [false, true].map(|changes| after.clone().find(|&index| is(index, true, changes)));
        let resumed = own.into_iter().flatten().min().unwrap_or(0);
        // The thread sees the last change, not the first.
        let change = (switch..resumed)
            .rfind(|&index| is(index, false, true))
            .or(after.clone().find(|&index| is(index, false, true)));
        let read = after.clone().find(|&index| changes_them && is(index, false, false));
        let before = (0..switch).rfind(|&index| is(index, true, false) || is(index, true, true));
        [before, read, change].into_iter().chain(own).flatten().collect()
    }

    /// The threads whose first read of `bytes` after the switch has another value in the other run.
    fn misled(self, runs: &[Steps; 2], bytes: &Range<u64>) -> Vec<u32> {
        let [failing, passing] = runs.each_ref().map(|run| {
            let reads = run.after(self.switch).iter().rev().filter(|step| step.op == Op::Read && step.touches(bytes));
            reads.map(|step| (step.actor, (step.bytes.clone(), step.detail))).collect::<FxHashMap<_, _>>()
        });
        let differs = |(actor, (place, value)): (u32, (Range<u64>, u64))| {
            passing.get(&actor).is_some_and(|other| other.0 == place && other.1 != value).then_some(actor)
        };
        failing.into_iter().filter_map(differs).collect()
    }

    /// Whether the order of the accesses to `bytes` is seen to matter, because some thread reads another value.
    pub(super) fn matters(self, runs: &[Steps; 2], bytes: &Range<u64>) -> bool {
        !self.misled(runs, bytes).is_empty()
    }

    /// Whether the delayed thread itself reads another value.
    pub(super) fn misleads(self, runs: &[Steps; 2], bytes: &Range<u64>) -> bool {
        self.misled(runs, bytes).contains(&self.actor)
    }

    /// Whether the reads of other threads matter, because they miss a change that this thread was about to make.
    pub(super) fn changes(self, [failing, passing]: &[Steps; 2], bytes: &Range<u64>) -> bool {
        /// Of the thread's steps on the bytes, so many count as what it was about to do.
        const NEAR: usize = 3;
        [failing, passing].into_iter().any(|run| {
            let own = run.after(self.switch).iter().filter(|step| step.actor == self.actor && step.touches(bytes));
            own.take(NEAR).any(Step::changes)
        })
    }
}
