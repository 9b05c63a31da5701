//! Flushes the streams at the end of `exit`, while other threads may still use them.
//!
//! libc would flush each stream and drop its buffer without an event, and before 2.37 without the stream's lock. So the exiting
//! thread does that first, in order, and takes the streams out of libc's list. Later output is written at once, as in libc.

use super::stream::{self, File, Locker};
use super::{list, real, waiting};
use crate::libc_state::is_parallel;
use core::ffi::{c_char, c_int};
use core::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use relive_order::Kind;
use relive_rt::gate::{record, replay};
use relive_rt::state::{control, thread};
use relive_rt::{Mode, mode};
use relive_sys::linux::constants::errno::EBUSY;
use relive_sys::linux::syscall::futex_wait;

/// How long the exiting thread tries to lock an output stream. libc does not wait for its holder, which may keep it for ever.
/// After this time the stream is left to libc, and a replay may report that the last output differs.
const OUTPUT_PATIENCE_MS: u32 = 100;
/// The same for an input stream, whose holder usually waits for input.
const INPUT_PATIENCE_MS: u32 = 2;
const UNBUFFERED: c_int = 2;
/// `_IO_USER_BUF`: libc does not free the buffer.
const KEEPS_BUFFER: u32 = 1;

/// It changes between two events on the list of streams.
static IS_CLOSED: AtomicBool = AtomicBool::new(false);

unsafe extern "C" {
    /// The interceptor.
    fn setvbuf(stream: File, buffer: *mut c_char, kind: c_int, bytes: usize) -> c_int;
}

/// Whether another thread may still run. The recording stores a yes as a failed attempt.
fn has_other_threads() -> bool {
    if mode() == Mode::Replay {
        return replay::failure(Kind::LibcEnter).is_some();
    }
    let (own, mut found) = (thread::current().index.get(), false);
    thread::each(|other| {
        found = other.index() != own && !other.finished();
        !found
    });
    if found {
        record::failure(Kind::LibcEnter, EBUSY);
    } else {
        record::deliver_deferred_signals();
    }
    found
}

/// Called when libc has chosen the last handler that relive knows of.
pub(crate) fn close_all(pc: usize) {
    // Threads that take turns cannot race with libc.
    if !is_parallel() || control::quirks().leaves_last_flush_to_libc || !has_other_threads() {
        return;
    }
    let entered = list::enter(pc);
    IS_CLOSED.store(true, Relaxed);
    let mut busy = 0;
    while let Some(stream) = list::nth_stream(busy, 0) {
        if !lock_soon(stream, pc) {
            busy += 1;
            continue;
        }
        // SAFETY: the stream is live and locked. A thread that uses it without the lock keeps its buffer, as in libc.
        unsafe {
            *stream.cast::<u32>() |= KEEPS_BUFFER;
            setvbuf(stream, core::ptr::null_mut(), UNBUFFERED, 0);
            list::remove(stream);
        }
        stream::unlock(stream, Locker::Stdio, pc);
    }
    list::leave(entered, pc);
}

/// Locks `stream` with an event, unless its holder keeps it for long.
fn lock_soon(stream: File, pc: usize) -> bool {
    const TRIES_PER_MS: u32 = 200;
    if mode() == Mode::Replay {
        return replay::failure(Kind::StreamLock).is_none().then(|| stream::lock(stream, Locker::Stdio, pc)).is_some();
    }
    // SAFETY: the stream is live while it is in the list.
    let is_taken = || (0..TRIES_PER_MS).any(|_| unsafe { real::ftrylockfile(stream) } == 0);
    let mut left_ms = if waiting::may_write(stream) { OUTPUT_PATIENCE_MS } else { INPUT_PATIENCE_MS };
    while !is_taken() {
        if left_ms == 0 {
            record::failure(Kind::StreamLock, EBUSY);
            return false;
        }
        futex_wait(&AtomicU32::new(0), 0, Some(1));
        left_ms -= 1;
    }
    stream::lock(stream, Locker::Stdio, pc);
    // SAFETY: the lock is recursive, and the caller has taken it twice.
    unsafe { real::funlockfile(stream) };
    true
}

/// Drops the buffer of a new stream if the others have been closed. Returns whether it has.
///
/// # Safety
/// Only the caller may know the stream, and it must have the turn of an event on the list.
pub(super) unsafe fn close_if_late(stream: File) -> bool {
    let is_late = IS_CLOSED.load(Relaxed);
    if is_late {
        // SAFETY: guaranteed by the caller.
        unsafe { real::setvbuf(stream, core::ptr::null_mut(), UNBUFFERED, 0) };
    }
    is_late
}
