//! Detects a stalled replay from the time since its last event and the time since it last used the CPU.
//!
//! The program really sleeps and computes in a replay, so it may go without an event for as long as the whole recording
//! took.

use crate::Replay;
use crate::family::Family;
use relive_processes::sampler::Sampler;
use std::time::{Duration, Instant};

/// Added to the recorded duration to give the timeout of an idle replay. On expiry, recorded external signals are sent
/// again. Without any, a divergence is reported if a thread waits for relive or the commands have ended.
/// `--idle-timeout` replaces this timeout and that of a busy replay.
const IDLE_MARGIN: Duration = Duration::from_secs(2);
/// The longest sleep that the default timeout allows for.
const SLEEP_MAX: Duration = Duration::from_mins(1);
/// Replaces [`IDLE_MARGIN`] when the user starts other parts by hand on other hosts.
const HOSTS_MARGIN: Duration = Duration::from_secs(30);
/// The timeout of a replay that uses the CPU is this many times as long. It expires in the same way.
const BUSY_FACTOR: u32 = 10;
/// How often the CPU time is read while there is no event.
const PERIOD: Duration = Duration::from_millis(200);
/// A replay that uses this many clock ticks in a period is busy. The polling of waiting threads uses fewer.
const BUSY_TICKS: u64 = 3;

pub(super) struct Activity {
    idle_timeout: Duration,
    busy_timeout: Duration,
    /// Its progress is events, and its activity is the use of CPU time.
    sampler: Sampler,
    /// The CPU time at the last reading, when that was, and for how long the replay had been idle then.
    ticks: u64,
    last_reading: Instant,
    idle: Duration,
    /// The time without an event at the last sample.
    quiet: Duration,
}

impl Activity {
    pub(super) fn new(replay: &Replay<'_>) -> Self {
        let parts = replay.trace.parts();
        let durations = parts.iter().filter_map(|part| Some(part.ended_ms?.saturating_sub(part.started_ms)));
        let duration = Duration::from_millis(durations.max().unwrap_or(0));
        let margin = if replay.parts.len() < parts.len() { HOSTS_MARGIN } else { IDLE_MARGIN };
        let now = Instant::now();
        Self {
            idle_timeout: replay.idle_timeout.unwrap_or(duration.min(SLEEP_MAX) + margin),
            busy_timeout: replay
                .idle_timeout
                .unwrap_or(duration.saturating_add(IDLE_MARGIN).saturating_mul(BUSY_FACTOR).max(margin)),
            sampler: Sampler::new(now),
            ticks: 0,
            last_reading: now,
            idle: Duration::ZERO,
            quiet: Duration::ZERO,
        }
    }

    /// Takes a sample; `events` is the number of events so far. Passes any zombie descendants to `reap`.
    pub(super) fn sample(&mut self, events: u64, family: &Family, reap: impl Fn(u32)) {
        let now = Instant::now();
        if self.sampler.sample(events, now).has_progressed {
            self.restart();
        }
        self.quiet = self.sampler.standstill(now);
        if now - self.last_reading < PERIOD {
            return;
        }
        let family = family.members();
        family.iter().filter(|(_, state)| state.letter == 'Z').for_each(|&(pid, _)| reap(pid));
        let ticks: u64 = family.iter().map(|(_, state)| state.ticks).sum();
        if ticks.abs_diff(std::mem::replace(&mut self.ticks, ticks)) >= BUSY_TICKS {
            self.sampler.note_activity(now);
        }
        self.last_reading = Instant::now();
        self.idle = self.sampler.idle(now);
    }

    /// Restarts the timeouts.
    pub(super) fn restart(&mut self) {
        self.last_reading = Instant::now();
        self.sampler.restart(self.last_reading);
        self.idle = Duration::ZERO;
        self.quiet = Duration::ZERO;
    }

    /// The time since the last event.
    pub(super) fn quiet(&self) -> Duration {
        self.quiet
    }

    pub(super) fn has_been_idle(&self, time: Duration) -> bool {
        self.idle >= time
    }

    pub(super) fn is_stalled(&self) -> bool {
        self.has_been_idle(self.idle_timeout) || self.quiet() >= self.busy_timeout
    }
}
