//! The one test of every cause: does the program fail more often with a perturbation than without?
//!
//! The evidence is the likelihood of the trials under a few alternatives, over their greatest likelihood if both sides
//! fail equally often. Whatever that common rate is, the evidence ever reaches 1/x with a probability of at most x
//! (Wasserman, Ramdas and Balakrishnan 2020, "Universal inference"). So the test may look after every trial.

use super::{Experiment, Stop, Trial, Trials, Verdict};
use std::rc::Rc;

/// A perturbation that makes no difference is confirmed at most this often.
pub(crate) const ERROR_RATE: f64 = 0.01;
/// The weight of each alternative, and its rates of failure with and without. The first lets four clean rounds suffice.
const ALTERNATIVES: [[f64; 3]; 6] =
    [[0.45, 1.0, 0.0], [0.15, 0.9, 0.1], [0.1, 0.99, 0.4], [0.05, 0.99, 0.7], [0.15, 0.5, 0.01], [0.1, 0.25, 0.01]];
const ROUNDS_MAX: u32 = 80;

/// The trials on one side.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Count {
    pub(crate) failed: u32,
    runs: u32,
}

impl Count {
    fn add(&mut self, has_failed: bool) {
        self.failed += u32::from(has_failed);
        self.runs += 1;
    }

    fn rate(self) -> f64 {
        f64::from(self.failed) / f64::from(self.runs.max(1))
    }

    fn likelihood(self, rate: f64) -> f64 {
        rate.powi(self.failed.cast_signed()) * (1.0 - rate).powi((self.runs - self.failed).cast_signed())
    }
}

/// The trials with the perturbation, and those without.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Tally {
    with: Count,
    pub(crate) without: Count,
}

impl Tally {
    fn evidence(self) -> f64 {
        let both = Count { failed: self.with.failed + self.without.failed, runs: self.with.runs + self.without.runs };
        let weighted = ALTERNATIVES.map(|[weight, a, b]| weight * self.with.likelihood(a) * self.without.likelihood(b));
        weighted.iter().sum::<f64>() / both.likelihood(both.rate())
    }

    /// `None` if that takes another trial.
    fn verdict(self) -> Option<bool> {
        let is_confirmed = self.evidence() >= 1.0 / ERROR_RATE;
        (is_confirmed || self.evidence() <= ERROR_RATE || self.with.runs > ROUNDS_MAX).then_some(is_confirmed)
    }

    /// Trials without the perturbation show nothing until one with it has failed.
    fn is_turn_of_perturbation(self) -> bool {
        self.with.failed == 0 || self.with.runs <= self.without.runs
    }

    fn side(&mut self, is_with: bool) -> &mut Count {
        if is_with { &mut self.with } else { &mut self.without }
    }

    /// The side and the round of each further trial, if all go as the side's earlier ones mostly did, or as a cause makes them.
    fn next_trials(mut self) -> impl Iterator<Item = (bool, u32)> {
        std::iter::from_fn(move || {
            let is_with = self.verdict().is_none().then(|| self.is_turn_of_perturbation())?;
            let count = self.side(is_with);
            count.add(if count.runs == 0 { is_with } else { count.rate() > 0.5 });
            Some((is_with, count.runs - 1))
        })
    }

    /// Whether the perturbation brings the failure about only in some runs.
    pub(crate) fn needs_luck(self) -> bool {
        self.with.rate() < 0.7
    }

    /// How often a failure must repeat before chance is an unlikely reason.
    pub(crate) fn repeats(self) -> u32 {
        (ERROR_RATE.log(self.without.rate()).ceil() as u32).max(1)
    }
}

/// A failing run with the perturbation, and one without it that lacks the failure.
#[derive(Clone, Debug)]
pub(crate) struct Evidence {
    pub(crate) failing: Rc<Trial>,
    pub(crate) passing: Rc<Trial>,
    pub(crate) tally: Tally,
    /// Otherwise the time was up before the test ended.
    pub(crate) is_confirmed: bool,
}

