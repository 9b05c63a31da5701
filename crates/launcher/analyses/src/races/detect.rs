//! The detection pass of the race analysis, which finds the racing bytes.
//!
//! The pass speculates: data that a thread reads again and again is logged only once (sticky reads). If that leaves
//! some cache lines undecided, the pass is repeated with every read of those lines logged. If further lines are then
//! undecided, a third run logs every read.
//!
//! In a serial trace the pass follows atomics as they run. If many lines seem to race and it has missed such edges, it is
//! repeated with the synchronisation variables that it has found.

use super::Detector;
use super::library_internal::loads_openmp_late;
use super::ordering::PlainReplay;
use super::scratch::{Scratch, take_result_files};
use super::{Pass, WatchedLines, reached_end};
use relive_order::kind::Family;
use relive_race_reports::raw::RawUnobserved;
use relive_session::replay::{Ending, ReplayError, Replayed};
use relive_trace::control::flag;
use relive_trace::manifest::Level;
use relive_trace::races::word::{self, not_translated};
use relive_trace::races::{FOUND, UNOBSERVED_FUNCTIONS, WATCH};
use relive_trace::record::Record;
use relive_trace::stream::ThreadStream;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::{fs, io};

/// The result of the detection pass.
#[derive(Debug)]
pub(super) struct DetectionResult {
    /// The racing bytes and the synchronisation variables.
    pub(super) lines: WatchedLines,
    /// What the pass could not observe.
    pub(super) missed: Vec<RawUnobserved>,
    /// The process images that were not analysed, each with one of [`word::unseen`].
    pub(super) unseen: BTreeMap<u64, u64>,
    /// The process images that have a writable shared mapping of each file.
    pub(super) sharers: BTreeMap<u64, BTreeSet<u64>>,
    /// Whether accesses or edges are among what was [missed](Self::missed).
    pub(super) has_gaps: bool,
    /// How many processes ended without writing their final results.
    pub(super) unflushed: u64,
    /// The accesses of each process to process-shared memory.
    pub(super) seen: SharedAccesses,
    /// The cache lines on which speculation failed, so that it is unknown whether they race.
    undecided: BTreeSet<u64>,
}

impl Detector {
    /// Runs the detection pass, repeating it if speculation fails or many lines seem to race.
    pub(super) fn detection_pass(
        &mut self,
        folder: &Scratch,
        plain: &PlainReplay,
        on_pass: &mut dyn FnMut(Pass),
    ) -> Result<(Replayed, DetectionResult), ReplayError> {
        let level = self.replayer.recording().manifest.level;
        let may_follow = self.is_for_races() && level != Level::Atomics;
        let mut known = WatchedLines {
            follows_atomics: may_follow && level == Level::Serial,
            speculates: matches!(plain, PlainReplay::AsRecorded) && self.is_for_races() && self.has_few_atomic_events(),
            ..WatchedLines::default()
        };
        let (replayed, detected) = self.detect_until_decided(folder, &known, on_pass)?;
        let DetectionResult { lines, .. } = &detected;
        let races = |(line, bytes): &(u64, u64)| lines.racing.get(line).is_some_and(|racing| racing & bytes != 0);
        let lacks_edges =
            if known.follows_atomics { lines.variables.iter().any(races) } else { !lines.variables.is_empty() };
        let would_help =
            lacks_edges && lines.racing.len() > FEW_RACING_LINES && (may_follow || level == Level::Atomics);
        if !would_help || !reached_end(&replayed.ending) {
            return Ok((replayed, detected));
        }
        (known.follows_atomics, known.speculates) = (may_follow, false);
        known.variables.clone_from(&lines.variables);
        known.suspects.clone_from(&lines.suspects);
        known.waited.clone_from(&lines.waited);
        let mut announce = |pass| on_pass(if pass == Pass::Detection { Pass::AtomicEdges } else { pass });
        let (again, mut detected_again) = self.detect_until_decided(folder, &known, &mut announce)?;
        if !reached_end(&again.ending) {
            let ended = if matches!(again.ending, Ending::Interrupted(_)) { again } else { replayed };
            return Ok((ended, detected));
        }
        detected_again.lines.variables.extend(&detected.lines.variables);
        detected_again.lines.waited.extend(&detected.lines.waited);
        Ok((again, detected_again))
    }

