//! Hooks for memory that changes hands without an event whose kind says so: the data of a signal handler, and the
//! buffer of a stream.

use super::{DetectorEvent, dispatch, has_one_thread, is_on};
use core::ops::Range;

/// Reports that the calling thread installs a handler for `signal`. The handler runs after all that the thread has done
/// so far, in whichever thread it runs.
pub(crate) fn installs_handler(signal: u32) {
    if is_on() && !has_one_thread() {
        dispatch(&DetectorEvent::Release(handler_key(signal)));
    }
}

/// Reports that the calling thread is about to run the handler of `signal`.
pub(crate) fn starts_handler(signal: u32) {
    if is_on() && !has_one_thread() {
        dispatch(&DetectorEvent::Acquire(handler_key(signal)));
    }
}

/// The key of a signal's handler in the vector clocks. It is odd and in the first page, so no object has it.
fn handler_key(signal: u32) -> u64 {
    2 * u64::from(signal) + 1
}

/// Reports that the calling thread is about to unlock a stream whose lock creates no edge. The lock still protects the
/// stream's `buffer`, so the accesses to it so far cannot race with later ones.
pub(crate) fn leaves_stream_buffer(buffer: Range<usize>) {
    if is_on() && !buffer.is_empty() {
        dispatch(&DetectorEvent::Forget(buffer.start as u64..buffer.end as u64));
    }
}
