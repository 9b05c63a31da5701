//! Drives the race analysis of a recording, which takes two replays (`RecPlay`, section 5). The detection pass finds
//! which bytes race, and the identification pass finds which accesses touch them.
//!
//! The passes exchange their results through files in a temporary folder. The same passes find the accesses that
//! `--learn` orders in later recordings.

pub mod coverage;
mod detect;
pub mod fidelity;
mod identify;
pub mod instructions;
mod library_internal;
mod ordering;
mod queries;
mod sample;
pub mod saved;
pub mod scope;
mod scratch;
pub mod stops;

use detect::{DetectionResult, UNFLUSHED_RESULTS};
use identify::Identification;
use ordering::PlainReplay;
use relive_binaries::ordered_accesses::OrderedAccesses;
use relive_processes::restrictions;
use relive_race_reports::raw::{
    AccessKind, NO_THREAD, RawDivergence, RawReport, RawThread, RawUnobserved, RawUnplaced,
};
use relive_race_reports::text::first_cause;
use relive_race_reports::{Options, Report};
use relive_session::replay::{Ending, Policy, ReplayError, Replayed, Replayer};
use relive_store::source_facts;
use relive_trace::control::flag;
use relive_trace::manifest::Level;
use relive_trace::races::{FOUND, RESULTS};
use scratch::{Scratch, take_result_files};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;

/// One replay of a race analysis, for progress messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pass {
    /// A replay without the detector, which shows whether the recording replays.
    Plain,
    /// The detection pass, which finds the racing bytes.
    Detection,
    /// The detection pass again, logging every read of the cache lines on which its speculation failed.
    Misspeculated,
    /// The detection pass a third time, logging every read of all lines, because speculation failed on further lines.
    EachRead,
    /// The detection pass again, with happens-before edges from the atomic instructions that the recording orders.
    AtomicEdges,
    /// The identification pass, which watches the racing bytes.
    Identification {
        /// The number of racing bytes.
        bytes: u64,
    },
    /// The previous pass again in strict timestamp order, because it diverged with relaxed ordering.
    StrictOrder,
}

/// What a race analysis should find in addition to races, or in their place.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AnalysisExtras {
    /// Find all accesses that the recording could have ordered, even if none of them races.
    pub accesses: bool,
    /// Look first for accesses through which threads synchronise. Look for races only if the recording already orders
    /// all of those, because most races disappear once they are ordered.
    pub ordering_first: bool,
}

/// The result of a race analysis.
#[derive(Debug, Default)]
pub struct RaceAnalysis {
    /// The races, with raw addresses that are not symbolized yet.
    pub found: RawReport,
    /// The signal with which the user interrupted the analysis, if any.
    pub interrupted: Option<i32>,
    /// The accesses to racing bytes and synchronisation variables that a recording could order.
    pub accesses: OrderedAccesses,
    /// Whether threads synchronise through those accesses. If not, they may be plain races.
    pub ordering: bool,
    /// Whether the recording replays without divergence. Always `false` if that was not tested.
    pub replays: bool,
    /// Where plain instructions access atomic variables, although the recording does not order them.
    pub(crate) unordered: Option<String>,
    pub(crate) watched: WatchedLines,
}

/// Returns the headline of the divergence, if the replay diverged.
fn headline(ending: &Ending) -> Option<String> {
    if let Ending::Diverged(report) = ending { Some(report.headline.clone()) } else { None }
}

/// Whether a replay reached the end of the recording.
fn reached_end(ending: &Ending) -> bool {
    matches!(ending, Ending::AsRecorded(_) | Ending::RecordingEnds(_))
}

/// The default options of a report, with the sources of the trace.
pub fn options_for(replayer: &Replayer) -> Options {
    Options { sources: source_facts::open(replayer.folder(), replayer.recording()), ..Options::default() }
}

/// Runs the race analysis, and finds what `extras` asks for. `on_pass` is called before each replay. `options` are those
/// of the report that will be built from the result.
///
/// # Errors
/// [`ReplayError`] if a replay could not be started or the temporary folder cannot be used.
pub fn analyse(
    replayer: Replayer,
    options: &Options,
    extras: AnalysisExtras,
    on_pass: &mut dyn FnMut(Pass),
) -> Result<RaceAnalysis, ReplayError> {
    restrictions::check_detector().map_err(ReplayError::Restricted)?;
    Detector { is_learning: extras.ordering_first, ..Detector::new(replayer.silent()) }.run(options, extras, on_pass)
}