    /// Each hand-over through an atomic variable may spoil a speculation, which costs up to two more passes.
    fn has_few_atomic_events(&self) -> bool {
        const EVENTS_PER_ATOMIC_MIN: u64 = 100;
        let recording = self.replayer.recording();
        let streams = (0..recording.thread_count()).filter_map(|index| recording.thread(index));
        let atomic = streams.flat_map(ThreadStream::entries).map(|entry| match entry.record {
            Record::Tally { family: Family::Atomic, count } => u64::from(count),
            _ => 0,
        });
        atomic.sum::<u64>() <= recording.events() / EVENTS_PER_ATOMIC_MIN
    }

    /// Repeats the detection pass with less speculation until no line is undecided.
    pub(super) fn detect_until_decided(
        &mut self,
        folder: &Scratch,
        known: &WatchedLines,
        on_pass: &mut dyn FnMut(Pass),
    ) -> Result<(Replayed, DetectionResult), ReplayError> {
        folder.watch(known).map_err(ReplayError::Races)?;
        if known.follows_atomics {
            folder.answer_queries(&self.replayer).map_err(ReplayError::Races)?;
        }
        // Each speculation assumes that most accesses are ordered, and that a thread runs no tasks.
        let wanted =
            if self.replayer.instrument().flags & flag::IGNORES_LOCKS == 0 && !loads_openmp_late(&self.replayer) {
                flag::RACES
            } else {
                flag::RACES | flag::EACH_READ
            };
        for (pass, flags) in [(Pass::Detection, 0), (Pass::Misspeculated, 0), (Pass::EachRead, flag::EACH_READ)] {
            on_pass(pass);
            let replayed = self.pass(wanted | flags, folder.path(), 0, on_pass)?;
            let mut detected = folder.read_detection_result().map_err(ReplayError::Races)?;
            detected.lines.follows_atomics = known.follows_atomics;
            if known.follows_atomics
                && self.replayer.recording().manifest.level == Level::Serial
                && reached_end(&replayed.ending)
            {
                detected.lines.suspects = detected.lines.racing.keys().copied().collect();
            } else {
                detected.lines.periods.clear();
            }
            log::debug!("{} lines race; {} variables", detected.lines.racing.len(), detected.lines.variables.len());
            if detected.undecided.is_empty() || matches!(replayed.ending, Ending::Interrupted(_)) {
                return Ok((replayed, detected));
            }
            folder.watch_undecided(&detected.undecided).map_err(ReplayError::Races)?;
        }
        unreachable!("no line is undecided when every read is logged")
    }
}

/// For each cache line of process-shared memory, the bytes that each process has read and written.
#[derive(Debug, Default)]
pub(super) struct SharedAccesses(BTreeMap<u64, Vec<(usize, [u64; 2])>>);

impl SharedAccesses {
    fn add(&mut self, process: usize, line: u64, [read, written]: [u64; 2]) {
        let line = self.0.entry(line).or_default();
        match line.iter_mut().find(|(known, _)| *known == process) {
            Some((_, known)) => *known = [known[0] | read, known[1] | written],
            None => line.push((process, [read, written])),
        }
    }

    /// Returns the lines and bytes that one process has written and another has accessed. Processes may synchronise
    /// through these.
    pub(super) fn conflicts(&self) -> impl Iterator<Item = (u64, u64)> {
        self.0.iter().filter_map(|(&line, known)| {
            let of_pair = |(a, [_, written]): &(usize, [u64; 2]), (b, [read, other]): &(usize, [u64; 2])| {
                if a == b { 0 } else { written & (read | other) }
            };
            let bytes = known.iter().flat_map(|one| known.iter().map(move |other| of_pair(one, other)));
            Some((line, bytes.fold(0, |all, bytes| all | bytes))).filter(|&(_, bytes)| bytes != 0)
        })
    }
}

/// With at most this many lines that seem to race, repeating the detection pass with atomic edges is not worth the
/// time.
const FEW_RACING_LINES: usize = 8;

/// The description of what was not observed when a process ended without writing its final results.
pub(super) const UNFLUSHED_RESULTS: &str = "what a process did last, which a signal ended before it could be told";

