//! Replays a trace again under another assumption about its recording, after an attempt has diverged.

use super::{Attempt, Ending, Policy, ReplayError, Replayed, Replayer};
use std::io::Write;

impl Replayed {
    /// Whether the replay has ended at a divergence, or has gone on after one that counts as a failure.
    pub fn has_diverged(&self) -> bool {
        matches!(self.ending, Ending::Diverged(_)) || self.nonfatal.as_ref().is_some_and(|passed| passed.is_failure)
    }

    /// Whether the replay has reached the end of the recording without diverging.
    pub(super) fn has_matched(&self) -> bool {
        !self.has_diverged() && matches!(self.ending, Ending::AsRecorded(_) | Ending::RecordingEnds(_))
    }
}

impl Replayer {
    /// Another replayer of this trace, with the same processes and tool.
    pub(super) fn reopened(&self) -> Result<Self, ReplayError> {
        let opened = Self::open(&self.folder, &self.runtime, self.allow)?;
        Ok(Self { selection: self.selection.clone(), instrument: self.instrument.clone(), ..opened })
    }

    /// Replays in strict timestamp order, and echoes no output that the attempt `before` has echoed. Returns `None` if
    /// this replay diverges too.
    pub(super) fn retry(
        &self,
        before: &Replayed,
        output: Option<&mut (dyn Write + Send)>,
    ) -> Result<Option<Replayed>, ReplayError> {
        let attempt = Attempt { echoed: before.echoed, uses_relaxed_order: false };
        let replayed = self.attempt(&Policy::Timestamps, attempt, output)?;
        if replayed.has_diverged() { Ok(None) } else { Ok(Some(replayed)) }
    }
}
