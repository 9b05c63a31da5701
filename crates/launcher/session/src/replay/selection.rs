//! Selects the processes that run in a replay: all of them, or one process (`--process`) and the ancestors needed to
//! create it.
//!
//! The plan, the watchdog and the check of the replay's ending all use this selection.

use super::ReplayError;
use relive_processes::launch::supervise::Outcome;
use relive_store::process_tree;
use relive_trace::plan::role;
use relive_trace::recording::{End, Process, Recording};
use relive_trace::schedule::Entry;
use std::path::Path;

/// The most processes that an error message lists.
const LISTED_PROCESSES_MAX: usize = 20;

/// The role of each process image in a replay.
#[derive(Clone, Debug)]
pub struct Selection {
    /// The image selected with `--process`; `None` for all.
    only: Option<u32>,
    /// The role of each image by index. Empty if all images replay in full.
    roles: Vec<u32>,
    /// The image that the user wants to debug, even if all must run for that.
    chosen: Option<u32>,
}

impl Selection {
    pub(super) fn all() -> Self {
        Self { only: None, roles: Vec::new(), chosen: None }
    }

    /// Selects the process image `number` of the recording in `folder` and the images that it executes. Its ancestors
    /// run only until they have created it.
    pub(super) fn single(recording: &Recording, folder: &Path, number: u32) -> Result<Self, ReplayError> {
        let folder = folder.to_owned();
        if recording.process(number).is_none() {
            return Err(ReplayError::NoProcess { there: describe_processes(recording, &folder), folder, number });
        }
        if !recording.manifest.environment_recorded {
            return Err(ReplayError::NeedsInputs { folder, number });
        }
        let mut roles = vec![role::ABSENT; recording.process_count() as usize];
        let mut set = |image: u32, part| roles[image as usize] = part;
        for image in process_tree::ancestors(recording, number) {
            set(image, role::ANCESTOR);
        }
        for image in process_tree::images_from(recording, number) {
            set(image, role::WHOLE);
        }
        set(number, role::TARGET);
        Ok(Self { only: Some(number), roles, chosen: Some(number) })
    }

    /// Selects all processes if the chosen one, or an ancestor, has shared memory with others under the scheduler.
    pub(super) fn with_sharers(self, recording: &Recording) -> Self {
        let is_shared = |entry| matches!(entry, Entry::Resume { is_shared: true, .. });
        let threads = recording.threads().filter(|thread| thread.schedule().any(is_shared));
        let sharers: Vec<&Process> = threads.filter_map(|thread| recording.process_of(thread.index)).collect();
        let of_first = sharers.first().map(|first| process_tree::images_from(recording, first.index));
        let is_needed = of_first.is_some_and(|images| sharers.iter().any(|process| !images.contains(&process.index)))
            && sharers.iter().any(|process| self.runs(process.index));
        if is_needed { Self { chosen: self.chosen, ..Self::all() } } else { self }
    }

    /// The image that the user wants to debug, even if all must run for that.
    pub fn chosen(&self) -> Option<u32> {
        self.chosen
    }

    /// How the chosen process ended in the recording.
    pub fn outcome_of_chosen(&self, recording: &Recording) -> Option<Outcome> {
        Self { only: Some(self.chosen?), ..Self::all() }.recorded(recording)
    }

    /// Whether all processes run because the chosen one shares memory.
    pub fn has_sharers(&self) -> bool {
        self.chosen.is_some() && self.only.is_none()
    }

    /// The only image that runs, except for its ancestors.
    pub fn only(&self) -> Option<u32> {
        self.only
    }

    /// Returns the roles, in the form that the plan stores.
    pub(super) fn roles(&self) -> &[u32] {
        &self.roles
    }

    /// Whether an image is started at all.
    pub(super) fn runs(&self, image: u32) -> bool {
        self.roles.get(image as usize).is_none_or(|&part| part != role::ABSENT)
    }

    /// Whether a process is replayed in full.
    fn replays_in_full(&self, process: &Process) -> bool {
        self.roles.get(process.index as usize).is_none_or(|&part| matches!(part, role::WHOLE | role::TARGET))
    }

    /// Returns the processes that are replayed in full.
    pub(super) fn processes<'a>(&'a self, recording: &'a Recording) -> impl Iterator<Item = &'a Process> {
        recording.processes().filter(|process| self.replays_in_full(process))
    }

    /// Returns the number of events that each thread must complete, by thread index.
    pub(super) fn totals(&self, recording: &Recording) -> Vec<u64> {
        let mut totals = vec![0; recording.thread_count() as usize];
        for thread in self.processes(recording).flat_map(|process| &process.threads) {
            totals[*thread as usize] = recording.thread(*thread).map_or(0, |thread| thread.events);
        }
        totals
    }

    /// Returns, by thread index, whether the thread must also complete its recorded system calls.
    pub(super) fn have_calls(&self, recording: &Recording) -> Vec<bool> {
        let mut have = vec![false; recording.thread_count() as usize];
        if !recording.manifest.environment_recorded {
            return have;
        }
        for thread in self.processes(recording).flat_map(|process| &process.threads) {
            have[*thread as usize] = recording.thread(*thread).is_some_and(|thread| !thread.stream.is_empty());
        }
        have
    }

    /// Returns how the selected process, or else the first one, ended in the recording, if that is known.
    pub(super) fn recorded(&self, recording: &Recording) -> Option<Outcome> {
        // After `MPI_Abort`, the MPI launcher and the rank itself race to end the process.
        if let Some((code, _)) = relive_mpi::abort_of(recording)
            && self.only.is_none()
        {
            return Some(Outcome::Exited(code & 0xFF));
        }
        let images = process_tree::images_from(recording, self.only.unwrap_or(0));
        let last = recording.process(*images.last()?)?;
        let is_first = self.only.is_none() || process_tree::is_of_first_process(recording, last);
        let outcome = if is_first { recording.manifest.outcome } else { None };
        match outcome {
            Some(outcome) => Some(outcome.into()),
            None if self.only.is_some() => process_tree::outcome(recording, last),
            None => match recording.process(0)?.end {
                End::Exited { .. } => process_tree::outcome(recording, recording.process(0)?),
                _ => None,
            },
        }
    }
}

/// Lists the processes for an error message: `0 (sh), 1 (sh, fork of 0)`.
fn describe_processes(recording: &Recording, folder: &Path) -> String {
    let members = process_tree::members(recording, folder);
    let describe = |member: &process_tree::Member| match member.origin {
        process_tree::Origin::First => format!("{} ({})", member.index, member.name()),
        origin => format!("{} ({}, {origin})", member.index, member.name()),
    };
    let text = members.iter().take(LISTED_PROCESSES_MAX).map(describe).collect::<Vec<_>>().join(", ");
    match members.len().checked_sub(LISTED_PROCESSES_MAX) {
        Some(more @ 1..) => format!("{text} and {more} more, which `relive ps` lists"),
        _ => text,
    }
}
