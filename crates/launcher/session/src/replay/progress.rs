//! Lets another thread read the progress of a running replay, for a progress bar. The replay never waits for a reader.

use relive_control_block::control_block::ControlBlock;
use relive_trace::control::TurnSlot;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, PoisonError};

/// A handle to the replay that is currently running, if any.
#[derive(Clone, Debug, Default)]
pub struct Progress(Arc<Mutex<Option<Arc<ControlBlock>>>>);

impl Progress {
    /// Returns how many recorded events have run, or `None` between replays.
    pub fn events(&self) -> Option<u64> {
        let running = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        running.as_ref().map(|shared| complete(shared.turns()))
    }

    pub(super) fn set(&self, running: Option<Arc<ControlBlock>>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = running;
    }
}

fn complete(turns: &[TurnSlot]) -> u64 {
    turns.iter().map(|slot| slot.events.load(Relaxed)).fold(0, u64::saturating_add)
}
