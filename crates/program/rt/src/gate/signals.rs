//! Asynchronous signals as events: deferred while recording, and delivered at the recorded point in a replay.

pub(crate) mod async_replay;
pub mod deferred;
pub mod positioned;
pub(crate) mod replay;
mod siginfo;

use crate::state::control::{self, Mode};
use crate::state::thread;

/// Runs the handlers that are due when a call that sends or unblocks signals returns.
pub fn deliver_before_return() {
    let Some(thread) = thread::current_if_known() else { return };
    match control::mode() {
        Mode::Record => super::record::deliver_deferred_signals(),
        Mode::Replay => replay::deliver_due(),
        Mode::Off => return,
    }
    if control::quirks().has_uncounted_returns {
        return;
    }
    // A signal that comes later waits for the next operation. Only this count keeps a replay from running it here.
    thread.count_call();
    if control::mode() == Mode::Replay {
        replay::deliver_async();
    }
}