/// Names the race that has most likely made a replay diverge. `stuck_spin` is from the report of that divergence.
///
/// # Errors
/// As for [`analyse`].
pub fn cause_of_divergence(
    replayer: Replayer,
    options: &Options,
    stuck_spin: Option<(u32, u64)>,
    on_pass: &mut dyn FnMut(Pass),
) -> Result<Option<String>, ReplayError> {
    restrictions::check_detector().map_err(ReplayError::Restricted)?;
    let accesses = replayer.recording().manifest.level == Level::Atomics;
    let is_rank = replayer.recording().manifest.mpi.is_some();
    let mut detector = Detector::new(replayer.silent());
    detector.replayer.instrument_mut().stuck_spin = stuck_spin;
    let extras = AnalysisExtras { accesses, ordering_first: false };
    let analysis = detector.run_passes(options, extras, &PlainReplay::Unknown, on_pass)?;
    if is_rank {
        // The races of threads that take turns replay, and a write to a pending send changes nothing in its own rank.
        let mut report = Report::new(&analysis.found, options);
        report.races.retain(|race| race.accesses[0].kind == AccessKind::Receive);
        return Ok(first_cause(report));
    }
    let atomic = |places| format!("a race on an atomic variable: {}", fidelity::unordered_at(places));
    Ok(first_cause(Report::new(&analysis.found, options)).or(analysis.unordered.as_deref().map(atomic)))
}

/// The replays of one race analysis.
struct Detector {
    replayer: Replayer,
    /// The analysis serves `--learn`: it looks for accesses that a later recording should order.
    is_learning: bool,
    /// A plain replay has diverged, so the passes use strict timestamp order.
    diverges: bool,
    /// A pass has diverged with relaxed ordering, so the later ones do not try that.
    is_strict: bool,
}

impl Detector {
    fn new(replayer: Replayer) -> Self {
        Self { replayer, is_learning: false, diverges: false, is_strict: false }
    }

    /// Whether races are wanted, and not the accesses that a later recording should order.
    fn is_for_races(&self) -> bool {
        !self.is_learning && !self.diverges && self.replayer.instrument().stuck_spin.is_none()
    }

    fn run(
        mut self,
        options: &Options,
        extras: AnalysisExtras,
        on_pass: &mut dyn FnMut(Pass),
    ) -> Result<RaceAnalysis, ReplayError> {
        let plain = if extras.accesses { self.plain_replays(on_pass)? } else { PlainReplay::Unknown };
        match plain {
            PlainReplay::Diverges { stuck_spin: None } => self.diverges = true,
            PlainReplay::Diverges { stuck_spin } => self.replayer.instrument_mut().stuck_spin = stuck_spin,
            PlainReplay::Interrupted(signal) => {
                return Ok(RaceAnalysis { interrupted: Some(signal), ..RaceAnalysis::default() });
            }
            PlainReplay::Unknown | PlainReplay::AsRecorded => {}
        }
        self.run_passes(options, extras, &plain, on_pass)
    }

    fn run_passes(
        &mut self,
        options: &Options,
        extras: AnalysisExtras,
        plain: &PlainReplay,
        on_pass: &mut dyn FnMut(Pass),
    ) -> Result<RaceAnalysis, ReplayError> {
        let (analysis, is_partial) = self.run_both_passes(options, extras, plain, on_pass)?;
        if !is_partial || !analysis.found.races.is_empty() {
            return Ok(analysis);
        }
        // The detection pass diverged but the identification pass did not. That is a matter of chance, so another
        // detection pass may get further.
        self.run_both_passes(options, extras, plain, on_pass).map(|(analysis, _)| analysis)
    }

