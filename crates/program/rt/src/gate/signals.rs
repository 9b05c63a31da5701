//! Asynchronous signals as events: deferred while recording, and delivered at the recorded point in a replay.

pub(crate) mod async_replay;
pub mod deferred;
pub mod positioned;
pub(crate) mod replay;
mod siginfo;
mod snapshot;

use crate::state::control::{self, Mode};
use crate::state::thread;

/// The first format in which the return of a call that sends or unblocks signals counts as a call.
const COUNTED_RETURN_SINCE: u32 = 18;

/// Runs the handlers that are due when a call that sends or unblocks signals returns.
pub fn deliver_before_return() {
    let Some(thread) = thread::current_if_known() else { return };
    match control::mode() {
        Mode::Record => super::record::deliver_deferred_signals(),
        Mode::Replay => replay::deliver_due(),
        Mode::Off => return,
    }
    if !control::format_is_at_least(COUNTED_RETURN_SINCE) {
        return;
    }
    // A signal that comes later waits for the next operation. Only this count keeps a replay from running it here.
    thread.count_call();
    if control::mode() == Mode::Replay {
        replay::deliver_async();
    }
}
