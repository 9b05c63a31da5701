//! Measures the time for which a thread runs the program, whatever else the machine does.
//!
//! The thread's CPU clock has that time, but reading it takes a system call. The time stamp counter is cheap, but also
//! runs while the thread is preempted. So short intervals use the counter, and one that is long enough to hide a
//! context switch is checked against the CPU clock.

use crate::state::control;
use crate::state::thread_log::Stopwatch;
use relive_eventlog::ticks;
use relive_patch::nondet::tsc_trap;
use relive_sys::linux::clock;
use relive_sys::linux::syscall::number::GETRUSAGE;
use relive_sys::linux::syscall::syscall6;
use relive_trace::control::flag;

/// An interval of more ticks, about 20 µs, is checked.
const LONG_TICKS: u64 = 1 << 16;
/// The CPU clock is also read after this many ticks, so that the errors of short intervals do not add up.
const CHECK_TICKS: u64 = 8 * LONG_TICKS;

impl Stopwatch {
    /// Stops counting, and returns the current time.
    #[inline]
    pub(crate) fn pause(&mut self) -> u64 {
        self.lap(false)
    }

    /// Counts the time from now on.
    #[inline]
    pub(crate) fn resume(&mut self) {
        self.lap(true);
    }

    /// Replaces the time run and the time blocked, and returns the old values.
    pub(crate) fn exchange(&mut self, (work, blocked): (u64, u64)) -> (u64, u64) {
        (core::mem::replace(&mut self.work, work), core::mem::replace(&mut self.blocked, blocked))
    }

    #[inline]
    fn lap(&mut self, will_run: bool) -> u64 {
        let now = tsc_trap::without_trap(ticks).max(self.since);
        let elapsed = now - self.since;
        let used = if elapsed > LONG_TICKS || now - self.checked_at > CHECK_TICKS { self.check(now) } else { elapsed };
        if self.is_running {
            self.work += used;
        }
        (self.since, self.is_running) = (now, will_run);
        now
    }

    /// The CPU time of the interval that ends `now`.
    #[cold]
    fn check(&mut self, now: u64) -> u64 {
        let cpu_time =
            (u128::from(clock::thread_cpu_ns()) * u128::from(super::file().ticks_per_ms()) / 1_000_000) as u64;
        let (elapsed, earlier) = (now - self.since, self.since - self.checked_at);
        let measured = cpu_time.saturating_sub(self.cpu_time).saturating_sub(earlier);
        let used = if elapsed > LONG_TICKS { measured.min(elapsed) } else { elapsed };
        (self.checked_at, self.cpu_time) = (now, cpu_time);
        // Without recorded inputs the program's system calls are real and not intercepted. A voluntary context switch
        // distinguishes a sleep in one of them from a preemption.
        if !control::has_flag(flag::ENVIRONMENT) {
            let switches = voluntary_switches();
            if core::mem::replace(&mut self.switches, switches) != switches
                && self.is_running
                && elapsed - used > LONG_TICKS
            {
                self.blocked += elapsed - used;
            }
        }
        used
    }
}

fn voluntary_switches() -> u64 {
    const RUSAGE_THREAD: usize = 1;
    const RU_NVCSW: usize = 16;
    let mut usage = [0u64; 18];
    // SAFETY: the kernel writes a `struct rusage`, which has this size.
    unsafe { syscall6(GETRUSAGE, RUSAGE_THREAD, usage.as_mut_ptr().addr(), 0, 0, 0, 0) };
    usage[RU_NVCSW]
}
