//! Unwinds all stacks of a raw report.

use crate::raw::RawReport;
use relive_debuginfo::locate::Unwinder;
use relive_debuginfo::stacks::RawStack;
use std::path::PathBuf;

/// Returns `raw` with whole, deduplicated modules, and with each snapshot unwound to addresses. `relocated` is as in
/// [`crate::Options`].
///
/// Frames in relive's preloaded library are dropped, and synchronisation objects in it get address 0. Modules that are
/// already whole and stacks that already have addresses are unchanged.
pub fn located(raw: &RawReport, relocated: &[(PathBuf, PathBuf)]) -> RawReport {
    let mut found = raw.clone();
    let unwinder = Unwinder::with_relocated(raw.modules.clone(), relocated);
    for stack in stacks(&mut found) {
        if let Some(snapshot) = stack.snapshot.take() {
            *stack = unwinder.stack(&snapshot);
        }
    }
    for access in found.races.iter_mut().flat_map(|race| &mut race.accesses) {
        for sync in [&mut access.before, &mut access.after].into_iter().flatten() {
            // An object in relive's library represents something that has no address in the program.
            if unwinder.is_in_runtime(sync.object) {
                sync.object = 0;
            }
        }
    }
    found.modules = unwinder.into_modules();
    found.images = raw.images.iter().map(|image| located(image, relocated)).collect();
    found
}

/// All stacks in a report.
fn stacks(raw: &mut RawReport) -> impl Iterator<Item = &mut RawStack> {
    let created = raw.threads.iter_mut().map(|thread| &mut thread.created);
    let of_races = raw.races.iter_mut().flat_map(|race| {
        let block = race.block.iter_mut();
        let origins = block.flat_map(|block| [Some(&mut block.allocated), block.freed.as_mut()]).flatten();
        let accesses = race.accesses.iter_mut().flat_map(|access| {
            let locks = access.locks.iter_mut().map(|lock| &mut lock.stack);
            std::iter::once(&mut access.stack).chain(locks)
        });
        accesses.chain(origins.chain(race.completion.as_mut()).map(|origin| &mut origin.stack))
    });
    created.chain(of_races)
}