    /// Runs both passes. The flag is `true` if the detection pass diverged but the identification pass reached the end,
    /// so that racing bytes may have been missed.
    fn run_both_passes(
        &mut self,
        options: &Options,
        extras: AnalysisExtras,
        plain: &PlainReplay,
        on_pass: &mut dyn FnMut(Pass),
    ) -> Result<(RaceAnalysis, bool), ReplayError> {
        let folder = Scratch::new().map_err(ReplayError::Races)?;
        let (first, detected) = self.detection_pass(&folder, plain, on_pass)?;
        let DetectionResult { mut lines, mut missed, unseen, sharers, has_gaps, unflushed, seen, .. } = detected;
        if extras.ordering_first || matches!(plain, PlainReplay::Diverges { .. }) {
            lines.add_process_shared(seen.conflicts());
        }
        let left_at = headline(&first.ending);
        if left_at.is_none() {
            lines.last_reads.clear();
        }
        // A replay that diverged was killed, so missing final results are expected.
        let complete = unflushed == 0 || left_at.is_some() || matches!(first.ending, Ending::Interrupted(_));
        if !complete {
            missed.push(RawUnobserved { what: UNFLUSHED_RESULTS.to_owned(), count: unflushed });
        }
        let bytes =
            lines.racing.values().chain(lines.last_reads.values()).map(|bytes| u64::from(bytes.count_ones())).sum();
        missed.extend(coverage::unchecked_loads(self.replayer.recording(), &lines));
        let gaps = coverage::of_processes(&self.replayer, &unseen, &sharers);
        let complete = complete && !has_gaps && gaps.is_empty();
        let mut found = RawReport { complete, unobserved: [missed, gaps].concat(), ..RawReport::default() };
        let goes_on = self.replayer.goes_on_after(&first.ending);
        let ordering = if goes_on && (extras.ordering_first || self.replayer.instrument().stuck_spin.is_some()) {
            self.ordering_pass(&folder, &lines, &found, options, on_pass)?
        } else {
            None
        };
        let replays = matches!(plain, PlainReplay::AsRecorded);
        let ordering = match ordering {
            Some(analysis) if extras.ordering_first || analysis.interrupted.is_some() => {
                return Ok((RaceAnalysis { replays, ..analysis }, false));
            }
            other => other.map(|analysis| analysis.accesses),
        };
        let wanted = bytes > 0
            || !lines.misused.is_empty()
            || !lines.of_chunks.is_empty()
            || extras.accesses && !lines.variables.is_empty();
        let first_gaps = first.gaps.clone();
        let (mut last, mut watched) = (first, lines);
        if wanted && goes_on {
            let variables = watched.variables.clone();
            let task = Identification { folder: &folder, before: &found, variables, options, bytes };
            (found, last) = self.identify_sample_or_all(&task, &mut watched, extras, on_pass)?;
        } else if wanted {
            found.unplaced = RawUnplaced { bytes, certain: false };
        }
        let is_partial = left_at.is_some() && reached_end(&last.ending);
        let left_at = headline(&last.ending).or(left_at);
        found.diverged = left_at.map(|what| RawDivergence { thread: NO_THREAD, event: 0, what });
        found.threads = self.threads(&found.threads);
        coverage::add_gaps(&mut found, first_gaps.into_iter().chain(last.gaps));
        found.broken_off = coverage::broken_off(self.replayer.recording());
        let interrupted = if let Ending::Interrupted(signal) = last.ending { Some(signal) } else { None };
        let (learnt, atomic) =
            folder.read_accesses(self.known_unless(replays), &self.replayer.recorded()).map_err(ReplayError::Races)?;
        let ordered = OrderedAccesses::from_manifest(&self.replayer.recording().manifest.accesses);
        let unordered = atomic.without(&ordered).places();
        // A recording that already replays needs no more ordered accesses, which would slow later recordings down.
        let learns = extras.ordering_first || matches!(plain, PlainReplay::Diverges { .. });
        let accesses = if learns { ordering.unwrap_or(learnt) } else { OrderedAccesses::default() };
        Ok((RaceAnalysis { found, interrupted, accesses, ordering: false, replays, unordered, watched }, is_partial))
    }

    /// Runs one pass. If it is interrupted, its gaps say how far it got.
    fn pass(
        &mut self,
        flag: u32,
        folder: &Path,
        watched: u64,
        on_pass: &mut dyn FnMut(Pass),
    ) -> Result<Replayed, ReplayError> {
        let mut replayed = self.pass_in_some_order(flag, folder, watched, on_pass)?;
        if let Ending::Interrupted(_) = replayed.ending {
            let pass = if flag & flag::RACES == 0 { "racing accesses" } else { "racing bytes" };
            let what = format!(
                "the rest of the run: the search for {pass} was stopped after {} of {} events",
                replayed.events,
                self.replayer.recording().events()
            );
            replayed.gaps.push((what, 1));
        }
        Ok(replayed)
    }

