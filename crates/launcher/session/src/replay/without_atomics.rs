//! Replays a trace of the atomics level as if it had been recorded at the sync level.
//!
//! If a program has atomic accesses that the recording did not know, those decide which of the known ones run, and the
//! replay diverges. It may still match when none is ordered, as a parallel loop does whose result is the same whichever
//! thread computes a part. So the atomics level is never a worse choice than the sync level.

use super::{ReplayError, Replayed, Replayer};
use relive_trace::derived::DerivedOrder;
use std::io::Write;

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
        let mut other = self.reopened()?;
        other.recording.drop_atomics();
        let replayed = other.retry(before, output)?;
        if replayed.as_ref().is_some_and(Replayed::has_matched) {
            log::debug!("only a replay without atomic events matched the recording, so later ones leave them out");
            DerivedOrder::refute_atomics(&self.folder, &self.recording);
        }
        Ok(replayed)
    }
}
