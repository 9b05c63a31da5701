//! Runs the identification pass until it knows all atomic operations that matter.
//!
//! Where source is missing or changed, the truth lies between two assumptions: that the undecided instructions order
//! nothing, and that they are all atomic and ordering. A race under both stands. One under the first alone is possible.
//! If the system's libraries and the user's code both have such instructions, a round between the two tells their races
//! apart.

use super::Detector;
use super::queries::QueryServer;
use super::scratch::Scratch;
use super::{Pass, WatchedLines, add_variable, reached_end};
use relive_debuginfo::names::base_name;
use relive_debuginfo::stacks::RawModule;
use relive_race_reports::classify::{Class, Classifier};
use relive_race_reports::raw::{Certainty, RawRace, RawReport};
use relive_race_reports::{Options, Report, images};
use relive_session::replay::{Ending, ReplayError, Replayed};
use relive_sources::Lacking;
use relive_trace::control::flag;
use std::collections::{BTreeMap, BTreeSet};

/// What all repetitions of the pass share.
pub(super) struct Identification<'a> {
    pub(super) folder: &'a Scratch,
    /// What the detection pass has found.
    pub(super) before: &'a RawReport,
    /// The synchronisation variables that it has found.
    pub(super) variables: BTreeSet<(u64, u64)>,
    pub(super) options: &'a Options,
    /// The number of bytes to announce.
    pub(super) bytes: u64,
}

/// What the instructions are taken for whose source is unusable.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Assumed {
    Unordered,
    /// Only those in the system's libraries order.
    SystemOrders,
    Ordering,
}

impl Assumed {
    /// Whether an instruction that lacks this is taken to order.
    fn covers(self, lacking: &Lacking) -> bool {
        self == Self::Ordering || self == Self::SystemOrders && lacking.is_of_system
    }
}

/// The last repetition under one assumption.
struct Settled {
    found: RawReport,
    last: Replayed,
    report: Report,
    /// The undecided instructions that were taken for relaxed.
    weakened: BTreeMap<u64, Lacking>,
}

impl Detector {
    /// Identifies the accesses to `lines`, and leaves in those what reproduces the races, including the possible ones.
    pub(super) fn identification_pass(
        &mut self,
        task: &Identification<'_>,
        lines: &mut WatchedLines,
        on_pass: &mut dyn FnMut(Pass),
    ) -> Result<(RawReport, Replayed), ReplayError> {
        if self.is_for_races() && !lines.variables.is_empty() {
            task.folder.answer_queries(&self.replayer).map_err(ReplayError::Races)?;
        }
        let mut most = self.settle(task, lines, Assumed::Unordered, on_pass)?;
        if self.may_lack_reference_counts(lines, &most) {
            most = self.with_reference_counts(task, lines, most, on_pass)?;
        }
        let mut ordered = lines.clone();
        let mut last_round = most;
        for assumed in [Assumed::SystemOrders, Assumed::Ordering] {
            let cause = self.cause_to_assume(task, &last_round, assumed);
            let Some(cause) = cause else { continue };
            ordered.unsourced_orders |= assumed == Assumed::Ordering;
            let is_assumed =
                |instruction: &u64| last_round.weakened.get(instruction).is_some_and(|it| assumed.covers(it));
            ordered.relaxed.retain(|instruction| !is_assumed(instruction));
            assume_atomic(&mut ordered, &last_round.report, assumed);
            let mut round = self.settle(task, &mut ordered, assumed, on_pass)?;
            if !cause.is_of_system {
                keep_certainty(&mut round.found, &last_round.found);
            }
            add_as_possible(&mut round.found, &last_round.found, Some(&cause));
            round.found.complete &= last_round.found.complete;
            round.report = Report::new(&round.found, task.options);
            round.weakened.extend(last_round.weakened.into_iter().filter(|(_, it)| !assumed.covers(it)));
            if reached_end(&round.last.ending) {
                round.last = last_round.last;
            }
            last_round = round;
        }
        Ok((last_round.found, last_round.last))
    }

