//! Tells a thread that spins on watched bytes from one that the detector merely slows down.
//!
//! The launcher's watchdog gives a thread much more time while it keeps the detector busy. After a divergence a thread may
//! poll for ever, and would use all that time. Such a thread comes back to an access with the same registers and stack.

use crate::Access;
use core::cell::Cell;
use core::sync::atomic::Ordering;
use relive_rt::state::thread::{self, Local};

/// A thread's state is saved once in this many accesses, and compared with those that follow.
const WINDOW: u32 = 1 << 12;
/// The bytes of the stack that count, from the start of the red zone. Unoptimised code has its loop counters there.
const STACK_BYTES: usize = 512;
const RED_ZONE_BYTES: u64 = 128;
const RSP: usize = 4;

struct Window {
    accesses: Cell<u32>,
    ip: Cell<u64>,
    general: Cell<[u64; 16]>,
    stack: Cell<[u8; STACK_BYTES]>,
    /// Whether the saved state has come back; `None` until its registers have.
    has_repeated: Cell<Option<bool>>,
    /// The same for the last window.
    is_spinning: Cell<bool>,
}

static WINDOWS: Local<Window> = Local::new(|_| Window {
    accesses: Cell::new(1),
    ip: Cell::new(0),
    general: Cell::new([0; 16]),
    stack: Cell::new([0; STACK_BYTES]),
    has_repeated: Cell::new(None),
    is_spinning: Cell::new(false),
});

fn stack_of(access: &Access) -> [u8; STACK_BYTES] {
    let mut bytes = [0; STACK_BYTES];
    relive_dbi::read_own_memory(access.general[RSP].wrapping_sub(RED_ZONE_BYTES), &mut bytes);
    bytes
}

/// Takes an access of the calling thread to watched bytes.
#[inline]
pub(crate) fn note(access: &Access) {
    let window = WINDOWS.of(thread::current());
    let count = window.accesses.replace((window.accesses.get() + 1) % WINDOW);
    if count == 0 {
        window.is_spinning.set(window.has_repeated.take() == Some(true));
        window.ip.set(access.ip);
        window.general.set(access.general);
        window.stack.set(stack_of(access));
    } else if window.ip.get() == access.ip
        && window.has_repeated.get().is_none()
        && window.general.get() == access.general
    {
        window.has_repeated.set(Some(window.stack.get() == stack_of(access)));
    }
}

/// Whether the calling thread's last accesses to watched bytes went round in a loop that changes nothing.
#[inline]
pub(crate) fn is_spinning() -> bool {
    WINDOWS.existing(thread::current()).is_some_and(|window| window.is_spinning.get())
}

/// Called when the calling thread has completed an event, so that it has left any such loop.
#[inline]
pub(crate) fn has_progressed() {
    if let Some(window) = WINDOWS.existing(thread::current()) {
        window.is_spinning.set(false);
    }
}

/// Signals progress to the launcher's watchdog, which would otherwise take a long computation for a stuck spin.
pub(crate) fn signal_progress() {
    if is_spinning() {
        return;
    }
    let counter = &thread::current().replay.slot().detector_runs;
    // No other thread writes this counter.
    counter.store(counter.load(Ordering::Relaxed).wrapping_add(1), Ordering::Relaxed);
}
