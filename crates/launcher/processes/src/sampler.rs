//! Measures for how long a program has made no progress, and for how long it has been idle.
//!
//! Every stall detector of the launcher feeds a [`Sampler`], and only decides which timeouts apply. *Progress* is a change
//! of a value that the caller reads, such as a count of events. *Activity* is work that leaves no such mark, such as the
//! use of CPU time. Time in which the launcher itself did not run counts towards no timeout.

use std::time::{Duration, Instant};

/// A longer gap between two samples means that the launcher was stopped, or that the machine was suspended. Such a gap
/// counts towards no timeout.
const PAUSE_MIN: Duration = Duration::from_millis(500);

/// When the value `P` has last changed, and when the program was last active.
#[derive(Debug)]
pub struct Sampler<P = u64> {
    progress: Option<P>,
    sampled: Instant,
    progressed: Instant,
    /// Never before `progressed`.
    active: Instant,
}

/// What has happened since the previous sample.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sample {
    /// Whether the value has changed. That is true of the first sample.
    pub has_progressed: bool,
    /// The time since the previous sample, but no more than would count as a pause.
    pub gap: Duration,
    /// The time that was left out as a pause.
    pub pause: Duration,
}

impl<P: PartialEq> Sampler<P> {
    /// Starts to measure at `now`.
    pub fn new(now: Instant) -> Self {
        Self { progress: None, sampled: now, progressed: now, active: now }
    }

    /// Takes a sample. Call this several times a second.
    pub fn sample(&mut self, progress: P, now: Instant) -> Sample {
        let gap = now - std::mem::replace(&mut self.sampled, now);
        let pause = if gap > PAUSE_MIN { gap } else { Duration::ZERO };
        self.progressed = now.min(self.progressed + pause);
        self.active = now.min(self.active + pause);
        let has_progressed = self.progress.as_ref() != Some(&progress);
        if has_progressed {
            self.progress = Some(progress);
            self.restart(now);
        }
        Sample { has_progressed, gap: gap.min(PAUSE_MIN), pause }
    }

    /// Counts as progress.
    pub fn restart(&mut self, now: Instant) {
        self.progressed = now;
        self.active = now;
    }

    /// Notes that the program is active.
    pub fn note_activity(&mut self, now: Instant) {
        self.active = now.max(self.progressed);
    }

    /// Takes only `time` off the idle time, so that a program that wakes up now and then still counts as idle.
    pub fn note_brief_activity(&mut self, time: Duration, now: Instant) {
        self.note_activity(now.min(self.active + time));
    }

    /// The time without progress.
    pub fn standstill(&self, now: Instant) -> Duration {
        now - self.progressed
    }

    /// The time without progress or activity.
    pub fn idle(&self, now: Instant) -> Duration {
        now - self.active
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Instant, Sampler};

    const TICK: Duration = Duration::from_millis(100);

    /// A sampler whose value has stayed the same for five ticks, and the present time.
    fn stalled() -> (Sampler, Instant) {
        let start = Instant::now();
        let mut sampler = Sampler::new(start);
        for tick in 0..=5 {
            assert_eq!(sampler.sample(7, start + TICK * tick).has_progressed, tick == 0);
        }
        (sampler, start + TICK * 5)
    }

    #[test]
    fn activity_ends_the_idle_time_and_progress_ends_the_standstill_too() {
        let (mut sampler, now) = stalled();
        sampler.note_brief_activity(TICK, now);
        assert_eq!((sampler.standstill(now), sampler.idle(now)), (TICK * 5, TICK * 4));
        sampler.note_activity(now);
        assert_eq!((sampler.standstill(now), sampler.idle(now)), (TICK * 5, Duration::ZERO));
        let now = now + TICK;
        sampler.sample(8, now);
        assert_eq!((sampler.standstill(now), sampler.idle(now)), (Duration::ZERO, Duration::ZERO));
    }

    #[test]
    fn a_pause_of_the_launcher_does_not_count() {
        let (mut sampler, now) = stalled();
        let now = now + Duration::from_hours(1);
        assert_eq!(sampler.sample(7, now).pause, Duration::from_hours(1));
        assert_eq!((sampler.standstill(now), sampler.idle(now)), (TICK * 5, TICK * 5));
    }
}
