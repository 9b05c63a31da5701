//! Finds the plain accesses that a later recording should order: those through which threads synchronise without
//! calling a library.
//!
//! Most other races exist only because these accesses are unordered. Ordering those as well would slow later recordings
//! down and change nothing.

use super::identify::Identification;
use super::scratch::{Scratch, take_result_files};
use super::{Detector, Pass, RaceAnalysis, WatchedLines};
use relive_binaries::ordered_accesses::OrderedAccesses;
use relive_race_reports::Options;
use relive_race_reports::raw::RawReport;
use relive_session::replay::{Ending, ReplayError};
use relive_store::recorded_paths::RecordedPaths;
use relive_trace::manifest::{Accesses, Level};
use relive_trace::races::{ORDERED_ACCESS, word};
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

/// How many plain replays must succeed when the analysis decides whether `--learn` records again.
const PLAIN_REPLAYS: usize = 3;

/// The result of replaying without the race detector.
#[derive(Clone, Copy, Debug)]
pub(super) enum PlainReplay {
    /// No such replay was run.
    Unknown,
    /// The replay follows the recording, or an earlier replay did.
    AsRecorded,
    /// The replay diverges. `stuck_spin` holds the thread and its event count if a thread got stuck.
    Diverges { stuck_spin: Option<(u32, u64)> },
    /// The user interrupted the replay with this signal.
    Interrupted(i32),
}

impl Detector {
    /// Runs the identification pass on synchronisation variables only. Returns their accesses if the recording leaves
    /// some of them unordered. After a stuck spin, looks instead for the accesses to the bytes that threads read last.
    pub(super) fn ordering_pass(
        &mut self,
        folder: &Scratch,
        lines: &WatchedLines,
        before: &RawReport,
        options: &Options,
        on_pass: &mut dyn FnMut(Pass),
    ) -> Result<Option<RaceAnalysis>, ReplayError> {
        let mut watched = WatchedLines { racing: BTreeMap::new(), ..lines.clone() };
        if self.replayer.instrument().stuck_spin.is_some() && !watched.last_reads.is_empty() {
            watched.variables.clear();
            watched.waited.clear();
        }
        if watched.bytes() == 0 {
            return Ok(None);
        }
        let task =
            Identification { folder, before, variables: watched.variables.clone(), options, bytes: watched.bytes() };
        let (found, last) = self.identification_pass(&task, &mut watched, on_pass)?;
        let (learnt, _) =
            folder.read_accesses(self.known_unless(false), &self.replayer.recorded()).map_err(ReplayError::Races)?;
        let interrupted = if let Ending::Interrupted(signal) = last.ending { Some(signal) } else { None };
        let is_new = OrderedAccesses::from_manifest(&self.replayer.recording().manifest.accesses).merge(&learnt) > 0;
        Ok((is_new || interrupted.is_some()).then_some(RaceAnalysis {
            found,
            interrupted,
            accesses: learnt,
            ordering: true,
            replays: false,
            unordered: None,
            watched,
        }))
    }

    /// Returns the accesses that the recording orders, or `None` if it `replays`, in which case there is no need to
    /// fall back to all racing accesses.
    pub(super) fn known_unless(&self, replays: bool) -> Option<&[Accesses]> {
        (!replays).then_some(&self.replayer.recording().manifest.accesses)
    }

    /// Replays without the detector, and stops at the first divergence. A plain replay reveals a stuck spin within
    /// seconds. Under the detector that takes minutes, because a thread may be slow for other reasons.
    pub(super) fn plain_replays(&self, on_pass: &mut dyn FnMut(Pass)) -> Result<PlainReplay, ReplayError> {
        let policy = self.replayer.first_policy();
        if self.replayer.recording().manifest.level != Level::Atomics {
            return Ok(PlainReplay::Unknown);
        }
        if policy.is_derived() {
            return Ok(PlainReplay::AsRecorded);
        }
        on_pass(Pass::Plain);
        let times = if self.is_learning { PLAIN_REPLAYS } else { 1 };
        for _ in 0..times {
            match self.replayer.run(&policy, Some(&mut io::sink()))?.ending {
                Ending::Diverged(report) => return Ok(PlainReplay::Diverges { stuck_spin: report.stuck_spin }),
                Ending::Interrupted(signal) => return Ok(PlainReplay::Interrupted(signal)),
                _ => {}
            }
        }
        Ok(PlainReplay::AsRecorded)
    }
}

impl Scratch {
    /// Returns the accesses to order that the identification pass found. Normally these are only the accesses whose
    /// order implies that of the other racing ones. If `known` already contains all of them, every racing access is
    /// added. The second result has those that access atomic variables.
    pub(super) fn read_accesses(
        &self,
        known: Option<&[Accesses]>,
        recorded: &RecordedPaths,
    ) -> io::Result<(OrderedAccesses, OrderedAccesses)> {
        let [mut learnt, mut all, mut atomic] = <[OrderedAccesses; 3]>::default();
        for words in take_result_files(&self.0, ORDERED_ACCESS)? {
            let mut paths: BTreeMap<u64, Vec<u8>> = BTreeMap::new();
            for record in words.as_chunks::<{ word::COUNT }>().0 {
                match *record {
                    [word::FILE_PATH, file, part] => paths.entry(file).or_default().extend(part.to_le_bytes()),
                    [word::RACED, file, at] => _ = all.add([[file, at]]),
                    [word::ON_ATOMIC_VARIABLE, file, at] => _ = atomic.add([[file, at]]),
                    [_, file, at] => _ = learnt.add([[file, at]]),
                }
            }
            for (file, path) in paths {
                let end = path.iter().position(|byte| *byte == 0).unwrap_or(path.len());
                let path = Path::new(OsStr::from_bytes(&path[..end]));
                let path = recorded.path(path).unwrap_or_else(|| path.to_owned());
                for accesses in [&mut learnt, &mut all, &mut atomic] {
                    accesses.set_path(file, &path);
                }
            }
        }
        learnt.merge(&atomic);
        if known.is_some_and(|known| OrderedAccesses::from_manifest(known).merge(&learnt) == 0) {
            learnt.merge(&all);
        }
        Ok((learnt, atomic))
    }
}
