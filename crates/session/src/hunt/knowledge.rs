//! What the passing runs of a hunt have shown about the program.

use relive_trace::control::scheduler::CHAOS_ACCESSES;
use serde::Deserialize;

/// The numbers of scheduling points and the racing instructions of earlier runs.
#[derive(Debug, Default)]
pub(super) struct Knowledge {
    /// A running average of the number of points.
    points: u64,
    /// The instructions of each race.
    races: Vec<[u64; 2]>,
}

/// The part of the report of `relive races --format json` that matters here.
#[derive(Deserialize)]
struct Report {
    races: Vec<Race>,
}

#[derive(Deserialize)]
struct Race {
    accesses: [Access; 2],
}

#[derive(Deserialize)]
struct Access {
    /// The instruction's address, in hexadecimal.
    counter: String,
}

impl Knowledge {
    /// Whether run number `run` is analysed. Other schedules show other races, but an analysis costs several runs.
    pub(super) fn wants_analysis(run: u64) -> bool {
        run.is_power_of_two()
    }

    pub(super) fn add_points(&mut self, points: u64) {
        self.points = if self.points == 0 { points } else { (self.points * 3 + points).div_ceil(4) };
    }

    /// Adds the races of a JSON report. An analysis that did not finish has none.
    pub(super) fn add_races(&mut self, report: &[u8]) {
        let address = |access: Access| u64::from_str_radix(access.counter.trim_start_matches("0x"), 16).unwrap_or(0);
        for race in serde_json::from_slice::<Report>(report).map(|report| report.races).unwrap_or_default() {
            let mut pair = race.accesses.map(address);
            pair.sort_unstable();
            if pair[0] != 0 && !self.races.contains(&pair) {
                self.races.push(pair);
            }
        }
    }

    /// The options that pass this knowledge to the recording with this seed. Half of the runs get a single race, so
    /// that a harmless race in a hot loop cannot use up all preemptions.
    pub(super) fn options(&self, seed: u64) -> Vec<String> {
        let round = (seed / 8) as usize;
        let count = if round.is_multiple_of(2) { 1 } else { CHAOS_ACCESSES / 2 };
        let races =
            self.races.iter().cycle().skip(round / 2 % self.races.len().max(1)).take(count.min(self.races.len()));
        let accesses = races.flatten().map(|address| format!("--preempt-at={address}"));
        accesses.chain([format!("--expected-points={}", self.points)]).collect()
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
        assert_eq!(known.options(0), ["--expected-points=0"]);
        known.add_points(40);
        let races = [race("0x2", "0x1"), race("0x1", "0x2"), race("0x10", "0x10")].join(",");
        known.add_races(format!(r#"{{"races":[{races}]}}"#).as_bytes());
        assert_eq!(known.options(0), ["--preempt-at=1", "--preempt-at=2", "--expected-points=40"]);
        assert_eq!(known.options(16), ["--preempt-at=16", "--preempt-at=16", "--expected-points=40"]);
        assert_eq!(known.options(8).len(), 5);
    }
}
