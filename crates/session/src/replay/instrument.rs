//! The instrumentation of a replay: the translator, the race detector, the serial scheduler and the event log.

use super::{Ending, OUT_OF_TIME, ReplayError, Replayer};
use crate::store::event_log::EventLogs;
use relive_trace::control::flag;
use relive_trace::races::HAS_RACES;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// The instrumentation of a replay.
#[derive(Clone, Debug, Default)]
pub(crate) struct Instrument {
    /// Bits of `control::flag`.
    pub(crate) flags: u32,
    /// The folder in which the race detector writes its results.
    pub(crate) races: Option<PathBuf>,
    /// How many bytes the identification pass watches.
    pub(crate) watched: u64,
    /// The thread and event count at which an earlier replay got stuck; see
    /// [`Report::stuck_spin`](super::divergence::Report::stuck_spin).
    pub(crate) stuck_spin: Option<(u32, u64)>,
    /// The race analysis serves `--learn`: it looks for accesses that a later recording should order.
    pub(crate) learning: bool,
    /// A replay with relaxed ordering has diverged, so use strict timestamp order.
    pub(crate) diverges: bool,
    /// The path of the event log that the replay writes.
    pub(crate) event_log: Option<PathBuf>,
}

impl Replayer {
    /// Makes the replay run under binary translation, with a tool that inserts no code.
    #[must_use]
    pub fn translated(self) -> Self {
        Self { instrument: Instrument { flags: flag::TRANSLATED, ..Instrument::default() }, ..self }
    }

    /// Makes the serial scheduler drive the replay: one thread of a process runs at a time, in timestamp order.
    ///
    /// # Errors
    /// [`ReplayError::SerialNeedsInputs`] if the trace has no recorded inputs.
    pub fn driven(mut self) -> Result<Self, ReplayError> {
        if !self.recording.manifest.environment_recorded {
            return Err(ReplayError::SerialNeedsInputs { folder: self.folder });
        }
        self.instrument.flags |= flag::DRIVEN;
        Ok(self)
    }

    /// Makes a serial trace replay in parallel, from its events alone.
    #[must_use]
    pub fn without_schedules(mut self) -> Self {
        self.recording.drop_schedules();
        self
    }

    /// Interrupts any replay that still runs at `deadline`.
    #[must_use]
    pub fn until(self, deadline: Instant) -> Self {
        Self { deadline: Some(deadline), ..self }
    }

    /// Limits a race analysis to `time`.
    #[must_use]
    pub fn within(self, time: Duration) -> Self {
        let now = Instant::now();
        Self { deadline: now.checked_add(time), half_time: now.checked_add(time / 2), ..self }
    }

    /// Whether an analysis may start another replay after one that ended so.
    pub(crate) fn goes_on_after(&self, ending: &Ending) -> bool {
        match ending {
            Ending::Interrupted(signal) => *signal == OUT_OF_TIME && !has_passed(self.deadline),
            _ => true,
        }
    }

    pub(super) fn is_out_of_time(&self) -> bool {
        let folder = self.instrument.races.as_ref().filter(|_| self.instrument.flags & flag::RACES != 0);
        has_passed(self.deadline)
            || has_passed(self.half_time) && folder.is_some_and(|folder| folder.join(HAS_RACES).exists())
    }

    /// Makes the replay discard the program's standard error.
    #[must_use]
    pub fn silent(mut self) -> Self {
        self.instrument.flags |= flag::SILENT;
        self
    }

    /// Makes each replay write the event log of this trace or rank into `logs`.
    pub fn log_events(&mut self, logs: &EventLogs) {
        self.instrument.event_log = Some(logs.log(self.recording.manifest.mpi.as_ref().map_or(0, |rank| rank.rank)));
    }
}

fn has_passed(time: Option<Instant>) -> bool {
    time.is_some_and(|time| Instant::now() >= time)
}
