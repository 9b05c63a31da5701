//! Limits the race analyses that only give hints to a fifth of the time that a hunt would take if no run failed.

use crate::HuntOptions;
use std::time::{Duration, Instant};

const FACTOR_MIN: u32 = 4;
const FACTOR_MAX: u32 = 30;
/// An analysis takes at least [`FACTOR_MIN`] times as long as its run, and gets at most [`FACTOR_MAX`] times plus this.
/// One that exceeds its time silently gives later runs no racing accesses.
const EXTRA_MAX: Duration = Duration::from_secs(5);
/// The analyses get one part in this many of the hunt's time.
const TIME_PARTS: u32 = 5;

#[derive(Debug)]
pub(crate) struct Budget {
    start: Instant,
    time: Duration,
    runs: u32,
    /// The first run may have compiled the tests, so the shortest one is the best estimate of the others.
    shortest_run: Option<Duration>,
    last_run: Duration,
    spent: Duration,
    /// What the next analysis is expected to take. `None` while one runs, and after one that did not finish.
    expected: Option<Duration>,
    /// The last analysis has given the next runs enough to try.
    skips_next: bool,
}

impl Budget {
    pub(crate) fn new(options: &HuntOptions<'_>) -> Self {
        Self::of(options.time.unwrap_or(Duration::MAX), options.runs.try_into().unwrap_or(u32::MAX))
    }

    fn of(time: Duration, runs: u32) -> Self {
        Self {
            start: Instant::now(),
            time,
            runs,
            shortest_run: None,
            last_run: Duration::ZERO,
            spent: Duration::ZERO,
            expected: Some(Duration::ZERO),
            skips_next: false,
        }
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.start.checked_add(self.time)
    }

    pub(crate) fn elapsed(&self) -> Duration {
        self.start.elapsed()
    }

    pub(crate) fn time_left(&self) -> Duration {
        self.time.saturating_sub(self.elapsed())
    }

    pub(crate) fn shortest_run(&self) -> Duration {
        self.shortest_run.unwrap_or_default()
    }

    pub(crate) fn add_run(&mut self, time: Duration) {
        self.last_run = time;
        self.shortest_run = Some(self.shortest_run.unwrap_or(time).min(time));
    }

    /// The time for an analysis of run number `run`, which has just ended. Other schedules show other races, but fewer and fewer.
    pub(crate) fn reserve(&mut self, run: u64) -> Option<Duration> {
        // The margin covers the time that it takes to end an analysis.
        let whole = (self.time / (TIME_PARTS + 1)).min(self.shortest_run().saturating_mul(self.runs) / TIME_PARTS);
        let left = whole.saturating_sub(self.spent).min(self.time_left());
        let is_power_of_four = run.is_power_of_two() && run.ilog2().is_multiple_of(2);
        if !is_power_of_four || std::mem::take(&mut self.skips_next) {
            return None;
        }
        if left < self.expected?.max(self.last_run * FACTOR_MIN) {
            return None;
        }
        self.expected = None;
        Some(left.min(self.last_run * FACTOR_MAX + EXTRA_MAX))
    }

    pub(crate) fn skip_next(&mut self) {
        self.skips_next = true;
    }

    pub(crate) fn settle(&mut self, time: Duration, is_complete: bool) {
        self.spent += time;
        self.expected = is_complete.then_some(time);
    }
}

#[cfg(test)]
mod tests {
    use super::{Budget, Duration};

    const HOUR: Duration = Duration::from_hours(1);

    /// The time that the analyses of 100 runs of an hour each get, if each needs `hours`.
    fn spent(mut budget: Budget, hours: u32) -> Duration {
        for run in 1..=100 {
            budget.add_run(HOUR);
            if let Some(time) = budget.reserve(run) {
                budget.settle(time.min(HOUR * hours), HOUR * hours <= time);
            }
        }
        budget.spent
    }

    #[test]
    fn analyses_get_at_most_a_fifth_of_the_hunt() {
        assert_eq!(spent(Budget::of(Duration::MAX, 100), 2), HOUR * 8);
        assert_eq!(spent(Budget::of(Duration::MAX, 100), 9), HOUR * 18);
        assert_eq!(spent(Budget::of(HOUR * 60, u32::MAX), 500), HOUR * 10);
        assert_eq!(spent(Budget::of(HOUR * 10, u32::MAX), 1), Duration::ZERO);
    }
}
