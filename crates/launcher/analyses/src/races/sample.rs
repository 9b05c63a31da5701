//! Identifies the accesses to a sample of the racing bytes, if there are very many.
//!
//! An access to watched bytes costs a hundred times as much as another one, and a few lines of an array show the same
//! pairs of instructions as all of them. A flag that guards the array is usually far from it, so small groups of lines are
//! kept whole.

use super::Detector;
use super::identify::{Assumed, Identification, add_as_possible, assume_atomic};
use super::{AnalysisExtras, Pass, WatchedLines, reached_end};
use relive_race_reports::raw::{RawReport, RawUnobserved};
use relive_race_reports::{Report, Verdict};
use relive_session::replay::{ReplayError, Replayed};
use std::collections::BTreeMap;

/// Up to this many racing lines are all watched.
const WHOLE_LINES_MAX: usize = 4096;
/// The size of a sample, if there are no more groups than that.
const SAMPLE_LINES: usize = 128;
/// Lines that are closer than this belong to one group.
const GAP_LINES: u64 = 64;

/// Evenly spaced lines of each group, with its first and its last.
fn sample(racing: &BTreeMap<u64, u64>) -> BTreeMap<u64, u64> {
    let lines: Vec<u64> = racing.keys().copied().collect();
    let groups = || lines.chunk_by(|before, after| after - before < GAP_LINES);
    let share = (SAMPLE_LINES / groups().count().max(1)).max(1);
    let chosen = groups().flat_map(|group| group.iter().step_by(group.len().div_ceil(share)).chain(group.last()));
    chosen.map(|line| (*line, racing[line])).collect()
}

impl Detector {
    /// Runs the identification pass on a sample of `lines`, or on all of them if they are few or the sample shows no
    /// race.
    pub(super) fn identify_sample_or_all(
        &mut self,
        task: &Identification<'_>,
        lines: &mut WatchedLines,
        extras: AnalysisExtras,
        on_pass: &mut dyn FnMut(Pass),
    ) -> Result<(RawReport, Replayed), ReplayError> {
        while lines.racing.len() > WHOLE_LINES_MAX && !extras.accesses {
            let chosen = sample(&lines.racing);
            let all = std::mem::replace(&mut lines.racing, chosen);
            let (mut found, last) = self.identification_pass(task, lines, on_pass)?;
            let report = Report::new(&found, task.options);
            let has_race = report.races.iter().any(|race| race.suppressed.is_none());
            if has_race || !reached_end(&last.ending) {
                let mut last = last;
                if report.verdict() != Verdict::Races && reached_end(&last.ending) {
                    last = self.search_for_certain_races(task, lines, &mut found, on_pass)?.unwrap_or(last);
                }
                let what = "the accesses to a further cache line with racing bytes".to_owned();
                found.unobserved.push(RawUnobserved { what, count: (all.len() - lines.racing.len()) as u64 });
                return Ok((found, last));
            }
            // The sample may have shown the atomics that order all the rest.
            lines.follows_atomics = true;
            let (again, detected) =
                self.detect_until_decided(task.folder, lines, &mut |_| on_pass(Pass::AtomicEdges))?;
            if !self.replayer.goes_on_after(&again.ending) {
                return Ok((found, again));
            }
            if !reached_end(&again.ending) || detected.lines.racing.len() > all.len() / 2 {
                lines.racing = all;
                lines.variables.extend(detected.lines.variables);
                break;
            }
            lines.racing = detected.lines.racing;
            lines.periods = detected.lines.periods;
            lines.variables.extend(detected.lines.variables);
            if lines.racing.is_empty() {
                return Ok((found, last));
            }
        }
        self.identification_pass(task, lines, on_pass)
    }

    /// Follows a sample that has `found` only possible races. If their instructions are taken to order, few lines still race,
    /// and only those can have a certain race. Returns the last replay, if there was one.
    fn search_for_certain_races(
        &mut self,
        task: &Identification<'_>,
        lines: &mut WatchedLines,
        found: &mut RawReport,
        on_pass: &mut dyn FnMut(Pass),
    ) -> Result<Option<Replayed>, ReplayError> {
        let mut ordered = WatchedLines { follows_atomics: true, unsourced_orders: true, ..lines.clone() };
        let report = Report::new(found, task.options);
        let cause = report.undecided.iter().map(|pair| pair.lacking.clone()).min_by_key(|it| it.is_of_system);
        if !assume_atomic(&mut ordered, &report, Assumed::Ordering) {
            found.complete = false;
            return Ok(None);
        }
        let (replayed, detected) =
            self.detect_until_decided(task.folder, &ordered, &mut |_| on_pass(Pass::AtomicEdges))?;
        ordered.racing = detected.lines.racing;
        ordered.periods = detected.lines.periods;
        ordered.variables.extend(detected.lines.variables);
        let is_decidable = reached_end(&replayed.ending) && ordered.racing.len() <= WHOLE_LINES_MAX;
        found.complete &= is_decidable;
        if !is_decidable || ordered.racing.is_empty() {
            return Ok(Some(replayed));
        }
        let (mut rest, last) = self.identification_pass(task, &mut ordered, on_pass)?;
        if Report::new(&rest, task.options).verdict() == Verdict::Races {
            *lines = ordered;
        }
        add_as_possible(&mut rest, found, cause.as_ref());
        rest.complete &= found.complete;
        *found = rest;
        Ok(Some(last))
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_sample_keeps_isolated_lines_and_the_ends_of_an_array() {
        let chosen = super::sample(&(1000..90_000).chain([5, 6, 100_000]).map(|line| (line, 1)).collect());
        assert!([5, 6, 1000, 89_999, 100_000].iter().all(|line| chosen.contains_key(line)));
        assert!(chosen.len() <= super::SAMPLE_LINES);
    }
}
