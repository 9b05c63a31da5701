//! `relive trim`: replays a trace with a cut, and writes what follows the snapshots as a new one.

use super::{Ending, Policy, ReplayError, Replayed, Replayer};
use crate::record::flight::MARK_INTERVAL;
use relive_processes::private_folder;
use relive_store::cutting::{self, CutError};
use relive_store::process_tree;
use relive_trace::manifest::SyscallLevel;
use relive_trace::recording::{End, Recording};
use relive_trace::schedule::Entry;
use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;
use std::{fs, io};

/// Each attempt replays the whole trace, and begins twice as many marks earlier as the one before. There are this
/// many, or more if the marks are denser than usual, so that the attempts reach equally far back.
const ATTEMPTS: u32 = 8;

/// Why a trace was not trimmed.
#[derive(Debug, thiserror::Error)]
pub enum TrimError {
    /// The replay could not be started.
    #[error(transparent)]
    Replay(#[from] ReplayError),
    /// The new trace could not be made.
    #[error(transparent)]
    Cut(#[from] CutError),
    /// This process has relive's own state in its memory, or has run untranslated.
    #[error(
        "process {0} was not translated from its first instruction; record with --level syscall, or with --keep-last"
    )]
    OtherLevel(u32),
    /// The trace does not say when anything happened.
    #[error("it was recorded with --chaos or by an earlier version, and has no times; record again")]
    NoMarks,
    /// The original or the new trace does not replay.
    #[error("the replay of the {0} trace diverged: {1}")]
    Diverged(&'static str, String),
    /// Each attempt has lacked a snapshot.
    #[error("some process could not take a snapshot near that time; check the free space, or choose another time")]
    NoSnapshot,
    /// This signal has ended a replay.
    #[error("interrupted by signal {0}")]
    Interrupted(i32),
}

/// The times of the marks, of the threads with these indices.
fn times(recording: &Recording, threads: impl Iterator<Item = u32>) -> BTreeSet<u64> {
    let entries =
        threads.filter_map(|index| recording.thread(index)).flat_map(relive_trace::stream::ThreadStream::schedule);
    entries.filter_map(|entry| if let Entry::Mark(mark) = entry { Some(mark.time) } else { None }).collect()
}

impl Replayer {
    /// Writes at least the last `keep` of the trace into the empty folder `target`, and replays that to check it.
    ///
    /// # Errors
    /// [`TrimError`]; the target is then incomplete.
    pub fn trim(self, keep: Duration, target: &Path) -> Result<(), TrimError> {
        let mut source = self.silent();
        let cuts = source.cuts_before(keep)?;
        let snapshots = target.join("snapshots");
        let reach = MARK_INTERVAL * (1 << (ATTEMPTS - 1));
        for attempt in 0..=cuts.len().next_power_of_two().ilog2() {
            let cut = cuts[((1 << attempt) - 1).min(cuts.len() - 1)];
            if attempt >= ATTEMPTS && Duration::from_micros(cuts[0] - cut) > reach {
                break;
            }
            log::debug!("cutting at {cut} microseconds");
            private_folder::create(&snapshots).map_err(CutError::from)?;
            source.instrument.cut = Some((snapshots.clone(), cut));
            let is_whole = cut == 0 || !source.run_to_end("original")?.lacks_snapshot;
            if is_whole {
                cutting::trim(&source.recording, &source.folder, &snapshots, cut, target)?;
            }
            fs::remove_dir_all(&snapshots).map_err(CutError::from)?;
            if is_whole {
                let new = Self {
                    print_progress: source.print_progress,
                    ..Self::open(target, &source.runtime, source.allow)?
                };
                return new.silent().run_to_end("new").map(drop);
            }
        }
        Err(TrimError::NoSnapshot)
    }

    /// The times at which a cut keeps enough, the latest first. The last one is the start of the trace.
    fn cuts_before(&self, keep: Duration) -> Result<Vec<u64>, TrimError> {
        let recording = &self.recording;
        let has_run = |main| recording.thread(main).is_some_and(|thread| thread.events > 0);
        if let Some(other) = recording
            .processes()
            .find(|it| !recording.is_at_syscall_level(it.index) && (it.index == 0 || has_run(it.main_thread)))
        {
            return Err(TrimError::OtherLevel(other.index));
        }
        if recording.manifest.syscall_level == SyscallLevel::UntranslatedFirst {
            return Err(TrimError::OtherLevel(0));
        }
        let all = times(recording, 0..recording.thread_count());
        if recording.manifest.quirks().lacks_marks || all.is_empty() && recording.manifest.chaos.is_some() {
            return Err(TrimError::NoMarks);
        }
        let mut latest =
            Duration::from_micros(all.last().copied().unwrap_or(0)).saturating_sub(keep).as_micros() as u64;
        // The new trace has the end of the first process only if that has a mark after the cut.
        let first: Vec<_> =
            process_tree::images_from(recording, 0).into_iter().filter_map(|index| recording.process(index)).collect();
        let own = times(recording, first.iter().flat_map(|image| &image.threads).copied()).pop_last().unwrap_or(0);
        if first.last().is_some_and(|last| last.end != End::Live || last.fatal_signal.is_some())
            && Duration::from_micros(latest.saturating_sub(own)) < MARK_INTERVAL
        {
            latest = latest.min(own);
        }
        let start = recording.manifest.dropped_us;
        Ok(all.range(..=latest).rev().copied().filter(|&time| time > start).chain([start]).collect())
    }

    fn run_to_end(&self, which: &'static str) -> Result<Replayed, TrimError> {
        let replayed = self.run(&Policy::Timestamps, Some(&mut io::sink()))?;
        match replayed.ending {
            Ending::Diverged(report) => Err(TrimError::Diverged(which, report.headline)),
            Ending::Interrupted(signal) => Err(TrimError::Interrupted(signal)),
            _ => Ok(replayed),
        }
    }
}
