//! Counts the trials of the stress test, and writes the failures, the progress and the result.

use super::Options;
use super::trial::{Finished, Verdict};
use std::collections::BTreeMap;
use std::io::{self, Write};
use std::time::{Duration, Instant};

/// The least time between two lines about the progress.
const PROGRESS_INTERVAL: Duration = Duration::from_mins(1);
/// The number of recordings in the command that repeats a failure.
const REPETITIONS: usize = 200;
/// The most lines of a failure's cause that are shown. Its folder has all of them.
const CAUSE_LINES_MAX: usize = 12;
/// The number of slowest guests that the result names.
const SLOWEST: usize = 8;

/// The trials so far.
pub(super) struct Summary<'a> {
    options: &'a Options,
    started: Instant,
    last_progress: Instant,
    recordings: usize,
    replays: usize,
    tolerated: usize,
    retried: usize,
    /// The headline of each failure.
    failures: Vec<String>,
    durations: BTreeMap<&'static str, Duration>,
}

impl<'a> Summary<'a> {
    pub(super) fn new(options: &'a Options) -> Self {
        Self {
            options,
            started: Instant::now(),
            last_progress: Instant::now(),
            recordings: 0,
            replays: 0,
            tolerated: 0,
            retried: 0,
            failures: Vec::new(),
            durations: BTreeMap::new(),
        }
    }

    pub(super) fn failures(&self) -> usize {
        self.failures.len()
    }

    /// Counts a trial. A failure is written at once, so that an interrupted run loses none.
    pub(super) fn add(&mut self, trial: Finished, out: &mut dyn Write) -> io::Result<()> {
        let Finished { guest, arguments, mode, seed, replays, duration, verdict } = trial;
        let mode = mode.name();
        let headline = format!("{guest} `{arguments}` in mode {mode}, seed {seed}");
        self.recordings += 1;
        self.replays += replays;
        *self.durations.entry(guest).or_default() += duration;
        match verdict {
            Verdict::Passed => {}
            Verdict::Tolerated => self.tolerated += 1,
            Verdict::Retried => {
                self.retried += 1;
                writeln!(out, "retried in strict order: {headline}")?;
            }
            Verdict::Failed { cause, kept } => {
                writeln!(out, "FAILED: {headline}")?;
                for line in cause.lines().take(CAUSE_LINES_MAX) {
                    writeln!(out, "    {line}")?;
                }
                writeln!(out, "  kept in {}", kept.display())?;
                let relive = self.options.relive.display();
                let flags = format!("--mode {mode} --seed {seed} --same-seed --recordings {REPETITIONS}");
                writeln!(out, "  repeat with: cargo xtask stress {guest} {flags} --relive {relive}")?;
                self.failures.push(headline);
            }
        }
        if self.last_progress.elapsed() >= PROGRESS_INTERVAL {
            self.last_progress = Instant::now();
            self.write_counts(out)?;
        }
        Ok(())
    }

    /// Writes the result of the whole run.
    pub(super) fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        let total: Duration = self.durations.values().sum();
        let mut slowest: Vec<_> = self.durations.iter().collect();
        slowest.sort_by_key(|(_, duration)| std::cmp::Reverse(**duration));
        let share =
            |(guest, duration): (_, &Duration)| format!("{guest} {:.0} %", 100.0 * duration.div_duration_f64(total));
        let shares: Vec<String> = slowest.into_iter().take(SLOWEST).map(share).collect();
        writeln!(out, "stress: the most time went to {}", shares.join(", "))?;
        for headline in &self.failures {
            writeln!(out, "stress: failed: {headline}")?;
        }
        self.write_counts(out)
    }

    fn write_counts(&self, out: &mut dyn Write) -> io::Result<()> {
        let Self { recordings, replays, tolerated, retried, .. } = self;
        let seconds = self.started.elapsed().as_secs_f64();
        let rate = f64::from(*recordings as u32) / seconds;
        writeln!(
            out,
            "stress: {recordings} recordings and {replays} replays in {seconds:.0} s ({rate:.1} recordings a second): \
             {} failed, {tolerated} tolerated divergences, {retried} retried",
            self.failures()
        )
    }
}