    /// Runs one pass with relaxed ordering. Uses strict timestamp order if that diverges or is known to diverge.
    fn pass_in_some_order(
        &mut self,
        flag: u32,
        folder: &Path,
        watched: u64,
        on_pass: &mut dyn FnMut(Pass),
    ) -> Result<Replayed, ReplayError> {
        let stuck_spin = self.replayer.instrument().stuck_spin;
        let is_strict = self.diverges || self.is_strict;
        let learns = if self.is_learning && flag & flag::RACES_WATCHED != 0 { flag::COLLECT_ACCESSES } else { 0 };
        // A search for accesses to order needs those of OpenMP's runtime too.
        let openmp = if self.is_for_races() { flag::OPENMP_CONSTRUCTS } else { 0 };
        let flags = flag::TRANSLATED | flag | learns | openmp | if is_strict { 0 } else { flag::RELAXED_ORDER };
        let instrument = self.replayer.instrument_mut();
        instrument.flags = flags | instrument.flags & flag::IGNORES_LOCKS;
        instrument.races = Some(folder.to_owned());
        instrument.watched = watched;
        instrument.event_log = None;
        // Discard the program's output, which the user saw during the recording.
        let mut nowhere = io::sink();
        if is_strict || self.replayer.is_solved() {
            return self.replayer.run(&Policy::Timestamps, Some(&mut nowhere));
        }
        let policy = Policy::choose_without_deriving(self.replayer.recording(), self.replayer.folder());
        let replayed = self.replayer.run(&policy, Some(&mut nowhere))?;
        // The expected stuck spin occurs in any order, so it is no reason to retry.
        if matches!(&replayed.ending, Ending::Diverged(report) if stuck_spin.is_none() || report.stuck_spin != stuck_spin)
        {
            on_pass(Pass::StrictOrder);
            self.is_strict = true;
            self.replayer.instrument_mut().flags &= !flag::RELAXED_ORDER;
            // Delete the results of the diverged attempt.
            for kind in [FOUND, RESULTS] {
                take_result_files(folder, kind).map_err(ReplayError::Races)?;
            }
            return self.replayer.run(&Policy::Timestamps, Some(&mut nowhere));
        }
        Ok(replayed)
    }

    /// Returns all threads of the recording, merged with the creation sites that the detector has `reported` for some
    /// of them.
    fn threads(&self, reported: &[RawThread]) -> Vec<RawThread> {
        let recording = self.replayer.recording();
        let mut creators = BTreeMap::new();
        for number in 0..recording.thread_count() {
            creators.extend(recording.children(number).iter().map(|&child| (child, number)));
        }
        let reported = |number| reported.iter().find(|thread| thread.number == number).cloned().unwrap_or_default();
        let thread = |number| RawThread {
            number,
            name: recording.name(number),
            creator: creators.get(&number).copied().unwrap_or(NO_THREAD),
            ..reported(number)
        };
        (0..recording.thread_count()).map(thread).collect()
    }
}

/// The memory that the identification pass watches, as byte masks of cache lines.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct WatchedLines {
    /// The racing bytes of each line.
    pub(crate) racing: BTreeMap<u64, u64>,
    /// One line and byte mask for each synchronisation variable.
    variables: BTreeSet<(u64, u64)>,
    /// The variables on which threads wait in the kernel. They count as synchronisation whatever else accesses them.
    #[serde(default)]
    waited: BTreeSet<(u64, u64)>,
    /// The instructions whose accesses are to be treated as synchronisation.
    #[serde(default)]
    #[serde(rename = "meant")]
    atomic_instructions: BTreeSet<u64>,
    /// The atomic instructions that create no edge.
    #[serde(default)]
    relaxed: BTreeSet<u64>,
    /// The line and byte mask of the first byte of each misused mutex.
    #[serde(default)]
    misused: BTreeSet<(u64, u64)>,
    /// For each line, the bytes that threads read after their last synchronisation. Used only if the replay diverged.
    #[serde(default)]
    #[serde(rename = "open")]
    last_reads: BTreeMap<u64, u64>,
    /// For each line, the bytes on which two chunks of an OpenMP loop conflict within one thread.
    #[serde(default)]
    of_chunks: BTreeMap<u64, u64>,
    /// The passes find most variables as they run, so that `variables` need not be complete.
    #[serde(default)]
    follows_atomics: bool,
    /// In such a pass, an instruction whose source is unusable is taken to order.
    #[serde(default)]
    unsourced_orders: bool,
    /// The detection pass may speculate although the recording orders accesses.
    #[serde(skip)]
    speculates: bool,
    /// The lines that have raced in an earlier detection pass over a serial trace. A repetition checks no others.
    #[serde(skip)]
    suspects: Vec<u64>,
    /// When the lines have raced in a serial trace. The identification pass is faster with this.
    #[serde(skip)]
    periods: Vec<[u64; 2]>,
}

