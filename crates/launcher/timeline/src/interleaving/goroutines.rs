//! Turns the steps of a Go program's threads into those of its goroutines.
//!
//! Nearly all that such a thread does is the work of Go's scheduler, and a goroutine may go on in any thread. So only the
//! program's own accesses stay, each belongs to its goroutine, and the switch is where those begin to differ.

use super::steps::{Step, Steps};
use relive_debuginfo::names::Frame;
use relive_eventlog::Op;
use rustc_hash::FxHashMap;

/// The functions that work on the program's maps, and those that work on its channels and locks.
const ON_MAPS: [&str; 2] = ["runtime.map", "internal/runtime/maps."];
const SYNCHRONISING: [&str; 5] = ["sync.", "internal/sync.", "runtime.chan", "runtime.closechan", "runtime.select"];

/// Which accesses count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Those to the program's data.
    Data,
    /// Also those to its channels and locks.
    Synchronisation,
}

impl Scope {
    /// `frames` are those of one instruction.
    fn has(self, frames: &[Frame]) -> bool {
        let is_in = |prefixes: &[&str]| {
            frames
                .iter()
                .filter_map(|it| it.function.as_deref())
                .any(|name| prefixes.iter().any(|it| name.starts_with(it)))
        };
        // Each use of `fmt` goes through a pool, whose order does not matter.
        if is_in(&["sync.(*Pool)", "sync.(*pool", "sync.runtime_proc"]) {
            return false;
        }
        if is_in(&SYNCHRONISING) {
            return self == Self::Synchronisation;
        }
        is_in(&ON_MAPS) || frames.iter().any(|frame| !frame.is_standard && frame.line.is_some())
    }
}

/// The steps of `run` in `scope`, with a number from `numbers` for each goroutine in place of its thread.
fn of_goroutines(run: &Steps, scope: Scope, numbers: &mut FxHashMap<u64, u32>) -> Vec<Step> {
    let mut is_wanted = FxHashMap::default();
    let step = |step: &Step| {
        let at = step.at.filter(|_at| step.is_access())?;
        // An access of a goroutine to its own record is only the check of its stack's size.
        let is_own = *is_wanted.entry(at.ip).or_insert_with(|| scope.has(&run.names.positions(run.process, at.ip)))
            && step.bytes.start.wrapping_sub(at.goroutine) > 16;
        let next = numbers.len() as u32;
        is_own.then(|| Step { actor: *numbers.entry(at.goroutine).or_insert(next), ..step.clone() })
    };
    run.all.iter().filter_map(step).collect()
}

/// The failing and the passing run by goroutines, each with one switch. `None` if their steps in `scope` are the same.
pub(super) fn rearranged(runs: &[Steps; 2], scope: Scope) -> Option<[Vec<Step>; 2]> {
    let mut numbers = FxHashMap::default();
    let mut both = runs.each_ref().map(|run| of_goroutines(run, scope, &mut numbers));
    let [failing, passing] = &both;
    let identity = |step: &Step| (step.actor, step.at.map(|at| at.ip));
    let common = failing.iter().zip(passing).take_while(|(one, other)| identity(one) == identity(other)).count();
    let delayed = passing.get(common)?.actor;
    let goes_on = common.checked_sub(1).is_some_and(|last| failing[last].actor == delayed);
    for steps in &mut both {
        // A goroutine that is preempted is shown at its last step, and otherwise the one that runs next at its first.
        let Some(model) = steps.get(if goes_on { common - 1 } else { common }).or(steps.last()) else { continue };
        steps.insert(common, Step { op: Op::Switch, bytes: 0..0, detail: goes_on.into(), ..model.clone() });
    }
    Some(both)
}