/// Describes something that the detector could not observe, from its record type and subtype.
fn describe_unobserved(what: u64, which: u64) -> String {
    match (what, which) {
        (word::NATIVE, not_translated::CODE_RANGE) => "code that can't be translated, which ran natively".to_owned(),
        (word::NATIVE, not_translated::THREAD) => "threads that were found outside of translated code".to_owned(),
        (word::NATIVE, not_translated::PROCESS) => "a process that could not be translated: nothing of it".to_owned(),
        (word::NATIVE, not_translated::UNCLEAR) => "parts of what formatted input and output accessed".to_owned(),
        (word::NATIVE, not_translated::LEFT) => "calls of the C library that did not return in order".to_owned(),
        (word::NATIVE, not_translated::UNANSWERED) => "what debug information says about atomics".to_owned(),
        (word::NATIVE, not_translated::OPENMP) => {
            "what an unknown function of OpenMP's runtime runs and orders".to_owned()
        }
        (word::NATIVE, not_translated::UNKNOWN_LOADS) => {
            "bytes that atomic instructions change, whose loads count as atomic because debug information and source do not decide"
                .to_owned()
        }
        (word::NATIVE, not_translated::CHUNKS) => {
            "races between chunks of an OpenMP loop or sections that one thread ran, if it may have used data of its own"
                .to_owned()
        }
        (word::NATIVE, which @ not_translated::FUNCTIONS..) => {
            match UNOBSERVED_FUNCTIONS.get((which - not_translated::FUNCTIONS) as usize) {
                Some(name) => format!("what {}() accesses of its caller's memory", name.to_string_lossy()),
                None => "what a function of the C library accesses of its caller's memory".to_owned(),
            }
        }
        (word::UNKNOWN, number) => match iced_x86::Mnemonic::try_from(number as usize) {
            Ok(mnemonic) => format!("accesses of {}", format!("{mnemonic:?}").to_lowercase()),
            Err(_) => "accesses of an instruction".to_owned(),
        },
        _ => "something that this version does not know".to_owned(),
    }
}

impl Scratch {
    /// Makes the next detection pass log every read of these lines.
    fn watch_undecided(&self, lines: &BTreeSet<u64>) -> io::Result<()> {
        let words = lines.iter().flat_map(|&line| [word::MISSPECULATED, line, 0]);
        let mut file = fs::OpenOptions::new().append(true).open(self.path().join(WATCH))?;
        file.write_all(&words.flat_map(u64::to_le_bytes).collect::<Vec<u8>>())
    }

    /// Reads and merges the detection pass's results from all processes.
    fn read_detection_result(&self) -> io::Result<DetectionResult> {
        let (mut lines, mut missed) = (WatchedLines::default(), BTreeMap::new());
        let (mut undecided, mut seen) = (BTreeSet::new(), SharedAccesses::default());
        let (mut begun, mut ended, mut unseen) = (BTreeSet::new(), BTreeSet::new(), BTreeMap::new());
        let (mut sharers, mut has_gaps) = (BTreeMap::<u64, BTreeSet<u64>>::new(), false);
        for (process, words) in take_result_files(&self.0, FOUND)?.into_iter().enumerate() {
            for record in words.as_chunks::<{ word::COUNT }>().0 {
                match *record {
                    [word::RACING, line, bytes] => *lines.racing.entry(line).or_default() |= bytes,
                    [word::VARIABLE, line, bytes] => _ = lines.variables.insert((line, bytes)),
                    [word::WAITED, line, bytes] => {
                        lines.variables.insert((line, bytes));
                        lines.waited.insert((line, bytes));
                    }
                    [word::CHUNKS_CONFLICT, line, bytes] => *lines.of_chunks.entry(line).or_default() |= bytes,
                    [word::PERIODS, line, when] => lines.periods.push([line, when]),
                    [word::MISUSED, line, bytes] => _ = lines.misused.insert((line, bytes)),
                    [word::OPEN, line, bytes] => *lines.last_reads.entry(line).or_default() |= bytes,
                    [word::MISSPECULATED, line, _] => _ = undecided.insert(line),
                    [word::SHARED_READ, line, bytes] => seen.add(process, line, [bytes, 0]),
                    [word::SHARED_WRITTEN, line, bytes] => seen.add(process, line, [0, bytes]),
                    [word::BEGUN, process, _] => _ = begun.insert(process),
                    [word::UNSEEN, process, why] => _ = unseen.insert(process, why),
                    [word::ENDED, process, _] => _ = ended.insert(process),
                    [word::SHARES, process, file] => _ = sharers.entry(file).or_default().insert(process),
                    [what, which, count] => {
                        // These two were seen, and judged as well as the run allows.
                        has_gaps |= what != word::NATIVE
                            || !matches!(which, not_translated::UNKNOWN_LOADS | not_translated::CHUNKS);
                        *missed.entry(describe_unobserved(what, which)).or_default() += count;
                    }
                }
            }
        }
        let missed = missed.into_iter().map(|(what, count)| RawUnobserved { what, count }).collect();
        // If there is no record at all, the detector did not run or could not write.
        let unflushed = if begun.is_empty() && unseen.is_empty() { 1 } else { begun.difference(&ended).count() as u64 };
        Ok(DetectionResult { lines, missed, unseen, sharers, has_gaps, unflushed, seen, undecided })
    }
}

