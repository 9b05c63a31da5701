//! Replays a trace of the atomics level as if it had been recorded at the sync level.
//!
//! If a program has atomic accesses that the recording did not know, those decide which of the known ones run, and the
//! replay diverges. It may still match when none is ordered, as a parallel loop does whose result is the same whichever
//! thread computes a part. So the atomics level is never a worse choice than the sync level.

use super::{Attempt, Ending, Policy, ReplayError, Replayed, Replayer};
use relive_trace::derived::DerivedOrder;
use std::io::Write;

impl Replayed {
    /// Whether the replay has ended at a divergence, or has gone on after one that counts as a failure.
    pub fn has_diverged(&self) -> bool {
        matches!(self.ending, Ending::Diverged(_)) || self.nonfatal.as_ref().is_some_and(|passed| passed.is_failure)
    }
}

impl Replayer {
    /// Leaves out the atomic events if an earlier replay has matched the recording only without them.
    #[must_use]
    pub fn as_last_matched(mut self) -> Self {
        if !self.is_solved() && DerivedOrder::are_atomics_refuted(&self.folder, &self.recording) {
            self.recording.drop_atomics();
        }
        self
    }

    /// Retries without the atomic events after the attempt `before` has diverged. Returns `None` unless the trace allows
    /// that, and the retry matches the recording. Output that has been echoed is not echoed again.
    ///
    /// # Errors
    /// As [`Replayer::run`].
    pub fn run_without_atomics(
        &self,
        before: &Replayed,
        output: Option<&mut (dyn Write + Send)>,
    ) -> Result<Option<Replayed>, ReplayError> {
        if self.is_solved() || !self.recording.can_drop_atomics() || !self.can_retry() {
            return Ok(None);
        }
        let opened = Self::open(&self.folder, &self.runtime, self.allow)?;
        let mut other = Self { selection: self.selection.clone(), instrument: self.instrument.clone(), ..opened };
        other.recording.drop_atomics();
        let attempt = Attempt { echoed: before.echoed, uses_relaxed_order: false };
        let replayed = other.attempt(&Policy::Timestamps, attempt, output)?;
        if replayed.has_diverged() {
            return Ok(None);
        }
        if matches!(replayed.ending, Ending::AsRecorded(_) | Ending::RecordingEnds(_)) {
            log::debug!("only a replay without atomic events matched the recording, so later ones leave them out");
            DerivedOrder::refute_atomics(&self.folder, &self.recording);
        }
        Ok(Some(replayed))
    }
}
