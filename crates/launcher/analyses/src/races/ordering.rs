//! Finds the plain accesses that a later recording should order: those through which threads synchronise without
//! calling a library.
//!
//! Most other races exist only because these accesses are unordered. Ordering those as well would slow later recordings
//! down and change nothing.

use super::Detector;
use super::identify::Identification;
use super::scratch::Scratch;
use super::{Pass, RaceAnalysis, WatchedLines};
use relive_binaries::ordered_accesses::OrderedAccesses;
use relive_race_reports::Options;
use relive_race_reports::raw::RawReport;
use relive_session::replay::{Ending, ReplayError};
use relive_trace::manifest::{Accesses, Level};
use std::collections::BTreeMap;
use std::io;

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
        let learnt =
            folder.read_accesses(self.known_unless(false), &self.replayer.recorded()).map_err(ReplayError::Races)?;
        let interrupted = if let Ending::Interrupted(signal) = last.ending { Some(signal) } else { None };
        let is_new = OrderedAccesses::from_manifest(&self.replayer.recording().manifest.accesses).merge(&learnt) > 0;
        Ok((is_new || interrupted.is_some()).then_some(RaceAnalysis {
            found,
            interrupted,
            accesses: learnt,
            ordering: true,
            replays: false,
            watched,
        }))
    }

    /// Returns the accesses that the recording orders, or `None` if it `replays`, in which case there is no need to
    /// fall back to all racing accesses.
    pub(super) fn known_unless(&self, replays: bool) -> Option<&[Accesses]> {
        (!replays).then_some(&self.replayer.recording().manifest.accesses)
    }

    /// Replays up to `times` times without the detector, and stops at the first divergence. A plain replay reveals a
    /// stuck spin within seconds. Under the detector that takes minutes, because a thread may be slow for other
    /// reasons.
    pub(super) fn plain_replays(
        &self,
        times: usize,
        on_pass: &mut dyn FnMut(Pass),
    ) -> Result<PlainReplay, ReplayError> {
        let policy = self.replayer.first_policy();
        if self.replayer.recording().manifest.level != Level::Atomics {
            return Ok(PlainReplay::Unknown);
        }
        if policy.is_derived() {
            return Ok(PlainReplay::AsRecorded);
        }
        on_pass(Pass::Plain);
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
