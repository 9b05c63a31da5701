//! Tells a failure of the program from a collision with another run, and from one that their load has provoked.

use super::Hunt;
use crate::experiments::{Stop, Verdict};
use crate::runs::job::Job;
use crate::{Failure, Found, Shared};
use std::time::Instant;

/// A failure that comes in one of this many runs without company has not needed it.
const RUNS_ALONE: u32 = 3;

impl Hunt<'_> {
    fn fails_alone(&self, found: &Found, deadline: Option<Instant>) -> Result<bool, Stop> {
        Ok(self.trials_until(found, deadline).first(RUNS_ALONE, &found.experiment, Verdict::Fails)?.is_some())
    }

    /// Adds a remark to a failure that may have needed the load of `count` other runs.
    pub(super) fn with_load(&self, found: Found, count: usize) -> Result<Found, Stop> {
        // Each trial of a hang takes seconds, which a mere remark is not worth.
        if count == 0 || found.identity.is_hang() {
            return Ok(found);
        }
        match self.fails_alone(&found, self.budget.deadline()) {
            Ok(true) => Ok(found),
            Ok(false) | Err(Stop::OutOfTime) => Ok(Found { beside: Some(count), ..found }),
            Err(stop) => Err(stop),
        }
    }

    /// Withdraws all runs, because that of `job` shares something. Returns its failure if it has one that comes alone too.
    pub(super) fn after_sharing(
        &mut self,
        job: Job,
        shared: Shared,
        failure: Option<Failure>,
    ) -> Result<Option<Found>, Stop> {
        let found = failure.map(|failure| self.describe(&job, failure));
        let (files, refusal) = (job.files.clone(), job.refusal());
        self.jobs.push(job);
        self.finish_jobs()?;
        self.summary.capacity.note(shared);
        if let Some(found) = found.transpose()? {
            // A finding must not be lost for a lack of time, nor a collision be reported.
            if self.fails_alone(&found, None)? {
                return self.unless_harmless(found, refusal, &files);
            }
            self.summary.collision = Some(self.phrase_for(&found));
        }
        files.remove();
        Ok(None)
    }
}
