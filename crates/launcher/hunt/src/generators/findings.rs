//! What a hunt needs of a race report. `relive races --for-hunt` prints it, and the hunt reads it back.

use relive_processes::launch::supervise::Outcome;
use relive_race_reports::raw::Certainty;
use relive_race_reports::{Report, Verdict, report, text};
use serde::{Deserialize, Serialize};

/// How `relive races` ends if it has found a race.
const HAS_RACES: Outcome = Outcome::Exited(66);
/// The lengths of a call of a library function, in bytes.
const CALL_BYTES: [u64; 2] = [5, 6];

/// The result of the race analysis of one run.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Findings {
    pub(crate) verdict: Conclusion,
    pub(crate) races: Vec<Race>,
}

#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Conclusion {
    Clean,
    Races,
    /// There are only possible races, and this would decide them.
    Undecided(Vec<String>),
    /// The analysis has not reached the end of the run.
    #[default]
    Unfinished,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Race {
    /// The addresses of the two instructions.
    pub(crate) instructions: [u64; 2],
    pub(crate) summary: String,
    /// It is neither suppressed nor possibly atomic.
    pub(crate) counts: bool,
    /// The two threads held a lock that excludes the other.
    pub(crate) is_excluded_by_lock: bool,
    /// For each access under a lock: the addresses at which the call that took the outermost one may begin.
    pub(crate) lock_calls: Vec<[u64; 2]>,
}

impl Findings {
    /// Takes from `report` what a hunt needs.
    pub fn of(report: &Report) -> Self {
        let verdict = match report.verdict() {
            Verdict::Clean => Conclusion::Clean,
            Verdict::Races => Conclusion::Races,
            Verdict::Undecided => Conclusion::Undecided(report.to_decide().into_iter().map(str::to_owned).collect()),
            Verdict::Unfinished => Conclusion::Unfinished,
        };
        Self { verdict, races: report.races.iter().map(Race::of).collect() }
    }

    /// Reads what an analysis has `printed` before it ended with `outcome`. One that has failed or was killed may have
    /// printed nothing or only a part, and is then unfinished.
    pub(crate) fn read(printed: &[u8], outcome: Outcome) -> serde_json::Result<Self> {
        match serde_json::from_slice(printed) {
            Err(_) if !matches!(outcome, Outcome::Exited(0) | HAS_RACES) => Ok(Self::default()),
            read => read,
        }
    }
}

impl Race {
    fn of(race: &report::Race) -> Self {
        let [first, second] = &race.accesses;
        let excludes_second = |one: &report::Lock| {
            second.locks.iter().any(|other| one.address == other.address && !(one.shared && other.shared))
        };
        Self {
            instructions: [first.pc, second.pc],
            summary: text::headline(race),
            counts: race.suppressed.is_none() && race.certainty != Certainty::PossibleAtomic,
            is_excluded_by_lock: first.locks.iter().any(excludes_second),
            lock_calls: race.accesses.iter().filter_map(lock_call).collect(),
        }
    }

    /// The instructions in ascending order.
    pub(crate) fn pair(&self) -> [u64; 2] {
        let [first, second] = self.instructions;
        [first.min(second), first.max(second)]
    }
}

fn lock_call(access: &report::Access) -> Option<[u64; 2]> {
    let own = access.stack.first()?;
    let call = access.locks.first()?.taken.iter().find(|frame| frame.module == own.module)?;
    // A frame has the last byte of a call.
    let last = access.pc.wrapping_sub(own.offset).wrapping_add(call.offset);
    Some(CALL_BYTES.map(|bytes| last.wrapping_sub(bytes - 1)))
}

#[cfg(test)]
mod tests {
    use super::{Conclusion, Findings, HAS_RACES, Outcome, Race};

    #[test]
    fn an_unreadable_result_never_means_that_there_is_no_race() {
        let findings = Findings { verdict: Conclusion::Races, races: vec![Race::default()] };
        let printed = serde_json::to_vec(&findings).unwrap();
        for damaged in [&printed[..printed.len() - 1], b"", b"{}", br#"{"races":[]}"#] {
            assert!(Findings::read(damaged, Outcome::Exited(0)).is_err());
            assert!(Findings::read(damaged, HAS_RACES).is_err());
            for failure in [Outcome::Exited(125), Outcome::Killed(9)] {
                assert_eq!(Findings::read(damaged, failure).unwrap().verdict, Conclusion::Unfinished);
            }
        }
        assert_eq!(Findings::read(&printed, Outcome::Killed(9)).unwrap(), findings, "a race stays one");
    }
}
