//! Replays a trace of an older release whose runtime has left the error of a failed `dlsym` in the program's heap.
//!
//! Up to format 19, the error stayed if the linker had placed the failing lookup last. It does so when those releases are
//! built with Rust 1.100, and did not with the compilers of their time. The trace does not say which compiler it was, so
//! only a replay can tell.

use super::{Ending, Policy, ReplayError, Replayed, Replayer};
use relive_trace::control::flag;
use relive_trace::derived::DerivedOrder;
use std::collections::BTreeMap;
use std::io::{self, Write};
use std::sync::{Mutex, PoisonError};

/// What this command has found out, by the digest of the recording. A read-only trace cannot keep it, and a command opens
/// its trace several times.
static FOUND: Mutex<BTreeMap<u128, bool>> = Mutex::new(BTreeMap::new());

impl Replayer {
    fn known_failed_lookup(&self) -> Option<bool> {
        DerivedOrder::keeps_failed_lookup(&self.folder, &self.recording)
            .or_else(|| FOUND.lock().unwrap_or_else(PoisonError::into_inner).get(&self.recording.digest()).copied())
    }

    fn note_failed_lookup(&self, is_kept: bool) {
        FOUND.lock().unwrap_or_else(PoisonError::into_inner).insert(self.recording.digest(), is_kept);
        DerivedOrder::note_failed_lookup(&self.folder, &self.recording, is_kept);
    }

    fn may_keep_failed_lookup(&self) -> bool {
        let manifest = &self.recording.manifest;
        // An MPI library loads libgcc_s, and the lookup then succeeds.
        let may_fail = manifest.mpi.is_none() && self.recording.is_preloaded(0);
        manifest.quirks().may_keep_failed_lookup && manifest.environment_recorded && may_fail
    }

    /// Whether an earlier replay has matched the recording only with that error in the heap.
    pub(super) fn keeps_failed_lookup(&self) -> bool {
        self.may_keep_failed_lookup() && self.known_failed_lookup() == Some(true)
    }

    /// Finds out by silent replays whether the trace needs that error, unless that is known. An analysis or a debugger
    /// cannot start again when it diverges. Returns the signal that has interrupted those replays, if one has.
    ///
    /// # Errors
    /// As [`Replayer::run`].
    pub fn probe_failed_lookup(&self) -> Result<Option<i32>, ReplayError> {
        if !self.may_keep_failed_lookup() || self.known_failed_lookup().is_some() {
            return Ok(None);
        }
        let plain = Self::open(&self.folder, &self.runtime, self.allow)?.silent();
        let mut replayed = plain.run(&Policy::Timestamps, Some(&mut io::sink()))?;
        if replayed.has_diverged()
            && let Some(retried) = plain.run_with_failed_lookup(&replayed, Some(&mut io::sink()))?
        {
            replayed = retried;
        }
        if let Ending::Interrupted(signal) = replayed.ending {
            return Ok(Some(signal));
        }
        if !self.keeps_failed_lookup() {
            self.note_failed_lookup(false);
        }
        Ok(None)
    }

    /// Retries with that error in the heap after the attempt `before` has diverged. Returns `None` unless the trace
    /// allows that, and the retry matches the recording. Output that has been echoed is not echoed again.
    ///
    /// # Errors
    /// As [`Replayer::run`].
    pub fn run_with_failed_lookup(
        &self,
        before: &Replayed,
        output: Option<&mut (dyn Write + Send)>,
    ) -> Result<Option<Replayed>, ReplayError> {
        if !self.may_keep_failed_lookup() || self.keeps_failed_lookup() || !self.can_retry() {
            return Ok(None);
        }
        let mut other = self.reopened()?;
        other.instrument.flags |= flag::KEEPS_FAILED_LOOKUP;
        let replayed = other.retry(before, output)?;
        if replayed.as_ref().is_some_and(Replayed::has_matched) {
            log::debug!("only a replay that keeps the failed lookup matched the recording, so later ones keep it");
            self.note_failed_lookup(true);
        }
        Ok(replayed)
    }
}
