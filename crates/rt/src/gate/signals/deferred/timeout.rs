//! The timer that ends the deferral of a signal whose thread reaches no operation.
//!
//! The timer sends the deferred signal's own number, so it needs no reserved signal. Its `si_value` identifies it.

use core::cell::Cell;
use relive_sys::linux::clock::thread_cpu_ns;
use relive_sys::linux::constants::SI_TIMER;
use relive_sys::linux::signal::{Info, Timer};

/// How long a signal is deferred. After that its handler interrupts the thread's user code.
pub const DEFER_TIMEOUT_MS: u32 = 10;
/// A thread may also have used no CPU time because it waits in a page fault that only the handler can end.
const EXTENSIONS_MAX: u32 = 8;

/// A thread's deferral timer.
#[derive(Debug)]
pub(super) struct Timeout {
    timer: Cell<Option<Timer>>,
    /// The thread's CPU time when the timer was started.
    started_cpu_ns: Cell<u64>,
    extensions: Cell<u32>,
}

impl Timeout {
    pub(super) const fn stopped() -> Self {
        Self { timer: Cell::new(None), started_cpu_ns: Cell::new(0), extensions: Cell::new(0) }
    }

    /// Starts the timer for signal `number` of the calling thread `tid`, unless it is running.
    pub(super) fn start(&self, tid: u32, number: i32) {
        if self.timer.get().is_some() {
            return;
        }
        self.timer.set(Timer::new(tid, number as u32, self.cookie()));
        self.started_cpu_ns.set(thread_cpu_ns());
        self.extensions.set(0);
        self.set(DEFER_TIMEOUT_MS);
    }

    /// Lets a started timer expire after `milliseconds`.
    pub(super) fn set(&self, milliseconds: u32) {
        if let Some(timer) = self.timer.get() {
            timer.set(milliseconds);
        }
    }

    /// Sets an expired timer again if the thread has run for less than half of the time, and returns whether it did so.
    /// On a busy machine a thread may wait that long for a processor just before its next operation.
    pub(super) fn extend(&self) -> bool {
        let used_ms = thread_cpu_ns().saturating_sub(self.started_cpu_ns.get()) / 1_000_000;
        if used_ms >= u64::from(DEFER_TIMEOUT_MS / 2) || self.extensions.get() == EXTENSIONS_MAX {
            return false;
        }
        self.extensions.set(self.extensions.get() + 1);
        self.set(DEFER_TIMEOUT_MS - used_ms as u32);
        true
    }

    /// Deletes the timer. A signal that it has already sent may still be pending.
    pub(super) fn stop(&self) {
        if let Some(timer) = self.timer.take() {
            timer.delete();
        }
    }

    /// Whether a signal comes from this timer.
    pub(super) fn has_sent(&self, info: &Info) -> bool {
        info.code == SI_TIMER && info.value == self.cookie()
    }

    fn cookie(&self) -> u64 {
        core::ptr::from_ref(self).addr() as u64 ^ 0x5EED_0FF5_16A1_0000
    }
}