impl Evidence {
    pub(crate) fn unconfirmed(failing: Rc<Trial>, passing: Rc<Trial>) -> Self {
        Self { failing, passing, tally: Tally::default(), is_confirmed: false }
    }
}

/// The experiments of a test whose rounds are all alike.
pub(crate) fn sides<'a>(with: &'a Experiment, without: &'a Experiment) -> impl Fn(bool, u32) -> Experiment + 'a {
    move |is_with, _| if is_with { with } else { without }.clone()
}

impl Trials<'_> {
    pub(crate) fn compare(&mut self, with: &Experiment, without: &Experiment) -> Result<Option<Evidence>, Stop> {
        self.compare_by(None, sides(with, without), |trials, experiment| trials.run(experiment).map(Rc::new))
    }

    /// `experiment` plans a trial with or without the perturbation, and gets the number of earlier ones on that side.
    /// `trial` makes it. The trials without the perturbation that led to `earlier` count again.
    pub(crate) fn compare_by(
        &mut self,
        earlier: Option<&Evidence>,
        experiment: impl Fn(bool, u32) -> Experiment,
        mut trial: impl FnMut(&mut Self, &Experiment) -> Result<Rc<Trial>, Stop>,
    ) -> Result<Option<Evidence>, Stop> {
        let mut tally = Tally { without: earlier.map_or_default(|it| it.tally.without), ..Tally::default() };
        let (mut failing, mut passing) = (None, earlier.map(|it| Rc::clone(&it.passing)));
        while tally.verdict().is_none() {
            let is_with = tally.is_turn_of_perturbation();
            self.expect(tally.next_trials().skip(1).map(|(is_with, round)| experiment(is_with, round)));
            let count = tally.side(is_with);
            let made = match trial(self, &experiment(is_with, count.runs)) {
                Err(Stop::OutOfTime) if failing.is_some() && passing.is_some() => break,
                made => made?,
            };
            count.add(made.verdict == Verdict::Fails);
            match (is_with, made.verdict) {
                (true, Verdict::Fails) => failing = failing.or(Some(made)),
                (true, _) | (false, Verdict::Fails) => {}
                (false, _) => passing = passing.filter(|it| it.verdict == Verdict::Passes).or(Some(made)),
            }
        }
        let is_confirmed = tally.verdict() == Some(true);
        let runs = failing.zip(passing).filter(|_| tally.verdict() != Some(false));
        Ok(runs.map(|(failing, passing)| Evidence { failing, passing, tally, is_confirmed }))
    }
}

#[cfg(test)]
mod tests {
    use super::Tally;

    /// How many of 1,000 tests confirm a difference if the trials fail with these probabilities, and their trials.
    fn confirmations(with: f64, without: f64) -> (u32, u32) {
        let mut random = fastrand::Rng::with_seed(1);
        let mut sums = (0, 0);
        for _ in 0..1000 {
            let mut tally = Tally::default();
            while tally.verdict().is_none() {
                if tally.is_turn_of_perturbation() {
                    tally.with.add(random.f64() < with);
                } else {
                    tally.without.add(random.f64() < without);
                }
            }
            sums = (sums.0 + u32::from(tally.verdict() == Some(true)), sums.1 + tally.with.runs + tally.without.runs);
        }
        sums
    }

    #[test]
    fn chance_seldom_confirms_a_cause_and_a_frequent_or_rare_failure_does_not_hide_one() {
        for rate in [0.0, 0.1, 0.3, 0.5, 0.7, 1.0] {
            assert!(confirmations(rate, rate).0 <= 10, "{rate}: {:?}", confirmations(rate, rate));
        }
        for (with, without) in [(1.0, 0.1), (1.0, 0.5), (1.0, 0.7), (0.9, 0.1), (0.5, 0.0)] {
            assert!(confirmations(with, without).0 > 800, "{with} {without}: {:?}", confirmations(with, without));
        }
        assert_eq!(confirmations(1.0, 0.0), (1000, 8000));
    }
}