    /// What is missing of the instructions that `assumed` takes to order; `None` if a round with that assumption could not
    /// change the verdict of the `last` one.
    fn cause_to_assume(&self, task: &Identification<'_>, last: &Settled, assumed: Assumed) -> Option<Lacking> {
        if self.is_learning || matches!(last.last.ending, Ending::Interrupted(_)) {
            return None;
        }
        let asked = task.folder.1.get().map_or_default(QueryServer::lacking);
        let pairs = last.report.undecided.iter().map(|pair| &pair.lacking);
        let causes: Vec<&Lacking> = last.weakened.values().chain(pairs).chain(&asked).collect();
        let [own, of_system] = [false, true].map(|which| causes.iter().find(|it| it.is_of_system == which));
        let needs_proof = last.report.races.iter().any(|race| race.certainty != Certainty::PossibleAtomic);
        match assumed {
            // It shows which races depend on the user's code.
            Assumed::SystemOrders if own.is_some() && !last.report.races.is_empty() => of_system,
            Assumed::Ordering if needs_proof => own.or(of_system),
            _ => None,
        }
        .map(|&cause| cause.clone())
    }

    /// Whether the reference counts inside libstdc++, which only a pass that follows atomics sees, may order the races.
    fn may_lack_reference_counts(&self, lines: &WatchedLines, settled: &Settled) -> bool {
        let is_cxx_runtime = |module: &RawModule| base_name(module.path()).starts_with("libstdc++");
        self.is_for_races()
            && !lines.follows_atomics
            && !matches!(settled.last.ending, Ending::Interrupted(_))
            && settled
                .found
                .all_images()
                .any(|image| !image.races.is_empty() && image.modules.iter().any(is_cxx_runtime))
    }

    /// Repeats the pass so that it follows atomics. The `first` result stands unless that removes races.
    fn with_reference_counts(
        &mut self,
        task: &Identification<'_>,
        lines: &mut WatchedLines,
        first: Settled,
        on_pass: &mut dyn FnMut(Pass),
    ) -> Result<Settled, ReplayError> {
        let mut following = WatchedLines { follows_atomics: true, ..lines.clone() };
        task.folder.answer_queries(&self.replayer).map_err(ReplayError::Races)?;
        let mut second = self.settle(task, &mut following, Assumed::Unordered, on_pass)?;
        if matches!(second.last.ending, Ending::Interrupted(_)) {
            return Ok(Settled { last: second.last, ..first });
        }
        // The sync level does not record who the last owner was, so the counts themselves can make a replay diverge.
        if !reached_end(&second.last.ending) && second.report.races.is_empty() {
            add_as_possible(&mut second.found, &first.found, None);
            return Ok(Settled { report: Report::new(&second.found, task.options), ..second });
        }
        if !reached_end(&second.last.ending) || second.report.races.len() >= first.report.races.len() {
            return Ok(first);
        }
        *lines = following;
        Ok(second)
    }

    /// Repeats the pass whenever racing bytes turn out to be atomic, because the order that they create is known only in
    /// the next run. Repeats it too if relaxed atomic operations may have hidden races.
    fn settle(
        &mut self,
        task: &Identification<'_>,
        lines: &mut WatchedLines,
        assumed: Assumed,
        on_pass: &mut dyn FnMut(Pass),
    ) -> Result<Settled, ReplayError> {
        let recorded = self.replayer.recorded();
        let mut weakened = BTreeMap::new();
        loop {
            task.folder.watch(lines).map_err(ReplayError::Races)?;
            on_pass(Pass::Identification { bytes: task.bytes });
            let last = self.pass(flag::RACES_WATCHED, task.folder.path(), lines.bytes(), on_pass)?;
            let mut found = task.before.clone();
            let met = task.folder.read_races(&mut found, &recorded).map_err(ReplayError::Races)?;
            let are_hidden = lines.note_unidentified_bytes(&met, &last.ending, &mut found);
            // Only in a serial trace does a variable end when its memory is reused.
            for race in races_of(&mut found).filter(|race| race.certainty == Certainty::PossibleAtomic) {
                let (line, byte) = (race.address / 64, 1 << (race.address % 64));
                race.is_on_variable = task.options.uses_atomics
                    && task.variables.range((line, 0)..=(line, u64::MAX)).any(|it| it.1 & byte != 0);
            }
            let report = Report::new(&found, task.options);
            let mut is_new = assume_atomic(lines, &report, assumed);
            for &(address, bytes) in &report.atomics {
                is_new |= add_variable(lines, address, bytes);
            }
            for &instruction in &report.atomic_instructions {
                is_new |= lines.atomic_instructions.insert(instruction);
            }
            if are_hidden && !is_new {
                for (instruction, class, lacking) in synchronising(&found, task.options) {
                    let lacking = lacking.filter(|lacking| !assumed.covers(lacking));
                    is_new |= (class == Class::Relaxed || lacking.is_some()) && lines.relaxed.insert(instruction);
                    weakened.extend(lacking.map(|lacking| (instruction, lacking)));
                }
            }
            // The atomics that this pass has found may order any of its races.
            if is_new && matches!(last.ending, Ending::Interrupted(_)) {
                races_of(&mut found).for_each(|race| race.certainty = Certainty::PossibleAtomic);
            }
            if !is_new || !reached_end(&last.ending) {
                return Ok(Settled { found, last, report, weakened });
            }
        }
    }
}

