//! Tells a failure of the program from a collision with another run, and from one that their load has provoked.

use super::Hunt;
use crate::experiments::{Stop, Verdict};
use crate::runs::footprint::Footprint;
use crate::runs::job::{Job, Progress};
use crate::runs::wait_for;
use crate::{Found, Shared};
use std::time::{Duration, Instant};

/// A failure that comes in one of this many runs without company has not needed it.
const RUNS_ALONE: u32 = 3;
/// Other runs are killed after at most this time to remove their files, or after `--timeout` if they share something.
const ENDING_TIME_MAX: Duration = Duration::from_secs(2);
/// A run may lose its core between a call and the entry in its footprint. A call that takes longer than this is left out.
const LOGGING_TIME_MAX: Duration = Duration::from_secs(1);

impl Hunt<'_> {
    /// Keeps the footprint of a run that has just ended for as long as one of `others` may have met it.
    pub(super) fn remember(&mut self, footprint: Footprint, others: &[Job]) {
        let oldest = others.iter().map(|job| job.started).min();
        self.ended.push((Instant::now(), footprint));
        self.ended.retain(|&(end, _)| oldest.is_some_and(|oldest| end >= oldest));
    }

    /// Lets `others` end, because they would disturb any trial. Returns what `failed` has shared with another run, and
    /// the number of those that have overlapped it.
    pub(super) fn part_from(&mut self, failed: &Job, mut others: Vec<Job>) -> Result<(Option<Shared>, usize), Stop> {
        let options = self.options;
        let own = failed.footprint(options)?;
        others.extract_if(.., |job| job.is_in_analysis()).for_each(|job| job.files.remove());
        let mut footprints: Vec<_> = self.ended.drain(..).filter(|it| it.0 >= failed.started).map(|it| it.1).collect();
        let deadline = Instant::now() + LOGGING_TIME_MAX;
        for job in &others {
            job.await_footprint(deadline)?;
            footprints.push(job.footprint(options)?);
        }
        let shared = footprints.iter().find_map(|other| own.shared_with(other));
        // A run that is killed could leave the shared thing in a state in which all later ones fail.
        let time =
            shared.as_ref().map_or((self.summary.capacity.usual_time() * 2).min(ENDING_TIME_MAX), |_| options.timeout);
        let (start, files) = (Instant::now(), others.iter().map(|job| job.files.clone()).collect::<Vec<_>>());
        while !others.is_empty() && start.elapsed() < time {
            wait_for(others.iter(), (&self.launchers, options), &self.blocked)?;
            let (launchers, blocked) = (&mut self.launchers, &self.blocked);
            others.retain_mut(|job| matches!(job.advance(options, launchers, blocked), Ok(Progress::Busy)));
        }
        drop(others);
        files.iter().for_each(crate::runs::files::RunFiles::remove);
        Ok((shared, footprints.len()))
    }

    /// Returns the failed run, unless it has only collided with one of the `count` others.
    pub(super) fn unless_collision(
        &mut self,
        found: Found,
        (shared, count): (Option<Shared>, usize),
    ) -> Result<Option<Found>, Stop> {
        // Each trial of a hang takes seconds, which a mere remark is not worth.
        if count == 0 || shared.is_none() && found.identity.is_hang() {
            return Ok(Some(found));
        }
        // A finding must not be lost for a lack of time, nor a collision be reported.
        let deadline = if shared.is_none() { self.budget.deadline() } else { None };
        let alone = self
            .trials_until(&found, deadline)
            .first(RUNS_ALONE, &found.experiment, Verdict::Fails)
            .map(|it| it.is_some());
        match (alone, shared) {
            (Ok(true), _) => Ok(Some(found)),
            (Ok(false) | Err(Stop::OutOfTime), None) => Ok(Some(Found { beside: Some(count), ..found })),
            (Ok(false), Some(shared)) => {
                self.summary.collision = Some(self.phrase_for(&found));
                if self.summary.capacity.has_seen_sharing() {
                    self.summary.passed_sharing = self.summary.passed;
                }
                self.summary.capacity.note_collision(shared);
                Ok(None)
            }
            (Err(stop), _) => Err(stop),
        }
    }
}
