//! Limits the context switches of an adversarial run, which cost as much as thousands of instructions each.
//!
//! The first visits to a place are *numbered*, and ever fewer of the later ones. Only numbered points can be change
//! points, so a hot loop takes few of those. The run's switches are spread evenly over its numbered points. All other
//! switches are paid for by the program's own work.

use crate::random::{self, Random};

/// The ticks of the program that pay for one switch. All credit is counted in ticks.
pub(crate) const SWITCH: i64 = 1 << 15;
/// The same for a single step.
pub(crate) const STEP: i64 = SWITCH / 16;
/// A run may have this many switches at numbered points, however short it is.
const SWITCHES_MIN: u64 = 1000;
/// It may have this many others before it has done any work.
const ADVANCE: i64 = 500;
/// A new thread often begins a new test, which gets this many whatever the earlier ones have spent.
const ADVANCE_OF_THREAD: i64 = 64;
/// Visit number n to a place is numbered with the probability `FIRST_VISITS / n`. Beyond `HOT_VISITS` that falls with the
/// square of n, so even an endless loop has only about 54 numbered points.
const FIRST_VISITS: u64 = 16;
const HOT_VISITS: u64 = 64;
/// A run is little but hot loops if one place has had this many visits, and the run at most so many numbered points.
const LOOP_VISITS: u64 = 512;
const LOOP_POINTS_MAX: u64 = 256;
/// The threads must take turns even without credit, and a large debt would silence the rest of the run.
const DEBT_MAX: i64 = 32 * SWITCH;
const PLACES: usize = 4096;
/// An account that has run out saves for up to 2 to this power switches, because many bugs need several in a row.
const SAVING_DOUBLINGS_MAX: u64 = 7;

#[derive(Debug)]
struct Account {
    credit: i64,
    /// It pays only while it has this much.
    least: i64,
}

impl Account {
    fn can_pay(&self) -> bool {
        self.credit >= self.least
    }

    fn pay(&mut self, price: i64, random: &mut Random) {
        if self.can_pay() {
            self.least = if self.credit < price { SWITCH << random.below(SAVING_DOUBLINGS_MAX + 1) } else { 0 };
        }
        self.credit = (self.credit - price).max(-DEBT_MAX);
    }
}

#[derive(Debug)]
pub(crate) struct Budget {
    switches: u64,
    expected_points: u64,
    /// The number of numbered points so far.
    points: u64,
    visits: [u16; PLACES],
    most_visits: u64,
    for_points: Account,
    from_work: Account,
    /// The running thread is at a numbered point, or a few steps beyond it.
    is_numbered: bool,
    /// Its own generator leaves a strategy's choices alone while there is credit.
    random: Random,
}

impl Budget {
    pub(crate) const fn new(seed: u64, switches: u64, expected_points: u64) -> Self {
        Self {
            switches,
            expected_points,
            points: 0,
            visits: [0; PLACES],
            most_visits: 0,
            for_points: Account { credit: 0, least: 0 },
            from_work: Account { credit: ADVANCE * SWITCH, least: 0 },
            is_numbered: false,
            random: Random::new(!seed),
        }
    }

    pub(crate) fn points(&self) -> u64 {
        self.points
    }

    /// Counts a point at `place`. Returns the number of the last numbered point, from 1.
    pub(crate) fn visit(&mut self, place: u64) -> u64 {
        let visits = &mut self.visits[random::output(place) as usize % PLACES];
        *visits = visits.saturating_add(1);
        let visits = u64::from(*visits);
        self.most_visits = self.most_visits.max(visits);
        self.is_numbered = self.random.below(visits.max(visits * visits / HOT_VISITS)) < FIRST_VISITS;
        if self.is_numbered {
            self.points += 1;
            let switches = self.switches.clamp(SWITCHES_MIN, u32::MAX.into());
            let points = self.expected_points.max(self.points).max(switches);
            self.for_points.credit += (SWITCH.cast_unsigned() * switches / points).cast_signed();
        }
        self.points
    }

    /// Called when the running thread has left its last point behind.
    pub(crate) fn leave_point(&mut self) {
        self.is_numbered = false;
    }

    pub(crate) fn add_work(&mut self, ticks: u64) {
        self.from_work.credit = self.from_work.credit.saturating_add_unsigned(ticks);
    }

    pub(crate) fn has_only_hot_loops(&self) -> bool {
        self.most_visits >= LOOP_VISITS && self.points <= LOOP_POINTS_MAX
    }

    pub(crate) fn add_thread(&mut self) {
        self.from_work = Account { credit: self.from_work.credit.max(ADVANCE_OF_THREAD * SWITCH), least: 0 };
    }

    pub(crate) fn allows_switch(&self) -> bool {
        self.is_paid_by_point() || self.allows_short_slice()
    }

    pub(crate) fn allows_short_slice(&self) -> bool {
        self.from_work.can_pay()
    }

    fn is_paid_by_point(&self) -> bool {
        self.is_numbered && self.for_points.can_pay()
    }

    pub(crate) fn pay(&mut self, price: i64) {
        let account = if self.is_paid_by_point() { &mut self.for_points } else { &mut self.from_work };
        account.pay(price, &mut self.random);
    }
}

#[cfg(test)]
mod tests {
    use super::{Budget, SWITCH};

    /// The switches of a strategy that wants one at each of `places`, which lie `ticks` apart.
    fn switches(budget: &mut Budget, places: impl Iterator<Item = u64>, ticks: u64) -> u64 {
        let mut count = 0;
        for place in places {
            budget.add_work(ticks);
            budget.visit(place);
            if budget.allows_switch() {
                budget.pay(SWITCH);
                count += 1;
            }
        }
        count
    }

    #[test]
    fn a_hot_loop_leaves_the_other_places_their_switches() {
        let mut budget = Budget::new(1, 0, 0);
        assert!(switches(&mut budget, std::iter::repeat_n(0, 50_000), 1) < 1000);
        assert!(budget.points() < 80);
        assert!(!budget.allows_short_slice());
        budget.add_thread();
        assert!(budget.allows_short_slice());
        assert_eq!(switches(&mut budget, (1..=20).cycle().take(200), 1), 200);
    }

    #[test]
    fn the_end_of_a_long_run_gets_its_share() {
        let mut budget = Budget::new(1, 2000, 20_000);
        let quarters = [0; 4].map(|_| switches(&mut budget, 0..5000, 0));
        assert!(quarters[1..].iter().all(|count| (350..650).contains(count)), "{quarters:?}");
    }

    #[test]
    fn work_pays_for_switches_in_a_hot_loop() {
        let mut budget = Budget::new(1, 0, 0);
        switches(&mut budget, std::iter::repeat_n(0, 50_000), 0);
        let count = switches(&mut budget, std::iter::repeat_n(0, 64_000), SWITCH.cast_unsigned() / 64);
        assert!((850..1150).contains(&count), "{count}");
    }
}