/// Classifies the instructions that have created edges in a replay.
fn synchronising(found: &RawReport, options: &Options) -> Vec<(u64, Class, Option<Lacking>)> {
    let of_image = |image: &RawReport| {
        let classifier = Classifier::new(&image.modules, options);
        let classified = |&address: &u64| (address, classifier.classify(address), classifier.lacking(address));
        image.synchronising.iter().map(classified).collect::<Vec<_>>()
    };
    found.all_images().flat_map(of_image).collect()
}

/// Makes the report's undecided accesses synchronise, as far as they are `assumed` to. Returns whether any of their
/// instructions is new.
pub(super) fn assume_atomic(lines: &mut WatchedLines, report: &Report, assumed: Assumed) -> bool {
    let before = lines.atomic_instructions.len();
    for pair in report.undecided.iter().filter(|pair| assumed.covers(&pair.lacking)) {
        add_variable(lines, pair.address, pair.bytes);
        lines.atomic_instructions.extend(&pair.instructions);
    }
    lines.atomic_instructions.len() > before
}

fn races_of(found: &mut RawReport) -> impl Iterator<Item = &mut RawRace> {
    found.races.iter_mut().chain(found.images.iter_mut().flat_map(|image| &mut image.races))
}

fn stacks(race: &RawRace) -> BTreeSet<Vec<u64>> {
    race.accesses.iter().map(|access| access.stack.addresses.clone()).collect()
}

/// The detector calls every race on a synchronisation variable possible. If its bytes are one only by assumption, the
/// race has the certainty that it had `before`, and the report decides by its instructions.
fn keep_certainty(found: &mut RawReport, before: &RawReport) {
    let is_real = |race: &&RawRace| race.certainty != Certainty::PossibleAtomic;
    let earlier = before.all_images().flat_map(|image| &image.races).filter(is_real);
    let earlier: BTreeSet<_> = earlier.map(|race| (race.address, stacks(race))).collect();
    let has_first = races_of(found).any(|race| race.certainty == Certainty::Certain);
    for race in races_of(found).filter(|race| race.certainty == Certainty::PossibleAtomic) {
        if earlier.contains(&(race.address, stacks(race))) {
            race.certainty = if has_first { Certainty::AfterFirst } else { Certainty::Certain };
        }
    }
}

/// Adds the races of `more` whose stacks have no race in `found`. `cause` is what would decide those that have no cause
/// yet.
pub(super) fn add_as_possible(found: &mut RawReport, more: &RawReport, cause: Option<&Lacking>) {
    let known: BTreeSet<_> = found.all_images().flat_map(|image| &image.races).map(stacks).collect();
    let possible = |race: &RawRace| RawRace {
        certainty: Certainty::PossibleAtomic,
        lacking: race.lacking.as_ref().or(cause).cloned(),
        ..race.clone()
    };
    for image in more.all_images() {
        let races = image.races.iter().filter(|race| !known.contains(&stacks(race))).map(possible).collect();
        let modules = image.modules.clone();
        images::add(found, RawReport { modules, threads: image.threads.clone(), races, ..RawReport::default() });
    }
}
