//! Finds the memory and the locks on which a delayed thread conflicts with the threads that overtake it.

use super::steps::{Step, Steps};
use rustc_hash::FxHashMap;
use std::ops::Range;

/// Of a freed block, this many bytes count.
const BYTES_MAX: usize = 4096;

/// A switch of the failing run, and the thread that runs later because of it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Window {
    switch: usize,
    thread: u32,
    /// The passing run has the opposite order from here on.
    is_decisive: bool,
}

impl Window {
    /// The decisive window, and then the others.
    pub(super) fn all([failing, passing]: &[Steps; 2], decisive: usize) -> Vec<Self> {
        let first = passing.after(decisive).first().map(|step| Self {
            switch: decisive,
            thread: step.thread,
            is_decisive: true,
        });
        let others = failing.switches.iter().enumerate().rev().filter(|&(switch, _)| switch != decisive);
        first
            .into_iter()
            .chain(others.map(|(switch, &index)| Self {
                switch,
                thread: failing.all[index].thread,
                is_decisive: false,
            }))
            .collect()
    }

    /// For each byte that another thread touches while this one is delayed: whether it changes the byte.
    fn overtaken(self, failing: &Steps) -> FxHashMap<u64, bool> {
        let mut bytes = FxHashMap::default();
        for step in failing.after(self.switch).iter().take_while(|step| step.thread != self.thread) {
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
            for step in steps.filter(|step| step.thread == self.thread && is_wanted(run, step)) {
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
        collect(
            &mut after,
            passing,
            &mut passing
                .after(self.switch)
                .iter()
                .filter(|_| self.is_decisive || self.switch + 1 < passing.switches.len()),
        );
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
                && (step.thread == self.thread) == is_own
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

    /// Whether the thread changes `bytes` in either run.
    pub(super) fn changes(self, runs: &[Steps; 2], bytes: &Range<u64>) -> bool {
        runs.iter()
            .flat_map(|run| &run.all)
            .any(|step| step.thread == self.thread && step.changes() && step.touches(bytes))
    }
}
