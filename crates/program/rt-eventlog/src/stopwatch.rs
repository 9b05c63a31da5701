//! Measures the time for which a thread runs the program, whatever else the machine does.
//!
//! The thread's CPU clock has that time, but reading it takes a system call. The time stamp counter is cheap, but also
//! runs while the thread is preempted. So short intervals use the counter, and one that is long enough to hide a
//! context switch is checked against the CPU clock.

use super::thread_log::Stopwatch;
use relive_eventlog::ticks;
use relive_patch::nondet::tsc_trap;
use relive_rt::state::control;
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
    pub fn pause(&self) -> u64 {
        self.lap(false)
    }

    /// Counts the time from now on.
    #[inline]
    pub fn resume(&self) {
        self.lap(true);
    }

    /// Replaces the time run and the time blocked, and returns the old values.
    pub fn exchange(&self, (work, blocked): (u64, u64)) -> (u64, u64) {
        (self.work.replace(work), self.blocked.replace(blocked))
    }

    #[inline]
    fn lap(&self, will_run: bool) -> u64 {
        let now = tsc_trap::without_trap(ticks).max(self.since.get());
        let elapsed = now - self.since.get();
        let used =
            if elapsed > LONG_TICKS || now - self.checked_at.get() > CHECK_TICKS { self.check(now) } else { elapsed };
        if self.is_running.get() {
            self.work.set(self.work.get() + used);
        }
        self.since.set(now);
        self.is_running.set(will_run);
        now
    }

    /// The CPU time of the interval that ends `now`.
    #[cold]
    fn check(&self, now: u64) -> u64 {
        let cpu_time =
            (u128::from(clock::thread_cpu_ns()) * u128::from(super::file().ticks_per_ms()) / 1_000_000) as u64;
        let (elapsed, earlier) = (now - self.since.get(), self.since.get() - self.checked_at.get());
        let measured = cpu_time.saturating_sub(self.cpu_time.get()).saturating_sub(earlier);
        let used = if elapsed > LONG_TICKS { measured.min(elapsed) } else { elapsed };
        self.checked_at.set(now);
        self.cpu_time.set(cpu_time);
        // Without recorded inputs the program's system calls are real and not intercepted. A voluntary context switch
        // distinguishes a sleep in one of them from a preemption.
        if !control::has_flag(flag::ENVIRONMENT) {
            let switches = voluntary_switches();
            if self.switches.replace(switches) != switches && self.is_running.get() && elapsed - used > LONG_TICKS {
                self.blocked.set(self.blocked.get() + (elapsed - used));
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
