//! The per-thread flags that send the next event of a recording down the slow path.
//!
//! The fast path finds the thread's chunk through a TLS word. Raising a flag clears that word, and clearing the last
//! flag restores it. A signal handler may raise a flag between any two instructions of these functions.

use crate::state::control::{self, Mode};
use crate::state::thread::{self, Thread};
use relive_sys::abi::tls;

/// A failure run is open in the chunk header.
pub(crate) const FAILURE_RUN: usize = 1;
/// The thread joined a clock without an event.
pub(crate) const JOINED: usize = 2;
/// A deferred signal is waiting to be delivered.
pub(crate) const SIGNAL: usize = 4;
/// The thread has left its start routine. If it is the last of its process, it will run the exit handlers, which
/// must follow everything that the other threads did. No hook marks their start, so each further event joins all
/// clocks.
pub(crate) const FINISHED: usize = 8;
/// The thread may have waited for another one without an event, so its next event joins all clocks. It has read the
/// clock repeatedly (`crates/program/rt/src/environment/ordering/timed_waits.rs`), or has been in an OpenMP runtime.
pub const MAY_HAVE_WAITED: usize = 16;
/// An order trace guides the thread, and must see each of its events ([`crate::gate::imposed`]).
pub const GUIDED: usize = 32;

/// Under `--chaos`, the scheduler may switch threads after each event.
pub(crate) const CHAOS: usize = 64;

/// Sets a flag for the calling thread, and closes its fast path.
pub fn raise(bit: usize) {
    tls::set_bits::<{ tls::SLOW_PATH }>(bit);
    tls::set::<{ tls::HEADER }>(0);
}

/// Clears a flag for the calling thread. Clearing the last one reopens the fast path.
pub fn clear(bit: usize) {
    tls::clear_bits::<{ tls::SLOW_PATH }>(bit);
    if tls::get::<{ tls::SLOW_PATH }>() == 0 {
        open_fast_path();
    }
}

/// Opens the calling thread's fast path, if the thread is recording and nothing requires the slow path.
pub(crate) fn open_fast_path() {
    if let Some(thread) = thread::current_if_known()
        && thread.forking.get().is_none()
        && tls::get::<{ tls::SLOW_PATH }>() == 0
        && control::mode() == Mode::Record
    {
        use_current_chunk(thread);
    }
}

/// Gives the fast path the thread's current chunk, unless a flag has been raised since the caller looked.
pub(crate) fn use_current_chunk(thread: &Thread) {
    tls::set::<{ tls::HEADER }>(thread.header.get() as usize);
    if tls::get::<{ tls::SLOW_PATH }>() != 0 {
        tls::set::<{ tls::HEADER }>(0);
    }
}
