//! What the passing runs of a hunt have shown about the program.

use relive_trace::control::scheduler::CHAOS_ACCESSES;
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

/// A candidate is tried at the first arrival at its instruction, and at later ones up to this.
const PASSING_MAX: u32 = 7;

/// The numbers of scheduling points and the racing instructions of earlier runs.
#[derive(Debug, Default)]
pub(super) struct Knowledge {
    /// A running average of the number of points, by a hash of the process's arguments.
    points: BTreeMap<u8, u64>,
    /// The instructions of each race.
    races: Vec<[u64; 2]>,
    /// A sentence for each of those that is neither suppressed nor possibly atomic.
    pub(super) seen: Vec<String>,
    /// The instructions of each pair of accesses that only the order of unrelated critical sections has kept from racing.
    candidates: BTreeSet<[u64; 2]>,
    /// The delays that are left to try: how many arrivals pass first, and the possible addresses of the instruction.
    delays: VecDeque<(u32, [u64; 2])>,
}

/// The part of the report of `relive races --format json` that matters here.
#[derive(Deserialize)]
struct Report {
    races: Vec<Race>,
    #[serde(default)]
    verdict: String,
    #[serde(default)]
    to_decide: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Race {
    accesses: [Access; 2],
    summary: String,
    certainty: String,
    suppressed: Option<IgnoredAny>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Access {
    /// The instruction's address, in hexadecimal.
    counter: String,
    stack: Vec<Frame>,
    locks: Vec<Lock>,
}

#[derive(Deserialize)]
struct Lock {
    address: String,
    shared: bool,
    taken_at: Vec<Frame>,
}

#[derive(Deserialize)]
struct Frame {
    module: Option<String>,
    offset: String,
}

fn number(hexadecimal: &str) -> u64 {
    u64::from_str_radix(hexadecimal.trim_start_matches("0x"), 16).unwrap_or(0)
}

/// The races of a JSON report. An analysis that did not finish has none.
fn races_in(report: &[u8]) -> Vec<Race> {
    serde_json::from_slice::<Report>(report).map(|report| report.races).unwrap_or_default()
}

/// What would decide the verdict of a JSON report, if that is undecided.
pub(super) fn to_decide(report: &[u8]) -> Option<Vec<String>> {
    let report = serde_json::from_slice::<Report>(report).ok()?;
    (report.verdict == "undecided").then_some(report.to_decide)
}

impl Race {
    fn instructions(&self) -> [u64; 2] {
        let mut pair = self.accesses.each_ref().map(|access| number(&access.counter));
        pair.sort_unstable();
        pair
    }

    fn counts(&self) -> bool {
        self.suppressed.is_none() && self.certainty != "possible-atomic"
    }

    fn is_excluded_by_lock(&self) -> bool {
        let [first, second] = &self.accesses;
        first
            .locks
            .iter()
            .any(|one| second.locks.iter().any(|other| one.address == other.address && !(one.shared && other.shared)))
    }
}

impl Access {
    /// The call that has taken the outermost lock. A frame has the last byte of a call, which has five or six.
    fn lock_call(&self) -> Option<[u64; 2]> {
        let own = self.stack.first()?;
        let call = self.locks.first()?.taken_at.iter().find(|frame| frame.module == own.module)?;
        let last = number(&self.counter).wrapping_sub(number(&own.offset)).wrapping_add(number(&call.offset));
        Some([last.wrapping_sub(4), last.wrapping_sub(5)])
    }
}

impl Knowledge {
    pub(super) fn add_points(&mut self, counts: &[(u8, u64)]) {
        for &(slot, points) in counts {
            let average = self.points.entry(slot).or_insert(points);
            *average = (*average * 3 + points).div_ceil(4);
        }
    }

    pub(super) fn add_races(&mut self, report: &[u8]) {
        for race in races_in(report) {
            let pair = race.instructions();
            if pair[0] != 0 && !self.races.contains(&pair) {
                self.races.push(pair);
                if race.counts() && !self.seen.contains(&race.summary) {
                    self.seen.push(race.summary);
                }
            }
        }
    }

    /// Adds the races of an analysis in which locks have ordered nothing.
    pub(super) fn add_candidates(&mut self, report: &[u8]) {
        for race in races_in(report) {
            if !race.counts() || race.is_excluded_by_lock() || !self.candidates.insert(race.instructions()) {
                continue;
            }
            let accesses = race.accesses.iter().map(|access| [number(&access.counter); 2]);
            // A thread that sleeps with a lock may keep the other one from its access.
            for addresses in accesses.chain(race.accesses.iter().filter_map(Access::lock_call)) {
                if !self.delays.contains(&(0, addresses)) {
                    self.delays.push_back((0, addresses));
                }
            }
        }
    }

    pub(super) fn candidate_count(&self) -> usize {
        self.candidates.len()
    }

    /// The options of a recording in which a thread sleeps for `delay` before the access of a candidate.
    pub(super) fn next_candidate(&mut self, delay: Duration) -> Option<Vec<String>> {
        let (passing, addresses) = self.delays.pop_front()?;
        if passing < PASSING_MAX {
            self.delays.push_back((2 * passing + 1, addresses));
        }
        let mut options = vec![format!("--delay={}us", delay.as_micros()), format!("--delay-after={passing}")];
        options.extend(addresses.map(|address| format!("--preempt-at={address}")));
        Some(options)
    }

    /// The options that pass this knowledge to the recording with this seed. Half of the runs get a single race, so
    /// that a harmless race in a hot loop cannot use up all preemptions.
    pub(super) fn options(&self, seed: u64) -> Vec<String> {
        let round = (seed / 8) as usize;
        let count = if round.is_multiple_of(2) { 1 } else { CHAOS_ACCESSES / 2 };
        let races =
            self.races.iter().cycle().skip(round / 2 % self.races.len().max(1)).take(count.min(self.races.len()));
        let accesses = races.flatten().map(|address| format!("--preempt-at={address}"));
        accesses.chain(self.points.iter().map(|(slot, points)| format!("--process-points={slot}:{points}"))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::Knowledge;

    #[test]
    fn runs_get_one_race_or_all_and_a_broken_report_adds_none() {
        let race = |first, second| format!(r#"{{"accesses":[{{"counter":"{first}"}},{{"counter":"{second}"}}]}}"#);
        let mut known = Knowledge::default();
        known.add_races(b"{\"races\":[");
        assert!(known.options(0).is_empty());
        known.add_points(&[(3, 40)]);
        let races = [race("0x2", "0x1"), race("0x1", "0x2"), race("0x10", "0x10")].join(",");
        known.add_races(format!(r#"{{"races":[{races}]}}"#).as_bytes());
        assert_eq!(known.options(0), ["--preempt-at=1", "--preempt-at=2", "--process-points=3:40"]);
        assert_eq!(known.options(16), ["--preempt-at=16", "--preempt-at=16", "--process-points=3:40"]);
        assert_eq!(known.options(8).len(), 5);
    }
}
