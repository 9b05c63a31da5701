//! Keeps the race detector from false reports in a process that begins at a snapshot.
//!
//! Earlier accesses are unknown and cannot race, so earlier releases are not missed. What is missed is the acquire of a call that
//! began before the snapshot, and what an object's state says about a later call. In both cases the thread is ordered after all
//! that the others have done so far.

use super::mutexes::return_addresses;
use super::{IS_RESTORED, RSP, STATE, operations, with_calls};
use crate::gate::operation::{Action, are_accesses_wanted};
use crate::state::thread;
use alloc::vec::Vec;
use core::sync::atomic::Ordering::Relaxed;
use relive_dbi::Context;
use relive_order::Kind;

/// Stands for any thread in [`State::known_objects`](super::State).
const ANY: u32 = u32::MAX;

#[inline]
pub(super) fn is_followed() -> bool {
    IS_RESTORED.load(Relaxed) && are_accesses_wanted()
}

/// Called when a thread goes on from the snapshot in `context`. Some of the return addresses on its stack are stale, and never
/// reached. The first one that it reaches ends its call of libc.
pub(super) fn thread_resumes(context: &Context) {
    if !is_followed() {
        return;
    }
    let mut state = STATE.lock();
    state.symbols.update();
    if !state.symbols.is_in_libc(context.ip) {
        return;
    }
    let all = return_addresses(&state.symbols, context.general[RSP], usize::MAX);
    let exits: Vec<_> = all.into_iter().filter(|&(_, address)| !state.symbols.is_in_libc(address)).collect();
    state.returns.extend(exits.iter().map(|&(_, address)| address));
    state.threads.entry(thread::current().index.get()).or_default().unknown_call = Some(exits.clone());
    drop(state);
    for (_, address) in exits {
        crate::tools::dbi::emulator().retranslate(address);
    }
}

/// Called before a hooked instruction.
pub(super) fn hook(context: &Context) {
    let is_exit = |&(slot, address): &(u64, u64)| address == context.ip && slot + 8 == context.general[RSP];
    let mut has_left = false;
    with_calls(|calls| has_left = calls.unknown_call.take_if(|exits| exits.iter().any(is_exit)).is_some());
    if has_left {
        Action::FollowsOthers.report();
    }
}

/// Called when the calling thread's run begins. A cancellation may end its call without a return.
pub(super) fn run_begins() {
    let mut is_inside = false;
    with_calls(|calls| is_inside = calls.unknown_call.is_some());
    if is_inside {
        Action::FollowsOthers.report();
    }
}

/// Called when its run ends, or the thread.
pub(super) fn run_ends() {
    if is_followed() {
        Action::PrecedesOthers.report();
    }
}

/// Whether this is the first use of `object` by `thread` since the snapshot.
fn is_first_use(thread: u32, object: u64) -> bool {
    is_followed() && STATE.lock().known_objects.insert((thread, object))
}

/// Called when the routine of `pthread_once` is seen to begin.
pub(super) fn once_begins(once: u64) {
    is_first_use(ANY, once);
}

/// Called when `pthread_once` returns. Its routine may have been running at the snapshot.
pub(super) fn once_returns(once: u64) {
    if is_first_use(ANY, once) {
        Action::FollowsOthers.report();
        operations::event(Kind::OnceDone, once);
    }
}

/// Called when a read-write lock is about to be unlocked. The thread may have been its writer since before the snapshot.
pub(super) fn unlocks_either(lock: u64) {
    if is_first_use(thread::current().index.get(), lock) {
        operations::event(Kind::OnceDone, lock);
    }
}

/// Called when a wait at a barrier returns. The threads that had arrived before the snapshot cannot be counted.
pub(super) fn departs() {
    if is_followed() {
        Action::FollowsOthers.report();
    }
}
