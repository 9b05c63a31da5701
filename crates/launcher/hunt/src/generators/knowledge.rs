//! What the passing runs of a hunt have shown about the program.

use super::findings::Race;
use relive_session::record::{Plan, Steering};
use relive_trace::control::scheduler::CHAOS_ACCESSES;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

/// A candidate is tried at the first arrival at its instruction, and at later ones up to this.
const PASSING_MAX: u32 = 7;
/// A failure may need several races to go wrong, so a run is steered to up to this many orders.
const ORDERS_MAX: u32 = 3;
/// This many successive seeds get the same races. One of them has the strategy that preempts at those.
const SEEDS_PER_ROUND: u64 = 8;
/// A new count of points has one part in this many of the average, so that one odd run changes little.
const AVERAGE_PARTS: u64 = 4;

/// The numbers of scheduling points and the racing instructions of earlier runs.
#[derive(Debug, Default)]
pub(crate) struct Knowledge {
    /// A running average of the number of points, by a hash of the process's arguments.
    points: BTreeMap<u8, u64>,
    /// The instructions of each race.
    races: Vec<[u64; 2]>,
    /// How many runs have been steered to each order of two racing instructions.
    orders: BTreeMap<[u64; 2], u32>,
    /// A sentence for each of those that is neither suppressed nor possibly atomic.
    pub(crate) seen: Vec<String>,
    /// The instructions of each pair of accesses that only the order of unrelated critical sections has kept from racing.
    candidates: BTreeSet<[u64; 2]>,
    /// The delays that are left to try: how many arrivals pass first, and the possible addresses of the instruction.
    delays: VecDeque<(u32, [u64; 2])>,
    /// The racing instructions before which no thread has slept yet.
    sleeps: VecDeque<u64>,
}

impl Knowledge {
    pub(crate) fn add_points(&mut self, counts: &[(u8, u64)]) {
        for &(slot, points) in counts {
            let average = self.points.entry(slot).or_insert(points);
            *average = (*average * (AVERAGE_PARTS - 1) + points).div_ceil(AVERAGE_PARTS);
        }
    }

    pub(crate) fn expected_points(&self) -> Vec<(u8, u64)> {
        self.points.iter().map(|(&slot, &points)| (slot, points)).collect()
    }

    pub(crate) fn add_races(&mut self, races: &[Race]) {
        for race in races {
            let pair = race.pair();
            if pair[0] != 0 && !self.races.contains(&pair) {
                self.races.push(pair);
                self.orders.extend([(pair, 0), ([pair[1], pair[0]], 0)]);
                // No order of the runnable threads helps if the other one sleeps.
                if race.counts {
                    self.sleeps.extend(BTreeSet::from(pair));
                }
                if race.counts && !self.seen.contains(&race.summary) {
                    self.seen.push(race.summary.clone());
                }
            }
        }
    }

    /// Adds the races of an analysis in which locks have ordered nothing.
    pub(crate) fn add_candidates(&mut self, races: &[Race]) {
        for race in races {
            if !race.counts || race.is_excluded_by_lock || !self.candidates.insert(race.pair()) {
                continue;
            }
            let accesses = race.instructions.iter().map(|&instruction| [instruction; 2]);
            // A thread that sleeps with a lock may keep the other one from its access.
            for addresses in accesses.chain(race.lock_calls.iter().copied()) {
                if !self.delays.contains(&(0, addresses)) {
                    self.delays.push_back((0, addresses));
                }
            }
        }
    }

    pub(crate) fn candidate_count(&self) -> usize {
        self.candidates.len()
    }

    /// The plan of a recording in which a thread sleeps for `time` before the access of a candidate.
    pub(crate) fn next_candidate(&mut self, time: Duration) -> Option<Plan> {
        let (passing, addresses) = self.delays.pop_front()?;
        if passing < PASSING_MAX {
            self.delays.push_back((2 * passing + 1, addresses));
        }
        Some(Plan { accesses: addresses.to_vec(), steering: Steering::Delay { passing, time }, ..Plan::default() })
    }

    /// The same before a racing access.
    pub(crate) fn next_sleep(&mut self, time: Duration) -> Option<Plan> {
        let accesses = vec![self.sleeps.pop_front()?];
        Some(Plan { accesses, steering: Steering::Delay { passing: 0, time }, ..Plan::default() })
    }

    /// The plan that steers a recording to an order of known races. The order that was tried least comes first. Once it
    /// has been tried, others join it at random.
    pub(crate) fn next_order(&mut self, seed: u64) -> Option<Plan> {
        let all: Vec<[u64; 2]> = self.orders.keys().copied().collect();
        let (&first, tries) = self.orders.iter_mut().min_by_key(|(_, tries)| **tries)?;
        let mut pairs = vec![first];
        let mut random = fastrand::Rng::with_seed(seed);
        for _ in 0..*tries % ORDERS_MAX {
            let [one, other] = all[random.usize(..all.len())];
            if !pairs.contains(&[one, other]) && !pairs.contains(&[other, one]) {
                pairs.push([one, other]);
            }
        }
        *tries += 1;
        Some(Plan { accesses: pairs.concat(), steering: Steering::RaceOrder, ..Plan::default() })
    }

    /// The plan that passes this knowledge to the recording with this seed. Half of the runs get a single race, so
    /// that a harmless race in a hot loop cannot use up all preemptions.
    pub(crate) fn plan(&self, seed: u64) -> Plan {
        let round = (seed / SEEDS_PER_ROUND) as usize;
        let count = if round.is_multiple_of(2) { 1 } else { CHAOS_ACCESSES / 2 };
        let races =
            self.races.iter().cycle().skip(round / 2 % self.races.len().max(1)).take(count.min(self.races.len()));
        Plan { accesses: races.flatten().copied().collect(), ..Plan::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Knowledge, Plan, Race};

    fn race(instructions: [u64; 2]) -> Race {
        Race { instructions, counts: true, ..Race::default() }
    }

    #[test]
    fn runs_get_one_race_or_all() {
        let mut known = Knowledge::default();
        assert_eq!(known.plan(0), Plan::default());
        known.add_points(&[(3, 40)]);
        known.add_races(&[[2, 1], [1, 2], [16, 16]].map(race));
        assert_eq!(known.plan(0), Plan { accesses: vec![1, 2], ..Plan::default() });
        assert_eq!(known.expected_points(), [(3, 40)]);
        assert_eq!(known.plan(16).accesses, [16, 16]);
        assert_eq!(known.plan(8).accesses, [1, 2, 16, 16]);
    }

    #[test]
    fn the_recorder_reads_the_plan_that_the_hunt_has_made() {
        let mut known = Knowledge::default();
        known.add_candidates(&[race([u64::MAX, 1])]);
        let plan = known.next_candidate(Duration::from_micros(1234)).unwrap();
        assert_eq!(plan.accesses, [u64::MAX; 2]);
        assert_eq!(serde_json::from_slice::<Plan>(&serde_json::to_vec(&plan).unwrap()).unwrap(), plan);
    }
}