impl WatchedLines {
    /// Marks these bytes as synchronisation between processes, so that every access to them is to be ordered.
    fn add_process_shared(&mut self, lines: impl Iterator<Item = (u64, u64)>) {
        for line in lines {
            self.variables.insert(line);
            self.waited.insert(line);
        }
    }

    /// How many bytes are to be watched.
    pub(crate) fn bytes(&self) -> u64 {
        let lines =
            self.racing.values().chain(self.last_reads.values()).chain(self.variables.iter().map(|(_, bytes)| bytes));
        lines.map(|bytes| u64::from(bytes.count_ones())).sum()
    }

    /// Notes in `found` how many racing bytes the identification pass reported no race for. `met` holds the bytes for
    /// which it did. Returns true if there are any.
    fn note_unidentified_bytes(&self, met: &BTreeMap<u64, u64>, ending: &Ending, found: &mut RawReport) -> bool {
        let mut left = self.racing.clone();
        for (line, bytes) in met.iter().chain(self.variables.iter().map(|(line, bytes)| (line, bytes))) {
            left.entry(*line).and_modify(|left| *left &= !bytes);
        }
        let bytes: u64 = left.values().map(|bytes| u64::from(bytes.count_ones())).sum();
        // Only the identification pass knows all the order that atomics create.
        let certain = bytes > 0 && self.variables.is_empty() && !self.follows_atomics;
        match ending {
            Ending::AsRecorded(_) | Ending::RecordingEnds(_) if certain => {
                let what = "bytes that race in the first replay, and for which nobody raced in the second".to_owned();
                found.unobserved.push(RawUnobserved { what, count: bytes });
                found.complete = false;
            }
            Ending::Interrupted(_) => found.unplaced = RawUnplaced { bytes, certain: false },
            Ending::AsRecorded(_) | Ending::RecordingEnds(_) => {}
            _ => found.unplaced = RawUnplaced { bytes, certain },
        }
        bytes > 0
    }
}

/// Marks the bytes in the mask `bytes`, counted from `address`, as a synchronisation variable. Returns `false` if they
/// were all marked already.
fn add_variable(lines: &mut WatchedLines, address: u64, bytes: u64) -> bool {
    let (line, shift) = (address / 64, address % 64);
    let high = if shift == 0 { 0 } else { bytes >> (64 - shift) };
    let parts = [(line, bytes << shift), (line + 1, high)];
    // Use `count`, not `any`, so that both parts are inserted.
    parts.into_iter().filter(|part| part.1 != 0 && lines.variables.insert(*part)).count() > 0
}

#[cfg(test)]
mod tests {
    use super::WatchedLines;
    use relive_race_reports::raw::RawReport;
    use relive_session::replay::Ending;

    #[test]
    fn unidentified_racing_bytes_are_reported() {
        let lines = |variables: &[(u64, u64)]| WatchedLines {
            racing: [(5, 0b1111), (6, 1)].into(),
            variables: variables.iter().copied().collect(),
            ..WatchedLines::default()
        };
        let left = |lines: &WatchedLines, ending: &Ending| {
            let mut found = RawReport::default();
            lines.note_unidentified_bytes(&[(5, 0b11), (7, 1)].into(), ending, &mut found);
            let missed: u64 = found.unobserved.iter().map(|one| one.count).sum();
            (found.unplaced.bytes, found.unplaced.certain, missed)
        };
        let (cut, ended) = (Ending::SharesMemory { process: 1 }, Ending::RecordingEnds(None));
        assert_eq!(left(&lines(&[]), &cut), (3, true, 0));
        assert_eq!(left(&lines(&[(6, 1)]), &cut), (2, false, 0));
        assert_eq!(left(&lines(&[]), &ended), (0, false, 3));
        assert_eq!(left(&lines(&[(6, 1)]), &ended), (0, false, 0), "what atomics order does not race");
        assert_eq!((lines(&[(6, 1)]).bytes(), lines(&[]).bytes()), (6, 5));
    }
}