#[cfg(test)]
mod tests {
    use super::{DetectionResult, SharedAccesses, describe_unobserved};
    use crate::races::scratch::Scratch;
    use relive_race_reports::raw::RawUnobserved;
    use relive_trace::races::word::{self, not_translated};
    use relive_trace::races::{FOUND, UNOBSERVED_FUNCTIONS, WATCH};
    use std::fs;

    #[test]
    fn unobserved_functions_are_named() {
        let detected = |which| describe_unobserved(word::NATIVE, not_translated::FUNCTIONS + which);
        assert_eq!(
            detected(0),
            format!("what {}() accesses of its caller's memory", UNOBSERVED_FUNCTIONS[0].to_str().unwrap())
        );
        assert_eq!(
            detected(UNOBSERVED_FUNCTIONS.len() as u64),
            "what a function of the C library accesses of its caller's memory"
        );
    }

    #[test]
    fn processes_conflict_where_one_writes_and_another_accesses() {
        let mut seen = SharedAccesses::default();
        let detected = [
            (0, 5, [0b1, 0]),
            (1, 5, [0b1, 0]),
            (0, 6, [0, 0b0110]),
            (0, 6, [0b1000, 0]),
            (1, 6, [0b1110, 0]),
            (2, 7, [0b1, 0b1]),
            (1, 8, [0, 0b11]),
            (2, 8, [0, 0b10]),
        ];
        for (process, line, bytes) in detected {
            seen.add(process, line, bytes);
        }
        assert_eq!(seen.conflicts().collect::<Vec<_>>(), [(6, 0b0110), (8, 0b10)]);
    }

    #[test]
    fn what_several_processes_found_is_watched_once() {
        let folder = Scratch(tempfile::tempdir().unwrap().keep(), std::cell::OnceCell::new());
        let bytes = |words: &[u64]| words.iter().flat_map(|word| word.to_le_bytes()).collect::<Vec<u8>>();
        fs::write(
            folder.0.join(format!("{FOUND}-0")),
            bytes(&[10, 0, 0, 0, 5, 1, 1, 5, 8, 0, 5, 2, 2, 0, 3, 14, 6, 15]),
        )
        .unwrap();
        // The last record is truncated.
        fs::write(
            folder.0.join(format!("{FOUND}-12")),
            bytes(&[10, 12, 0, 0, 5, 2, 0, 9, 4, 15, 7, 0, 2, 0, 4, 11, 12, 0, 0, 7]),
        )
        .unwrap();
        fs::write(folder.0.join(format!("{FOUND}s")), bytes(&[0, 1, 1])).unwrap();
        let DetectionResult { lines, missed, unflushed, undecided, .. } = folder.read_detection_result().unwrap();
        folder.watch(&lines).unwrap();
        assert_eq!(lines.racing.into_iter().collect::<Vec<_>>(), [(5, 3), (9, 4)]);
        assert_eq!(lines.variables.into_iter().collect::<Vec<_>>(), [(5, 8), (6, 15)]);
        assert_eq!((unflushed, undecided), (1, [7].into()));
        assert_eq!(
            missed,
            [RawUnobserved { what: describe_unobserved(word::NATIVE, not_translated::CODE_RANGE), count: 7 }]
        );
        assert_eq!(fs::read(folder.0.join(WATCH)).unwrap(), bytes(&[0, 5, 3, 0, 9, 4, 1, 5, 8, 1, 6, 15, 14, 6, 15]));
    }
}
