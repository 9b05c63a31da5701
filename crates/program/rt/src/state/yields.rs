//! Decides which of a replayed thread's `sched_yield` calls reach the kernel.
//!
//! The watchdog recognises an endless loop by its CPU time. On a busy machine a thread that yields gets almost none,
//! and its loop would take minutes to use that much. Such a loop therefore skips most of its yields.

use relive_sys::linux::clock::{monotonic_ns, thread_cpu_ns};

/// The clocks are read once for this many yields.
const SAMPLE: u64 = 64;
/// Yields are slow if the thread gets less than [`CPU_MIN_NS`] in this time.
const PERIOD_NS: u64 = 250_000_000;
/// With less CPU time in a period, most further yields are silently skipped.
const CPU_MIN_NS: u64 = PERIOD_NS / 10;
/// Once yields are slow, one in this many is made.
const SKIP_PERIOD: u64 = 65_536;

/// A thread's yields since its last event.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Yields {
    events: u64,
    count: u64,
    /// The time and the thread's CPU time at which the current period began.
    period_start: Option<(u64, u64)>,
    are_slow: bool,
}

impl Yields {
    pub(crate) const NONE: Self = Self { events: 0, count: 0, period_start: None, are_slow: false };

    /// Counts a yield of a thread that has completed `events`.
    pub(crate) fn counted(self, events: u64) -> Self {
        let mut next = if self.events == events { self } else { Self { events, ..Self::NONE } };
        next.count += 1;
        if !next.are_slow && next.count.is_multiple_of(SAMPLE) {
            next.sample();
        }
        next
    }

    fn sample(&mut self) {
        let now = monotonic_ns();
        if self.period_start.is_some_and(|(start, _)| now - start < PERIOD_NS) {
            return;
        }
        let cpu = thread_cpu_ns();
        self.are_slow = self.period_start.is_some_and(|(_, before)| cpu.saturating_sub(before) < CPU_MIN_NS);
        self.period_start = Some((now, cpu));
    }

    /// Whether the yield that was counted last is skipped.
    pub(crate) fn skips(self) -> bool {
        self.are_slow && !self.count.is_multiple_of(SKIP_PERIOD)
    }
}
