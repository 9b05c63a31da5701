//! What the debug log says at the start and at the end of each attempt at a replay.

use super::{Ending, Policy, Replayer};
use log::{Level, debug, log_enabled};
use relive_control_block::control_block::ControlBlock;
use relive_trace::control::{TurnSlot, flag, turn};
use relive_trace::recording::Recording;
use std::sync::atomic::Ordering::Acquire;

/// Logs what is about to be replayed, and in which order.
pub(super) fn plan(replayer: &Replayer, policy: &Policy, flags: u32) {
    let order = match policy {
        Policy::Derived(_) => "the derived",
        _ if flags & flag::RELAXED_ORDER != 0 => "relaxed",
        _ => "strict timestamp",
    };
    let recording = replayer.recording();
    let manifest = &recording.manifest;
    debug!("replaying {} in {order} order", replayer.folder.display());
    debug!(
        "format {}, level {:?}, {} threads, {} events; inputs: {}",
        manifest.format,
        manifest.level,
        recording.thread_count(),
        recording.events(),
        manifest.environment_recorded
    );
    debug!(
        "running {} in {}; rebuilt: {}; packed: {}",
        replayer.program.display(),
        replayer.working_directory.display(),
        replayer.rebuilt,
        replayer.packed.is_some()
    );
}

/// Logs how an attempt has ended, and after a divergence how far each thread has come.
pub(super) fn ending(ending: &Ending, recording: &Recording, shared: &ControlBlock) {
    if !log_enabled!(Level::Debug) {
        return;
    }
    if !matches!(ending, Ending::Diverged(_)) {
        debug!("the replay ended: {ending:?}");
        return;
    }
    // The report is left out, because it may quote the program's data.
    debug!("the replay diverged");
    for (index, slot) in shared.turns().iter().enumerate() {
        let Some(thread) = recording.thread(index as u32) else { continue };
        debug!(
            "thread {}: {} of {} events, {} system calls, {}",
            recording.name(thread.index),
            slot.events.load(Acquire),
            thread.events,
            slot.calls.load(Acquire),
            state(slot, recording)
        );
    }
}

fn state(slot: &TurnSlot, recording: &Recording) -> String {
    let text = match slot.state.load(Acquire) {
        turn::UNBORN => "not created",
        turn::RUNNING => "running",
        turn::WAITING => return format!("waiting for thread {}", recording.name(slot.waits_for.load(Acquire))),
        turn::BLOCKED => "blocked",
        turn::PARKED => "held after its last event",
        turn::ENDED => "ended",
        turn::DIVERGED => "diverged",
        turn::TIMED_WAIT => "in a timed wait",
        turn::IN_MPI => "in an MPI call",
        turn::SUSPENDED => "switched out",
        _ => "in an unknown state",
    };
    text.to_owned()
}
