//! Adds the call sites of `pthread_mutex_lock` to the check hash, so that a search can tell paths with the same events apart.
//!
//! Other replays ignore those bits. They may run a rebuilt program, and a harmless race should not make them diverge.

use crate::scheduler::holds;
use crate::state::control::{self, Mode};
use crate::state::thread;
use core::cell::Cell;
use relive_order::CheckHash;
use relive_trace::layout::ChunkHeader;

/// What a replayed thread knows beside its hash.
#[derive(Clone, Copy, Debug)]
pub(super) enum Sites {
    /// Its number of events at its last call, and its hash after the last of those.
    Last(Option<(u64, CheckHash)>),
    /// A signal handler has run, which may come before a call in a replay and inside it in the recording.
    Unknown,
}

/// The fast path of [`note`] in a recording.
///
/// # Safety
/// `header` is the calling thread's.
#[inline(always)]
pub unsafe fn note_in(header: *mut ChunkHeader, pc: usize) {
    // SAFETY: guaranteed by the caller.
    unsafe { (*header).hash = CheckHash((*header).hash).with_site(pc).0 };
}

/// Called at the start of a `pthread_mutex_lock` that returns to `pc`.
#[inline(always)]
pub fn note(pc: usize) {
    let mode = control::process_mode();
    // A thread that forks may be the child already, with the parent's chunk.
    let Some(thread) = thread::current_if_known().filter(|thread| thread.forking.get().is_none()) else { return };
    if mode == Mode::Record && !thread.header.get().is_null() {
        // SAFETY: this is the thread's chunk.
        unsafe { note_in(thread.header.get(), pc) };
    } else if mode == Mode::Replay && holds::are_followed() {
        let replay = &thread.replay;
        if let Some(before) = at_event(&replay.sites, replay.events(), replay.hash.get()) {
            replay.sites.set(Sites::Last(Some((replay.events(), before))));
            replay.hash.update(|hash| hash.with_site(pc));
        }
    }
}

/// The thread's hash when it had completed `events`, if that is known.
fn at_event(sites: &Cell<Sites>, events: u64, now: CheckHash) -> Option<CheckHash> {
    match sites.get() {
        Sites::Last(Some((at, before))) if at == events => Some(before),
        Sites::Last(_) => Some(now),
        Sites::Unknown => None,
    }
}

/// Whether a replayed thread agrees with the hash that was `recorded` at its last event.
pub(super) fn agrees(replay: &super::replay::Replay, recorded: CheckHash) -> bool {
    let are_checked = holds::is_attempt() && !control::quirks().lacks_call_sites;
    match at_event(&replay.sites, replay.events(), replay.hash.get()) {
        Some(hash) if are_checked => hash == recorded,
        _ => replay.hash.get().has_kinds_of(recorded),
    }
}
