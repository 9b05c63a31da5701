//! Runs the identification pass until it knows all atomic operations that matter.
//!
//! Where source is missing or changed, the truth lies between two assumptions: that the undecided instructions order
//! nothing, and that they are all atomic and ordering. A race under both stands. One under the first alone is possible.

use super::scratch::Scratch;
use super::{Pass, WatchedLines, add_variable, reached_end};
use crate::replay::{Ending, ReplayError, Replayed, Replayer};
use relive_findings::classify::{Class, Classifier};
use relive_findings::raw::{Certainty, RawRace, RawReport};
use relive_findings::sources::Unusable;
use relive_findings::{Options, Report, images};
use relive_trace::control::flag;
use std::collections::{BTreeMap, BTreeSet};

/// What all repetitions of the pass share.
pub(super) struct Identification<'a> {
    pub(super) folder: &'a Scratch,
    /// What the detection pass has found.
    pub(super) before: &'a RawReport,
    pub(super) options: &'a Options,
    /// The number of bytes to announce.
    pub(super) bytes: u64,
}

/// What the instructions are taken for whose source is unusable.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Assumed {
    Unordered,
    Ordering,
}

/// The last repetition under one assumption.
struct Settled {
    found: RawReport,
    last: Replayed,
    report: Report,
    /// The undecided instructions that were taken for relaxed.
    weakened: BTreeMap<u64, Unusable>,
}

impl Replayer {
    /// Identifies the accesses to `lines`, and leaves in those what reproduces the races, including the possible ones.
    pub(super) fn identification_pass(
        &mut self,
        task: &Identification<'_>,
        lines: &mut WatchedLines,
        on_pass: &mut dyn FnMut(Pass),
    ) -> Result<(RawReport, Replayed), ReplayError> {
        let most = self.settle(task, lines, Assumed::Unordered, on_pass)?;
        let lacking = most.weakened.values().chain(most.report.undecided.iter().map(|pair| &pair.lacking)).next();
        let lacking = lacking.or_else(|| task.folder.1.get()?.lacking());
        let needs_proof = most.report.races.iter().any(|race| race.certainty != Certainty::PossibleAtomic);
        let goes_on = needs_proof && !self.instrument.learning && !matches!(most.last.ending, Ending::Interrupted(_));
        let Some(lacking) = lacking.filter(|_| goes_on) else { return Ok((most.found, most.last)) };
        let mut ordered = WatchedLines { unsourced_orders: true, ..lines.clone() };
        ordered.relaxed.retain(|instruction| !most.weakened.contains_key(instruction));
        assume_atomic(&mut ordered, &most.report);
        let mut least = self.settle(task, &mut ordered, Assumed::Ordering, on_pass)?;
        add_as_possible(&mut least.found, &most.found);
        least.found.lacking = Some(lacking.to_string());
        least.found.complete &= most.found.complete;
        let last = if reached_end(&least.last.ending) { most.last } else { least.last };
        Ok((least.found, last))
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
        let recorded = self.recorded();
        let mut weakened = BTreeMap::new();
        loop {
            task.folder.watch(lines).map_err(ReplayError::Races)?;
            on_pass(Pass::Identification { bytes: task.bytes });
            let last = self.pass(flag::RACES_WATCHED, task.folder.path(), lines.bytes(), on_pass)?;
            let mut found = task.before.clone();
            let met = task.folder.read_races(&mut found, &recorded).map_err(ReplayError::Races)?;
            let are_hidden = lines.note_unidentified_bytes(&met, &last.ending, &mut found);
            let report = Report::new(&found, task.options);
            let mut is_new = assumed == Assumed::Ordering && assume_atomic(lines, &report);
            for &(address, bytes) in &report.atomics {
                is_new |= add_variable(lines, address, bytes);
            }
            for &instruction in &report.atomic_instructions {
                is_new |= lines.atomic_instructions.insert(instruction);
            }
            if are_hidden && !is_new {
                for (instruction, class) in synchronising(&found, task.options) {
                    let lacking = class.lacks().filter(|_| assumed == Assumed::Unordered);
                    weakened.extend(lacking.map(|why| (instruction, why.clone())));
                    is_new |= (class == Class::Relaxed || lacking.is_some()) && lines.relaxed.insert(instruction);
                }
            }
            // The atomics that this pass has found may order any of its races.
            if is_new && matches!(last.ending, Ending::Interrupted(_)) {
                let races = found.races.iter_mut().chain(found.images.iter_mut().flat_map(|image| &mut image.races));
                races.for_each(|race| race.certainty = Certainty::PossibleAtomic);
            }
            if !is_new || !reached_end(&last.ending) {
                return Ok(Settled { found, last, report, weakened });
            }
        }
    }
}

/// Classifies the instructions that have created edges in a replay.
fn synchronising(found: &RawReport, options: &Options) -> Vec<(u64, Class)> {
    let of_image = |image: &RawReport| {
        let classifier = Classifier::new(&image.modules, options);
        image.synchronising.iter().map(|&address| (address, classifier.classify(address))).collect::<Vec<_>>()
    };
    found.all_images().flat_map(of_image).collect()
}

/// Makes the report's undecided accesses synchronise. Returns whether any of their instructions is new.
pub(super) fn assume_atomic(lines: &mut WatchedLines, report: &Report) -> bool {
    let before = lines.atomic_instructions.len();
    for pair in &report.undecided {
        add_variable(lines, pair.address, pair.bytes);
        lines.atomic_instructions.extend(&pair.instructions);
    }
    lines.atomic_instructions.len() > before
}

/// Adds the races of `more` whose stacks have no race in `found`.
pub(super) fn add_as_possible(found: &mut RawReport, more: &RawReport) {
    let stacks = |race: &RawRace| BTreeSet::from(race.accesses.each_ref().map(|it| it.stack.addresses.clone()));
    let known: BTreeSet<_> = found.all_images().flat_map(|image| &image.races).map(stacks).collect();
    for image in more.all_images() {
        let new = image.races.iter().filter(|race| !known.contains(&stacks(race)));
        let races = new.map(|race| RawRace { certainty: Certainty::PossibleAtomic, ..race.clone() }).collect();
        let modules = image.modules.clone();
        images::add(found, RawReport { modules, threads: image.threads.clone(), races, ..RawReport::default() });
    }
}
